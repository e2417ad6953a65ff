//! Finds the problems of a move before it begins, and prints the cluster's configuration in a dry run.
//!
//! The report goes to standard error. So the output of a dry run is a configuration file.

use ottla_cli::{
    Format,
    doctor::{Check, Fault, Report, Status},
    terminal,
};
use ottla_server::config::{Conversion, Machine};

use super::{
    check_addresses, check_age, check_files, check_ids, check_settings, check_stores, copier::Target,
    old_broker::OldBroker, say,
};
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
    /// An earlier run has imported this state of the directory. A dry run has no such verdict.
    Imported,
    /// No run may go on, because it would harm the backup or lose records.
    Refused,
}

pub(super) fn run(
    conversion: &Conversion,
    old: &OldBroker<'_>,
    target: &Target,
    is_dry_run: bool,
) -> Result<Verdict, ServeError> {
    let overlap = check_stores::overlap(&conversion.single, &conversion.cluster);
    let mut is_refused = overlap.is_some();
    let mut checks = vec![directory(old)];
    checks.extend(check_stores::backup(old));
    let stamp = old.stamp_text();
    // The probe of a bucket writes objects, which must stay out of the backup.
    let (of_cluster, earlier) = match overlap {
        Some(check) => (vec![check], None),
        None => check_stores::cluster(target, &conversion.cluster, &stamp)?,
    };
    checks.extend(of_cluster);
    if !old.is_running && old.rows.is_ok() {
        let (check, is_older) = check_age::run(old, earlier.as_ref());
        checks.push(check);
        is_refused |= is_older;
    }
    if (old.is_running || is_dry_run) && old.rows.is_ok() {
        checks.push(check_ids::run(old));
    }
    checks.extend(check_files::run(old.dir, &conversion.cluster, target));
    checks.push(check_settings::settings(conversion, old.rows.as_ref().ok()));
    let mut listeners = check_settings::listeners(&conversion.cluster);
    if conversion.cluster.place("listen").is_none() && !conversion.has_old_file {
        listeners.skip(&["the broker's own listeners are unknown without its --config FILE".into()]);
    }
    check_addresses::run(&mut listeners, conversion, old.is_running, target.runtime());
    checks.push(listeners);
    // The file has secrets, and only the output of a dry run is meant to be saved.
    let is_printed = is_dry_run && conversion.has_old_file;
    let file = conversion.file(&Machine);
    match &file {
        Ok(text) => checks.push(check_settings::variables(conversion, text, is_printed)),
        Err(error) => {
            checks.push(Check::skipped("file", format!("cannot print the cluster's configuration: {error}")))
        }
    }
    let report = Report::new(checks);
    eprint!("{}", report.render(Format::Table));
    let printed = is_printed.then_some(file);
    let has_problems = report.status() == Status::Problem || matches!(printed, Some(Err(_)));
    let is_imported = !old.is_running && earlier.is_some_and(|it| it.has_finished(&stamp));
    let verdict = if is_refused {
        Verdict::Refused
    } else if is_imported && !is_dry_run {
        Verdict::Imported
    } else if has_problems {
        Verdict::HasProblems
    } else {
        Verdict::Passed
    };
    if let (Verdict::Passed, Some(Ok(text))) = (verdict, printed) {
        // The file can have secrets. The service reads it through its group.
        terminal::protect_output(0o640);
        say(&format!("# --- ottla.toml for the cluster ---\n{text}# --- end of ottla.toml ---"));
    }
    Ok(verdict)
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
