//! A group member that uses `ottla-client`, for the suites `rolling-client` and `moving` in `compat/`.
//!
//! `compat/suites/rolling/member.go` describes the arguments and the output. The member only acknowledges
//! records, and leaves all commits to the client.

use std::{
    collections::HashMap,
    error::Error,
    io, process, thread,
    time::{Duration, UNIX_EPOCH},
};

use ottla_client::{
    GroupConsumer, Kafka,
    config::{Assignor, GroupProtocol},
    consumer::{Event, Rebalance},
};
use tokio::signal::unix::{SignalKind, signal};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut terminated = signal(SignalKind::terminate())?;
    thread::spawn(|| {
        // Standard input closes when the parent ends.
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        process::exit(1);
    });
    let mut member = join()?;
    let mut commits = HashMap::new();
    loop {
        let event = tokio::select! {
            event = member.next_event() => event?,
            _ = terminated.recv() => break,
        };
        match event {
            Event::Record(record) => {
                let partition = record.partition();
                let value = str::from_utf8(record.value().unwrap_or_default())?;
                println!("r {partition} {} {value}", record.offset());
                member.ack(&record);
                if let Some(offset) = member.committed(record.topic(), partition)
                    && commits.insert(partition, offset) != Some(offset)
                {
                    println!("c {partition} {offset} {}", UNIX_EPOCH.elapsed()?.as_nanos());
                }
            }
            Event::Rebalance(Rebalance::Assigned(partitions)) => {
                let numbers: Vec<_> = partitions.iter().map(|(_, number)| number.to_string()).collect();
                println!("a {} {}", UNIX_EPOCH.elapsed()?.as_nanos(), numbers.join(" "));
            }
            Event::Rebalance(Rebalance::Lost(_)) => println!("e partitions lost"),
            Event::Retrying(error) => println!("e {error}"),
            _ => {}
        }
    }
    if let Err(error) = member.close().await {
        println!("e close: {error}");
    }
    Ok(())
}

fn join() -> Result<GroupConsumer, Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [broker, group, topic, mode, session_ms] = &arguments[..] else {
        return Err("usage: compat_member BROKER GROUP TOPIC MODE SESSION_MS".into());
    };
    let session = Duration::from_millis(session_ms.parse()?);
    let kafka = Kafka::builder([broker]).build()?;
    let classic = kafka.consumer().session_timeout(session).heartbeat_interval(session / 12);
    let builder = match mode.as_str() {
        // The default assignors prefer range.
        "range" => classic,
        "cooperative-sticky" => classic.assignors([Assignor::CooperativeSticky]),
        "consumer" => kafka.consumer().group_protocol(GroupProtocol::Consumer),
        _ => return Err(format!("unknown mode {mode}").into()),
    };
    Ok(builder.group_id(group).subscribe([topic])?)
}
