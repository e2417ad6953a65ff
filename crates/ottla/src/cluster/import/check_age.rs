//! Checks that a directory without a running broker has the broker's last state, and is no older copy.

use ottla_cli::doctor::{Check, Fault, Status};
use ottla_storage_bucket::claims::{self, ClaimError};
use ottla_storage_cluster::EarlierRun;
use ottla_storage_local::RealDisk;

use super::{
    old_broker::{OldBroker, is_in_use, read_rows},
    stamp::Stamp,
};

const OLDER_COPY: Fault = Fault {
    code: "directory-older",
    severity: Status::Problem,
    what: "The directory may be an older copy.",
    why: "The cluster would lack the broker's later records.",
    fix: "Name the directory that the broker has used last.",
};
const UNCONFIRMED: Fault = Fault {
    code: "directory-unconfirmed",
    severity: Status::Warning,
    what: "The backup cannot confirm the directory's age.",
    why: "If it is an older copy, the cluster will lack the broker's later records.",
    fix: "Make sure that the broker has used this directory last.",
};

/// What the backup tells about the directory.
enum Comparison {
    NoBackup,
    Newest,
    Older(String),
    Unknown(String),
}

/// Also returns whether the directory is an older copy.
pub(super) fn run(old: &OldBroker<'_>, earlier: Option<&EarlierRun>) -> (Check, bool) {
    let dir = old.dir.display().to_string();
    let mut check = Check::new("age", "looked for a later state of the broker's data");
    let comparison = compare_with_backup(old);
    let is_confirmed = matches!(comparison, Comparison::Newest);
    let sign = match &comparison {
        Comparison::Older(why) => Some(format!("the comparison with the backup says: {why}")),
        _ => old.stamp.as_ref().and_then(|own| other_sign(old, own, earlier, is_confirmed)),
    };
    let is_older = sign.is_some();
    match (sign, comparison) {
        (Some(sign), _) => check.find(&OLDER_COPY, &dir, sign, String::new()),
        (None, Comparison::Unknown(why)) => check.find(&UNCONFIRMED, &dir, why, String::new()),
        (None, _) => {}
    }
    (check, is_older)
}

fn compare_with_backup(old: &OldBroker<'_>) -> Comparison {
    use ClaimError::{Behind, Cloned, InUse, Replaced};
    match ottla_server::bucket::connect(old.config) {
        Ok(None) => Comparison::NoBackup,
        Ok(Some(backup)) => match claims::check_newest(&RealDisk::new(false), old.dir, &backup) {
            Ok(()) => Comparison::Newest,
            Err(error @ (Behind { .. } | Cloned { .. } | InUse { .. } | Replaced { .. })) => {
                Comparison::Older(error.to_string())
            }
            Err(error) => Comparison::Unknown(error.to_string()),
        },
        Err(error) => Comparison::Unknown(error.to_string()),
    }
}

/// Looks at the directory that the configuration names, and at the one that an earlier run has seen.
fn other_sign(
    old: &OldBroker<'_>,
    own: &Stamp,
    earlier: Option<&EarlierRun>,
    is_confirmed: bool,
) -> Option<String> {
    let data = &old.config.data;
    let is_other = data.canonicalize().ok() != old.dir.canonicalize().ok();
    let configured = is_other.then(|| Stamp::read(data, read_rows(data).ok()?.cluster_id)).flatten();
    if configured.as_ref().is_some_and(|it| it.is_of_same_broker(own)) && is_in_use(data) {
        Some(format!("the broker is running on {}", data.display()))
    } else if is_confirmed {
        // The backup knows better: after a restore, the right directory can have the lower epoch.
        None
    } else if configured.is_some_and(|it| own.is_older_than(&it)) {
        Some(format!("{} has a later state", data.display()))
    } else {
        own.is_older_than(&Stamp::parse(&earlier?.source)?).then(|| {
            "an earlier run has seen a later state. If that is lost, start the broker on this directory, and run the command beside it"
                .into()
        })
    }
}
