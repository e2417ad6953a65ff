//! Conditions: the faults that the broker knows about itself. The console's findings, the metrics and `ottla doctor`
//! show them without knowing the causes. Their JSON is a part of the protocol between the command line and the broker.

mod causes;
mod damage;

use serde::Serialize;

pub use self::causes::{Cause, Severity};
use self::causes::{DAMAGE, DISK_LIMIT, FEW_INODES, NO_INODES};
use crate::{Broker, shell};

/// A file system with fewer free inodes is running out of them.
const FREE_INODES_PERCENT_MIN: u128 = 10;

/// A cause that the broker has looked for.
#[derive(Debug, Serialize)]
pub struct Condition {
    pub cause: &'static Cause,
    /// Empty if the fault is absent.
    pub cases: Vec<Case>,
    /// The command that the cause's advice introduces, for a POSIX shell on the broker's machine.
    pub command: String,
    /// Whether the fault is present, and replaces the general advice for a full disk.
    pub explains_full_disk: bool,
}

/// One occurrence of a fault.
#[derive(Debug, Serialize)]
pub struct Case {
    /// The affected thing, such as a partition or a file.
    pub subject: String,
    pub detail: String,
    /// The labels of its metric. They do not change while the case lasts.
    #[serde(skip)]
    pub labels: Vec<(&'static str, String)>,
}

impl Broker {
    /// The conditions of this broker. A cause that it cannot judge is left out. `sees_topic` tells whether the user
    /// may learn a topic's name.
    pub fn health(&self, sees_topic: &dyn Fn(&str) -> bool) -> Vec<Condition> {
        if self.cluster().is_some() {
            return Vec::new();
        }
        let (storage, mut all) = (self.storage(), Vec::new());
        let (metrics, dir) = (storage.metrics(), storage.data_dir().ok());
        let dir = dir.as_ref().and_then(|it| it.path.to_str()).unwrap_or("DIR");
        let mut add = |cause: &'static Cause, cases: Vec<Case>| {
            let command =
                shell::command(cause.command, dir).unwrap_or_else(|| format!("{} DIR", cause.command));
            let explains_full_disk = cause.explains_full_disk && !cases.is_empty();
            all.push(Condition { cause, cases, command, explains_full_disk });
        };
        let of_disk = |is_present: bool, detail: String| {
            Vec::from_iter(is_present.then(|| Case { subject: dir.into(), detail, labels: Vec::new() }))
        };

        if let Some(report) = storage.damage() {
            add(&DAMAGE, damage::cases(report.damage, &self.topics(), sees_topic));
        }
        add(&NO_INODES, of_disk(metrics.is_out_of_inodes, "the broker cannot create files".into()));
        if let Some((free, total)) = storage.inodes() {
            let are_few = u128::from(free) * 100 < u128::from(total) * FREE_INODES_PERCENT_MIN;
            let detail = format!("{free} of {total} inodes are free");
            add(&FEW_INODES, of_disk(are_few && !metrics.is_out_of_inodes, detail));
        }
        if let Some(percent) = self.settings().retention_disk_percent {
            let excess_mib = metrics.disk_limit_excess_bytes.div_ceil(1 << 20);
            let detail = format!("the disk is {excess_mib} MiB above its limit of {percent} %");
            add(&DISK_LIMIT, of_disk(excess_mib > 0, detail));
        }
        all
    }
}
