//! Asks Ottla's brokers for the faults that they know about themselves. The brokers supply the wording and the advice.

use futures_util::future::join_all;
use ottla_client::{
    Admin, ErrorKind,
    admin::{ConfigDescription, ConfigResource, LogDirDescription},
};
use serde::Deserialize;

use super::Partial;
use crate::{doctor::report::Fault, failure::Exit, operator};

/// A setting of every release of Ottla, and of no other broker.
const OWN_SETTING: &str = "memory.budget";

/// `ottla_engine::conditions` defines its JSON.
#[derive(Deserialize)]
pub struct Condition {
    pub cause: Fault<String>,
    /// Empty if the fault is absent.
    pub cases: Vec<Case>,
    pub command: String,
    /// Whether it replaces the general advice for a full disk.
    pub explains_full_disk: bool,
}

#[derive(Deserialize)]
pub struct Case {
    pub subject: String,
    pub detail: String,
}

/// The conditions of each Ottla broker, or `None` if it is too old to report any.
///
/// This asks only the brokers that have described their disks, which needs the same permission. The settings need
/// another permission, so a broker with unknown settings is asked too. Apache Kafka ignores the call.
pub async fn ask(
    admin: &Admin,
    disks: &[(i32, Vec<LogDirDescription>)],
    settings: &[(ConfigResource, ConfigDescription)],
) -> Partial<(i32, Option<Vec<Condition>>)> {
    let is_ottla = |id| {
        let (_, settings) = settings.iter().find(|(it, _)| *it == ConfigResource::Broker(id))?;
        Some(settings.get(OWN_SETTING).is_some())
    };
    let ids = Vec::from_iter(disks.iter().map(|(id, _)| *id).filter(|id| is_ottla(*id) != Some(false)));
    let answers = join_all(ids.iter().map(|id| admin.operate(*id, r#""conditions""#.into()))).await;
    let mut all = Partial::unknown(Vec::new());
    for (id, answer) in ids.into_iter().zip(answers) {
        let conditions = match answer {
            Ok(Some(answer)) => match operator::read(&answer) {
                // The broker knows other calls, but not this one.
                Err(failure) if failure.exit == Exit::Usage => Ok(None),
                read => read.map(Some).map_err(|failure| failure.message),
            },
            Err(error) if error.kind() != ErrorKind::UnsupportedVersion => Err(error.to_string()),
            _ if is_ottla(id) == Some(true) => Ok(None),
            _ => continue,
        };
        match conditions {
            Ok(conditions) => all.known.push((id, conditions)),
            Err(why) => all.gaps.push(format!("damage and inodes of broker {id}: {why}")),
        }
    }
    all
}
