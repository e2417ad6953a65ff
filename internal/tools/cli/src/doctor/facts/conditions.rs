//! Asks Ottla's brokers for the faults that they know about themselves. The brokers supply the wording and the advice.

use futures_util::future::join_all;
use ottla_client::{
    Admin, ErrorKind,
    admin::{ConfigDescription, ConfigResource},
};
use ottla_operator::OperatorCall;
use serde::Deserialize;

use super::Partial;
use crate::{doctor::report::Fault, operator};

/// A setting of every release of Ottla, and of no other broker.
const OWN_SETTING: &str = "memory.budget";

/// The answer of a broker. `ottla_engine::conditions` defines its JSON.
#[derive(Deserialize)]
pub struct Conditions {
    pub conditions: Vec<Condition>,
    /// The measurements that have failed.
    pub unknown: Vec<String>,
    pub backup: Option<Backup>,
}

/// The copy that a single broker keeps in a bucket.
#[derive(Deserialize)]
pub struct Backup {
    /// `None` until the first copy after a start.
    pub lag_ms: Option<u64>,
    /// The time since the daily check last succeeded. `None` until then.
    pub check_age_ms: Option<u64>,
    pub download_bytes: u64,
}

#[derive(Deserialize)]
pub struct Condition {
    pub cause: Fault<String>,
    pub cases: Vec<Case>,
    /// How many further cases there are, at least.
    pub left_out: usize,
}

#[derive(Deserialize)]
pub struct Case {
    /// Empty for the whole broker.
    pub subject: String,
    pub detail: String,
    pub command: Option<CommandLine>,
}

#[derive(Deserialize)]
pub struct CommandLine {
    pub words: String,
    /// Whether the flags of the cluster follow the words.
    pub connects: bool,
    pub end: String,
}

/// The outcome of asking a broker that may not be Ottla.
pub enum Outcome {
    Answered(Conditions),
    /// Apache Kafka ignores the call.
    Ignored,
    Failed(String),
}

/// Whether the settings are those of Ottla. `None` if no broker has shown any.
pub fn is_ottla(settings: &[(ConfigResource, ConfigDescription)]) -> Option<bool> {
    settings.first().map(|(_, it)| it.get(OWN_SETTING).is_some())
}

/// Asks those of the brokers that were reached.
pub async fn ask(admin: &Admin, brokers: Vec<i32>, reached: &[i32]) -> Vec<(i32, Outcome)> {
    // This tells the client the addresses. If it fails, so does each call below.
    let _ = admin.describe_cluster().await;
    let ask_one = async |id| {
        if !reached.contains(&id) {
            return (id, Outcome::Failed("it does not answer".into()));
        }
        let outcome = match operator::send(admin, id, &OperatorCall::Conditions).await {
            Ok(Some(answer)) => match operator::read(&answer) {
                Ok(conditions) => Outcome::Answered(conditions),
                Err(failure) => Outcome::Failed(failure.message),
            },
            Err(error) if error.kind() != ErrorKind::UnsupportedVersion => Outcome::Failed(error.to_string()),
            _ => Outcome::Ignored,
        };
        (id, outcome)
    };
    join_all(brokers.into_iter().map(ask_one)).await
}

impl Partial<(i32, Conditions)> {
    /// A missing answer is a gap, unless the settings show that the brokers are not Ottla.
    pub(super) fn of_outcomes(
        outcomes: Vec<(i32, Outcome)>,
        settings: &[(ConfigResource, ConfigDescription)],
    ) -> Self {
        let is_ottla = is_ottla(settings);
        let mut all = Self::unknown(Vec::new());
        for (id, outcome) in outcomes {
            match (outcome, is_ottla) {
                (Outcome::Answered(answer), _) => {
                    all.gaps.extend(answer.unknown.iter().map(|gap| format!("at broker {id}, {gap}")));
                    all.known.push((id, answer));
                }
                (Outcome::Ignored, Some(true)) => all.gaps.push(format!("broker {id} reports no conditions")),
                (Outcome::Failed(why), None | Some(true)) => all.gaps.push(format!("broker {id}: {why}")),
                (Outcome::Ignored | Outcome::Failed(_), _) => {}
            }
        }
        all
    }

    /// The cases with this code, of all brokers.
    pub fn cases(&self, code: &str) -> Vec<&Case> {
        let all = self.known.iter().flat_map(|(_, answer)| &answer.conditions);
        all.filter(|it| it.cause.code == code).flat_map(|it| &it.cases).collect()
    }

    /// Whether a broker has more cases with this code than it lists.
    pub fn has_unlisted(&self, code: &str) -> bool {
        let mut all = self.known.iter().flat_map(|(_, answer)| &answer.conditions);
        all.any(|it| it.cause.code == code && it.left_out > 0)
    }

    /// Whether a broker has a case with this code and subject.
    pub fn has(&self, code: &str, subject: &str) -> bool {
        self.cases(code).iter().any(|it| it.subject == ottla_health::shortened(subject))
    }
}
