//! The steps of a plan: their order, their requests, and how the user sees them.

use std::{fmt::Display, slice};

use ottla_client::{
    Admin, Error,
    admin::{Acl, AclFilter, ConfigChanges, NewPartitions, NewTopic, QuotaChanges, ScramMechanism},
};

use super::{document::Lines, settings::with_unit, sources::Sources};
use crate::{
    failure::{Failure, Result},
    lookup,
    position::Position,
    queue,
    retention::Changes,
    table::{Cell, row},
    terminal::escaped,
    user,
};

pub const COLUMNS: &[&str] = &["action", "kind", "name", "setting", "old", "new", "risk"];

/// The order of the steps. Those of one stage do not depend on each other.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub enum Stage {
    Topics,
    Partitions,
    /// The broker creates and changes a view together with its topic.
    Views,
    QueueSettings,
    /// Workers take the start offsets as the sign that a queue exists.
    QueueStarts,
    Quotas,
    /// Neither a new user nor a grant may exist without the denials that limit it.
    AddDenials,
    Users,
    AddGrants,
    /// Only the ACLs for the cluster decide whether the command may change users and ACLs, so they follow the others.
    AddClusterAcls,
    RemoveGrants,
    RemoveDenials,
    OwnPassword,
    RemoveClusterAcls,
}

pub struct Step {
    pub stage: Stage,
    pub lines: Lines,
    pub request: Request,
    pub changes: Vec<Change>,
}

pub enum Request {
    CreateTopic(String, NewTopic),
    Grow(String, i32),
    Configure(ConfigChanges),
    /// The view does not exist yet, so the brokers check its settings as those of a new topic.
    ConfigureNewView(ConfigChanges, NewTopic),
    StartQueue {
        queue: String,
        topic: String,
        start: Position,
    },
    SetQuotas(QuotaChanges),
    SetPassword {
        user: String,
        password: String,
        mechanisms: Vec<ScramMechanism>,
        ends_old_logins: bool,
    },
    /// Each with its line.
    AddAcls(Vec<(Acl, usize)>),
    RemoveAcls(Vec<Acl>),
}

#[derive(Clone, Copy)]
pub enum Action {
    Add,
    Change,
    Remove,
}

/// A line of the output.
pub struct Change {
    action: Action,
    kind: &'static str,
    name: String,
    setting: Option<String>,
    old: Option<String>,
    new: Option<String>,
    /// Why the change needs the user's consent.
    pub risk: Option<&'static str>,
}

impl Step {
    /// Asks the brokers whether they would accept the step, if the protocol can do that.
    pub async fn validate(&self, admin: &Admin, sources: &Sources) -> Result {
        let result = match &self.request {
            Request::CreateTopic(_, topic) | Request::ConfigureNewView(_, topic) => {
                admin.validate_topic(topic.clone()).await
            }
            Request::Configure(changes) => admin.validate_configs(changes.clone()).await,
            Request::SetQuotas(changes) => admin.validate_quotas(changes.clone()).await,
            _ => Ok(()),
        };
        result.map_err(|error| self.lines.locate(sources, refusal(error)))
    }

    /// The topic whose settings the step gives or changes, and their new values.
    pub fn topic_settings(&self) -> Option<(&str, Changes)> {
        let first = self.changes.first().filter(|it| it.kind == "topic")?;
        let values = self.changes.iter().filter_map(|it| Some((it.setting.clone()?, it.new.clone())));
        Some((&first.name, values.collect()))
    }

    pub async fn execute(&self, admin: &Admin, sources: &Sources) -> Result {
        let sent = self.send(admin, sources).await;
        match self.request {
            Request::AddAcls(_) | Request::RemoveAcls(_) => sent,
            _ => sent.map_err(|failure| self.lines.locate(sources, failure)),
        }
    }

