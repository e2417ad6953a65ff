//! Finds the problems of a move before it begins, and prints the cluster's configuration in a dry run.
//!
//! The report goes to standard error. So the output of a dry run is a configuration file.

use ottla_cli::{
    Format,
    doctor::{Check, Fault, Report, Status},
};
use ottla_server::config::{Conversion, Machine};

use super::{check_settings, check_stores, copier::Target, old_broker::OldBroker, say};
use crate::cluster::ServeError;

const DIRECTORY_UNREADABLE: Fault = Fault {
    code: "directory-unreadable",
    severity: Status::Problem,
    what: "This command cannot read the data directory.",
    why: "The last run copies from there.",
    fix: "Name the broker's data directory, and run the command as the broker's user or with sudo.",
};

/// The outcome of the check.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum Verdict {
    Passed,
    /// The last run continues despite these problems, because clients wait for it. The copy itself refuses what it cannot do.
    HasProblems,
    /// No run may go on.
    Overlaps,
}

pub(super) fn run(
    conversion: &Conversion,
    old: &OldBroker<'_>,
    target: &Target,
    is_dry_run: bool,
) -> Result<Verdict, ServeError> {
    let overlap = check_stores::overlap(&conversion.single, &conversion.cluster);
    let has_overlap = overlap.is_some();
    let mut checks = vec![directory(old)];
    checks.extend(check_stores::backup(old));
    // The probe of a bucket writes objects, which must stay out of the backup.
    checks.extend(match overlap {
        Some(check) => vec![check],
        None => check_stores::cluster(target, &conversion.cluster)?,
    });
    checks.push(check_settings::settings(conversion, old.rows.as_ref().ok()));
    let mut listeners = check_settings::listeners(&conversion.cluster);
    if conversion.cluster.place("listen").is_none() && !conversion.has_old_file {
        listeners.skip(&["the broker's own listeners are unknown without its --config FILE".into()]);
    }
    checks.push(listeners);
    let file = conversion.has_old_file.then(|| conversion.file(&Machine)).transpose();
    if let Err(error) = &file {
        checks.push(Check::skipped("file", format!("cannot print the cluster's configuration: {error}")));
    }
    let report = Report::new(checks);
    eprint!("{}", report.render(Format::Table));
    Ok(if has_overlap {
        Verdict::Overlaps
    } else if report.status() == Status::Problem || (is_dry_run && file.is_err()) {
        Verdict::HasProblems
    } else {
        // The file has secrets, and only the output of a dry run is meant to be saved.
        if is_dry_run && let Ok(Some(text)) = file {
            say(&format!("# --- ottla.toml for the cluster ---\n{text}# --- end of ottla.toml ---"));
        }
        Verdict::Passed
    })
}

fn directory(old: &OldBroker<'_>) -> Check {
    let dir = old.dir.display().to_string();
    let broker = if old.is_running { "a broker is running" } else { "no broker is running" };
    let mut check = Check::new("directory", format!("{dir}: {broker}"));
    if let Err(error) = &old.rows {
        check.find(&DIRECTORY_UNREADABLE, &dir, error.to_string(), String::new());
    }
    check
}
