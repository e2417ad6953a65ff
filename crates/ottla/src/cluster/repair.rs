//! `ottla cluster repair`: says what will be lost, asks, and repairs the logs of a cluster.

use std::{
    io::{self, Write},
    process::ExitCode,
    sync::Arc,
};

use ottla_records::LogId;
use ottla_server::exit::{DAMAGED, UNUSABLE};
use ottla_storage::{SystemClock, SystemRandom, TopicRow, TopicStore};
use ottla_storage_cluster::{
    Loss, Repair, RepairError,
    meta::{Database, Lost},
    objects::IncarnationId,
};
use tokio::runtime::Builder;

use super::{Config, ServeError, import::say};
use crate::{
    fail,
    repair::{confirm, explain_loss},
};

/// Asks first, unless `is_confirmed`. The exit codes are those of `ottla storage repair`.
pub(super) fn run(config: &Config, reads_records: bool, is_confirmed: bool) -> Result<ExitCode, ServeError> {
    let database = super::database(config, None)?;
    let bucket = super::bucket(config)?;
    let random = SystemRandom::open().map_err(ServeError::System)?;
    let has_bucket = bucket.is_some();
    let runtime = Builder::new_current_thread().enable_all().build().map_err(ServeError::System)?;
    let outcome = runtime.block_on(async {
        let objects = bucket.unwrap_or_else(|| Arc::new(database.blobs()));
        let repair = Repair::plan(&database, objects, &random, reads_records).await?;
        if repair.losses().is_empty() {
            say(if reads_records {
                "No record is missing or damaged, so nothing was changed."
            } else {
                "No record is missing, so nothing was changed. --records also looks for damaged ones."
            });
            return Ok(ExitCode::SUCCESS);
        }
        let topics = {
            let _connected = database.connect(IncarnationId(0)).await?;
            database.load().await.map_err(|error| Lost(error.to_string().into()))?
        };
        let out = &mut io::stdout();
        let is_shown = show(&topics, repair.losses(), out).is_ok();
        if !(is_confirmed || (is_shown && confirm(&"the cluster", out).unwrap_or(false))) {
            return Ok(ExitCode::from(DAMAGED));
        }
        repair.apply(&SystemClock::new()).await?;
        say("Repaired the cluster.");
        Ok(ExitCode::SUCCESS)
    });
    outcome.or_else(|error| match error {
        RepairError::Unusable(error) => Err(if has_bucket { error } else { error.without_bucket() }.into()),
        refusal => Ok(fail(UNUSABLE, refusal)),
    })
}

fn show(topics: &[TopicRow], losses: &[(LogId, Loss)], out: &mut impl Write) -> io::Result<()> {
    for topic in topics {
        let mut is_damaged = false;
        for (index, log) in topic.logs.iter().enumerate() {
            let own = &losses[losses.partition_point(|(it, _)| it < log)..];
            for (_, loss) in own.iter().take_while(|(it, _)| it == log) {
                writeln!(out, "{}-{index}: {loss}", topic.name)?;
                is_damaged = true;
            }
        }
        if is_damaged {
            explain_loss(topic, out)?;
        }
    }
    writeln!(
        out,
        "If you have copies of these objects, restore them instead. After a repair, that no longer helps."
    )
}