    async fn send(&self, admin: &Admin, sources: &Sources) -> Result {
        match &self.request {
            Request::CreateTopic(name, topic) => {
                admin.create_topics([topic.clone()]).await?.remove(0).1.map_err(refusal)?;
                lookup::wait_until_known(admin, slice::from_ref(name), 1).await;
            }
            Request::Grow(name, total) => {
                admin.create_partitions([NewPartitions::increase_to(name, *total)]).await?.remove(0).1?;
                lookup::wait_until_known(admin, slice::from_ref(name), *total as usize).await;
            }
            Request::Configure(changes) | Request::ConfigureNewView(changes, _) => {
                admin.alter_configs([changes.clone()]).await?.remove(0).1?
            }
            Request::StartQueue { queue, topic, start } => {
                queue::create::begin(admin, queue, topic, *start).await?
            }
            Request::SetQuotas(changes) => admin.alter_quotas([changes.clone()]).await?.remove(0).1?,
            Request::SetPassword { user, password, mechanisms, ends_old_logins } => {
                user::set_password(admin, user, password, mechanisms).await?;
                if *ends_old_logins {
                    user::end_old_logins(admin, user).await?;
                }
            }
            Request::AddAcls(acls) => {
                let results = admin.create_acls(acls.iter().map(|it| it.0.clone())).await?;
                for ((_, line), (_, result)) in acls.iter().zip(results) {
                    result.map_err(|error| sources.at(*line, error))?;
                }
            }
            Request::RemoveAcls(acls) => {
                for (_, result) in admin.delete_acls(acls.iter().cloned().map(AclFilter::from)).await? {
                    result?;
                }
            }
        }
        Ok(())
    }
}

impl Change {
    pub fn new(action: Action, kind: &'static str, name: impl Display) -> Self {
        Self { action, kind, name: name.to_string(), setting: None, old: None, new: None, risk: None }
    }

    /// A change of one value. A password has neither `old` nor `new`.
    pub fn of_value(
        kind: &'static str,
        name: impl Display,
        setting: &str,
        old: Option<String>,
        new: Option<String>,
    ) -> Self {
        let action = match (&old, &new) {
            (None, Some(_)) => Action::Add,
            (Some(_), None) => Action::Remove,
            _ => Action::Change,
        };
        Self { setting: Some(setting.into()), old, new, ..Self::new(action, kind, name) }
    }

    pub fn with_risk(self, risk: Option<&'static str>) -> Self {
        Self { risk, ..self }
    }

    pub fn row(&self) -> Vec<Cell> {
        let Self { action, kind, name, setting, old, new, risk } = self;
        row![action.word_and_sign().0, *kind, name, setting.as_deref(), old.as_deref(), new.as_deref(), *risk]
    }

    /// The escaped text for people.
    pub fn line(&self) -> String {
        let mut line = format!("{} {} {}", self.action.word_and_sign().1, self.kind, self.name);
        if let Some(setting) = &self.setting {
            line += &format!(": {setting}");
            let shown =
                |value: &str| if value.is_empty() { "\"\"".into() } else { with_unit(setting, value) };
            line.extend(self.new.iter().map(|it| format!(" = {}", shown(it))));
            line.extend(self.old.iter().map(|it| format!(" (was {})", shown(it))));
        }
        line.extend(self.risk.map(|it| format!("  ! {it}")));
        format!("{}\n", escaped(&line))
    }
}

impl Action {
    fn word_and_sign(self) -> (&'static str, char) {
        match self {
            Self::Add => ("add", '+'),
            Self::Change => ("change", '~'),
            Self::Remove => ("remove", '-'),
        }
    }
}

/// Leaves out the hints that are meant for other commands.
fn refusal(error: Error) -> Failure {
    match error.code_name() {
        Some("INVALID_CONFIG" | "INVALID_REQUEST") => Failure::usage(error),
        Some("TOPIC_ALREADY_EXISTS") => Failure::other(error),
        _ => error.into(),
    }
}
