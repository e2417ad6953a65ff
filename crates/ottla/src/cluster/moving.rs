//! `ottla cluster move`: moves the records of a cluster from its database into a bucket.

use std::process::ExitCode;

use ottla_cli::terminal::quoted;
use ottla_server::exit::UNUSABLE;
use ottla_storage::{Clock, SystemClock, SystemRandom};
use ottla_storage_cluster::{JoinError, Move, objects::ObjectError};
use ottla_text::amounts::counted;
use tokio::runtime::Builder;

use super::{
    BUCKET, Config, ServeError,
    import::{PROGRESS_INTERVAL, say},
};

/// Copies the records. Succeeds only if the cluster then uses the bucket.
pub(super) fn run(config: &Config) -> Result<ExitCode, ServeError> {
    let database = super::database(config, None)?;
    let Some((bucket, url)) = super::bucket(config)?.zip(config.settings.cluster.bucket.as_ref()) else {
        return Err(config.fault("", BUCKET, "name the new bucket with --bucket URL").into());
    };
    let random = SystemRandom::open().map_err(ServeError::System)?;
    let runtime = Builder::new_current_thread().enable_all().build().map_err(ServeError::System)?;
    let running = runtime.block_on(async {
        match Move::begin(&database, bucket, &random).await? {
            Some(begun) => complete(&begun).await,
            None => Ok(Vec::new()),
        }
    })?;
    if running.is_empty() {
        let key =
            config.settings.bucket.key_file.as_ref().map(|file| format!(" --bucket-key {}", quoted(file)));
        say(&format!(
            "The bucket has all records. Start the brokers with --bucket {url}{}",
            key.unwrap_or_default()
        ));
        return Ok(ExitCode::SUCCESS);
    }
    let ids = Vec::from_iter(running.iter().map(i32::to_string)).join(", ");
    eprintln!(
        "ottla: the move is not finished, because brokers are running ({ids}). Stop them, and run this command again"
    );
    Ok(ExitCode::from(UNUSABLE))
}

/// Returns the brokers that prevent the switch.
async fn complete(begun: &Move) -> Result<Vec<i32>, JoinError> {
    let clock = SystemClock::new();
    let line =
        |objects, bytes| say(&format!("copied and verified {}, {bytes} bytes", counted(objects, "object")));
    let mut objects = 0;
    let mut bytes = 0_u64;
    let mut reported_at = clock.monotonic();
    // Brokers that stop during the first round leave objects for a second one.
    for _ in 0..3 {
        let mut count = |size: u64| {
            objects += 1;
            bytes += size;
            if clock.monotonic() >= reported_at + PROGRESS_INTERVAL {
                reported_at = clock.monotonic();
                line(objects, bytes);
            }
        };
        begun.copy(&mut count).await?;
        line(objects, bytes);
        let running = begun.running_brokers().await?;
        if !running.is_empty() || begun.finish().await? {
            return Ok(running);
        }
    }
    let why = "it still lacks objects after three rounds of copying, so the records stay in the database";
    Err(ObjectError::Failed(why.into()).into())
}
