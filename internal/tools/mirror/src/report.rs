//! Prints the progress of `ottla mirror run`.

use std::time::{Duration, Instant};

use ottla_cli_shared::{
    failure::{Failure, Result},
    lookup::Partition,
    table::Format,
    terminal,
};
use serde_json::json;

use crate::copier::Copied;

/// How often a log gets a line while records flow. A terminal also shows every round.
const LINE_INTERVAL: Duration = Duration::from_secs(10);

/// The result of a round.
#[derive(Default)]
pub struct Summary {
    pub topics: usize,
    /// The number of selected topics that could not be described. The other fields leave them out.
    pub unknown_topics: usize,
    pub partitions: usize,
    pub groups: usize,
    /// The offsets that are left to copy. `None` if the round has failed.
    pub lag: Option<i64>,
    /// The first partition whose copy waits for an open transaction.
    pub held_back: Option<Partition>,
    /// The partitions that are not being copied.
    pub stopped: usize,
    /// Those of them that have a conflict.
    pub conflicts: usize,
    pub problems: u64,
    /// The offsets that the source deleted before they were copied.
    pub missed: i64,
    /// Whether offsets are missed, and the user has not accepted that.
    pub has_loss: bool,
    /// Why the mirror must end.
    pub refusal: Option<Failure>,
}

impl Summary {
    /// Whether the target has everything that the source still has.
    pub fn is_caught_up(&self) -> bool {
        self.topics > 0 && self.lag == Some(0) && self.stopped == 0 && self.problems == 0
    }
}

/// Prints summaries.
pub struct Reporter {
    format: Format,
    /// The time of the last report, and the records and bytes until then.
    last: (Instant, u64, u64),
    /// The last printed line, and its time.
    printed: Option<(String, Instant)>,
    has_caught_up: bool,
}

impl Reporter {
    pub fn new(format: Format) -> Self {
        Self { format, last: (Instant::now(), 0, 0), printed: None, has_caught_up: false }
    }

    pub fn report(&mut self, summary: &Summary, copied: &Copied) -> Result {
        let &Summary { topics, partitions, groups, lag, stopped, problems, missed, .. } = summary;
        let lag = lag.filter(|_| summary.unknown_topics == 0);
        let records = copied.records.get();
        let bytes = copied.bytes.get();
        let seconds = self.last.0.elapsed().as_secs_f64();
        let [record_rate, byte_rate] =
            [records - self.last.1, bytes - self.last.2].map(|it| (it as f64 / seconds).ceil() as u64);
        self.last = (Instant::now(), records, bytes);
        if self.format == Format::Json {
            let line = json!({
                "equal": summary.is_caught_up() && !summary.has_loss, "lag": lag, "records": records, "bytes": bytes,
                "records_per_second": record_rate, "bytes_per_second": byte_rate,
                "topics": topics, "partitions": partitions, "groups": groups,
                "stopped_partitions": stopped, "problems": problems,
            });
            return terminal::print(&format!("{line}\n"));
        }
        let mut line = match lag {
            _ if summary.is_caught_up() && missed > 0 => {
                format!("Caught up, but incomplete: offsets lost {missed}, topics {topics}, groups {groups}")
            }
            _ if summary.is_caught_up() => format!("Both sides are equal: topics {topics}, groups {groups}"),
            Some(lag) => format!("Copying: lag {lag}"),
            None => "Waiting: lag unknown".into(),
        };
        line += &format!(", records copied {records}");
        if byte_rate > 0 {
            line += &format!(", {record_rate}/s, {:.1} MB/s", byte_rate as f64 / 1e6);
        }
        if stopped > 0 {
            line += &format!(", partitions stopped {stopped}");
        }
        if summary.held_back.is_some() {
            line += ", transactions are open";
        }
        let is_news = summary.is_caught_up() && !self.has_caught_up;
        self.has_caught_up |= is_news;
        terminal::clear_progress();
        match &self.printed {
            Some((printed, _)) if *printed == line => {}
            Some((_, time)) if time.elapsed() < LINE_INTERVAL && !is_news => terminal::progress(&line),
            _ => {
                terminal::print(&format!("{line}\n"))?;
                self.printed = Some((line, Instant::now()));
            }
        }
        Ok(())
    }
}
