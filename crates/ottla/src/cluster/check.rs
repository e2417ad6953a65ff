//! `ottla cluster check`.

use std::{collections::HashMap, process::ExitCode};

use ottla_server::exit::DAMAGED;
use ottla_storage::TopicStore;
use ottla_storage_cluster::{
    CheckReport, JoinError, check,
    meta::{Database, Lost},
    objects::IncarnationId,
};
use ottla_text::amounts::counted;
use tokio::runtime::Builder;

use super::{Config, ServeError};

/// Prints the report. The exit code is that of `ottla storage check`.
pub(super) fn run(config: &Config, reads_records: bool) -> Result<ExitCode, ServeError> {
    let database = super::database(config, None)?;
    let bucket = super::bucket(config)?;
    let runtime = Builder::new_current_thread().enable_all().build().map_err(ServeError::System)?;
    let (report, topics) = runtime.block_on(async {
        let _first = database.connect(IncarnationId(0)).await?;
        let report = match (bucket, database.has_bucket().await?) {
            (None, Some(true)) => return Err(JoinError::NeedsBucket),
            (Some(_), Some(false)) => return Err(JoinError::HasNoBucket),
            (Some(bucket), _) => check(&database, &*bucket, reads_records).await?,
            (None, _) => {
                check(&database, &database.blobs(), reads_records).await.map_err(JoinError::without_bucket)?
            }
        };
        let _connected = database.connect(IncarnationId(0)).await?;
        Ok::<_, JoinError>((report, database.load().await.map_err(|error| Lost(error.to_string().into()))?))
    })?;
    let partitions = topics
        .iter()
        .flat_map(|topic| (0..).zip(&topic.logs).map(move |(index, log)| (*log, (topic, index))));
    let partitions: HashMap<_, (_, u32)> = partitions.collect();
    let CheckReport { logs, segments, objects, bytes, problems } = report;
    for (log, problem) in &problems {
        match partitions.get(log) {
            Some((topic, index)) => println!("{}-{index}: {problem}", topic.name),
            None => println!("log {log}: {problem}"),
        }
    }
    println!(
        "Checked {}: {} and {}, with {bytes} bytes of records.",
        counted(logs, "partition"),
        counted(segments, "segment"),
        counted(objects, "other object"),
    );
    if problems.is_empty() {
        println!(
            "{}",
            if reads_records {
                "All records are intact."
            } else {
                "Nothing is missing. --records also checks each record."
            }
        );
        return Ok(ExitCode::SUCCESS);
    }
    println!("{} partitions are damaged.", problems.len());
    eprintln!("Restore the objects, or give up their records with `ottla cluster repair`.");
    Ok(ExitCode::from(DAMAGED))
}
