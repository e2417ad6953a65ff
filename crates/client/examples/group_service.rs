//! A service that handles up to 16 records at a time, in order within each partition.
//!
//! On SIGTERM, it finishes the running handlers, commits, and leaves its group. So the other members take over at once, and
//! repeat nothing.
//!
//!     cargo run -p ottla-client --example group_service -- localhost:9092 billing orders

use std::{
    env,
    error::Error,
    io::{self, Write},
    time::Duration,
};

use ottla_client::{
    Kafka,
    consumer::{OnError, Record},
};
use tokio::signal;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let [brokers, group, topic] =
        env::args().skip(1).collect::<Vec<_>>().try_into().map_err(|_| "give BROKERS GROUP TOPIC")?;
    serve(&brokers, &group, &topic).await
}

/// Runs until SIGTERM or Ctrl-C, or until a record has failed five times.
pub async fn serve(brokers: &str, group: &str, topic: &str) -> Result<(), Box<dyn Error>> {
    // Listen before joining, so that an early signal also leads to a clean exit.
    #[cfg(unix)]
    let mut terminate = signal::unix::signal(signal::unix::SignalKind::terminate())?;
    #[cfg(windows)]
    let mut terminate = signal::windows::ctrl_shutdown()?;
    let stop = async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = signal::ctrl_c() => {}
        }
    };
    let kafka = Kafka::builder(brokers.split(',')).build()?;
    let member = kafka.consumer().group_id(group).subscribe([topic])?;
    member
        .run(16, handle)
        .on_error(|_record, _error, attempts| match attempts {
            1..5 => OnError::Retry(Duration::from_secs(1)),
            _ => OnError::Stop,
        })
        .until(stop)
        .await?;
    Ok(())
}

async fn handle(record: Record) -> io::Result<()> {
    writeln!(io::stdout(), "started partition {} at {}", record.partition(), record.offset())?;
    // A real service would call its database here.
    tokio::time::sleep(Duration::from_millis(100)).await;
    writeln!(io::stdout(), "finished partition {} at {}", record.partition(), record.offset())
}
