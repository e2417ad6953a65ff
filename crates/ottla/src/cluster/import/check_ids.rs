//! Finds the ids and names that are too long for a cluster.

use std::collections::HashSet;

use ottla_cli::doctor::{Check, Fault, Status};
use ottla_storage::SettingsOwner;
use ottla_storage_cluster::Import;
use ottla_storage_local::{StateError, formats::state_file};
use ottla_storage_state::{GroupPart, ReadOnlyStateDb, TransactionPart};

use super::{Result, old_broker::OldBroker};

/// The most ids that the report names.
const SHOWN_MAX: usize = 10;
/// The length of the start of an id that the report shows.
const SHOWN_BYTES: usize = 40;

const TOO_LONG: Fault = Fault {
    code: "id-too-long",
    severity: Status::Problem,
    what: "An id or a name is too long for a cluster.",
    why: "The last run would fail, and so would the clients that use it.",
    fix: "Give the clients a shorter one, and delete the group or the user with its settings. An unused transactional id expires \
          after transactional.id.expiration.ms.",
};

/// Reads all groups and transactional ids, so the last run leaves this to the copy.
pub(super) fn run(old: &OldBroker<'_>) -> Check {
    let mut check =
        Check::new("ids", format!("a cluster allows {} bytes for an id or a name", Import::ID_BYTES_MAX));
    let mut shown = HashSet::new();
    let read = each_id(old, &mut |kind, id| {
        if id.len() > Import::ID_BYTES_MAX && shown.len() < SHOWN_MAX && shown.insert((kind, id.to_owned())) {
            let subject = format!("{kind} {:?}…", &id[..id.floor_char_boundary(SHOWN_BYTES)]);
            check.find(&TOO_LONG, &subject, format!("it has {} bytes", id.len()), String::new());
        }
    });
    if let Err(error) = read {
        check.fail_with(format!("cannot read them: {error}"));
    }
    check
}

/// The registry has a lower limit of its own for subjects.
fn each_id(old: &OldBroker<'_>, each: &mut dyn FnMut(&'static str, &str)) -> Result {
    let db = ReadOnlyStateDb::open(&state_file(old.dir)?)?;
    db.groups::<StateError>(|part| {
        if let GroupPart::Group(id, _) = part {
            each("group", id);
        }
        Ok(())
    })?;
    db.transactions::<StateError>(|part| {
        match part {
            TransactionPart::Id(row) => each("transactional id", &row.id),
            TransactionPart::Offset(group, ..) => each("group", group),
            TransactionPart::Partition(_) => {}
        }
        Ok(())
    })?;
    db.shares::<StateError>(|group, _| {
        each("group", group);
        Ok(())
    })?;
    db.routes()?.iter().for_each(|it| each("dead letters of the group", &it.route.source));
    for owner in db.settings()?.keys() {
        if let SettingsOwner::Group(id) | SettingsOwner::ClientMetrics(id) = owner {
            each("settings of", id);
        }
    }
    db.security()?.users.iter().for_each(|user| each("user", &user.name));
    Ok(())
}
