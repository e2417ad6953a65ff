//! `ottla mqtt`: the sessions and retained messages of Ottla's MQTT server.

use jiff::{Timestamp, tz::TimeZone};
use ottla_client::Admin;
use ottla_operator::{
    MqttSession, MqttSubscription, OperatorCall, PAGE_ITEMS_MAX, Page, Paging, RetainedMessage, RetainedName,
    SessionName, SessionQuery,
};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    operator,
    table::{Cell, Format, Table, row},
    terminal,
};

const SESSION_COLUMNS: &[&str] = &[
    "client_id",
    "user",
    "connected",
    "since",
    "address",
    "version",
    "subscriptions",
    "backlog",
    "expires",
    "filters",
];
const RETAINED_COLUMNS: &[&str] = &["topic", "qos", "bytes", "expires", "encoding", "payload", "published"];

/// The subcommands of `ottla mqtt`.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List the sessions, or show one with its subscriptions
    Sessions {
        /// The client id of the session to show
        client_id: Option<String>,
        /// Only the sessions of this user
        #[arg(long, short, value_name = "NAME")]
        user: Option<String>,
        /// Only those whose client id or user contains this text
        #[arg(long, value_name = "TEXT")]
        search: Option<String>,
        /// Only those with a connection
        #[arg(long)]
        connected: bool,
        /// Only those without a connection
        #[arg(long, conflicts_with = "connected")]
        disconnected: bool,
    },
    /// List the retained messages, or delete one
    Retained {
        /// Only the topics that match this filter
        #[arg(default_value = "#")]
        filter: String,
        /// Delete the message of this one topic. Its subscribers get an empty message
        #[arg(long)]
        delete: bool,
        #[command(flatten)]
        consent: terminal::Consent,
    },
    /// Close the connection of a client. The broker publishes its will, and the client may connect again
    Kick {
        /// The client id
        client_id: String,
        /// The user. Needed only if several users have this client id
        #[arg(long, short, value_name = "NAME")]
        user: Option<String>,
        /// Also delete the session, with its subscriptions and its backlog
        #[arg(long)]
        delete: bool,
        #[command(flatten)]
        consent: terminal::Consent,
    },
}

/// Any broker. In a cluster, it passes the calls to the one that serves MQTT.
struct Server {
    admin: Admin,
    broker: i32,
    format: Format,
}

/// Runs a subcommand.
pub async fn run(command: Command, context: &Context) -> Result {
    let admin = context.admin().await?;
    let broker = operator::brokers(&admin).await?.first().copied().unwrap_or_default();
    let server = Server { admin, broker, format: context.format };
    match command {
        Command::Sessions { client_id, user, search, connected, disconnected } => {
            let connected = (connected || disconnected).then_some(connected);
            let query = SessionQuery { user, client_id: client_id.clone(), search, connected };
            let sessions = server.sessions(query).await?;
            match client_id {
                Some(client_id) if sessions.is_empty() => Err(no_session(&client_id)),
                Some(_) => context.print(&server.with_subscriptions(&sessions).await?),
                None => {
                    let columns = &SESSION_COLUMNS[..SESSION_COLUMNS.len() - 1];
                    let table = Table::of(columns, sessions.iter().map(|session| server.row(session)));
                    context.print_or(&table, "No session matches.")
                }
            }
        }
        Command::Retained { filter, delete: true, consent } => {
            server.delete_retained(&filter, consent).await?;
            let table = Table::of(&["topic"], [row![filter]]);
            context.print_changes(&table, |row| format!("Deleted the retained message of {}.", row[0]))
        }
        Command::Retained { filter, .. } => {
            let messages = server.retained(&filter).await?;
            let rows = messages.into_iter().map(|it| {
                let expires = server.time(it.expires);
                row![it.topic, it.qos, it.bytes, expires, it.encoding, it.payload, server.time(it.published)]
            });
            context.print_or(&Table::of(RETAINED_COLUMNS, rows), "No retained message matches.")
        }
        Command::Kick { client_id, user, delete, consent } => {
            let session = server.only_session(&client_id, user).await?;
            let name = name_of(&session);
            let (call, done) = match delete {
                true => (OperatorCall::DeleteSession(name), "Deleted the session of"),
                false => (OperatorCall::Kick(name), "Disconnected"),
            };
            if delete {
                let name = terminal::escaped(&client_id);
                let backlog = session.backlog;
                consent.ask(&format!("Delete the session of {name}, with a backlog of {backlog}?"))?;
            }
            operator::call::<Value>(&server.admin, broker, &call).await?;
            let table = Table::of(&["client_id", "user"], [row![session.client_id, session.user]]);
            context.print_changes(&table, |row| format!("{done} {}.", row[0]))
        }
    }
}

impl Server {
    /// Reads all pages of a list.
    async fn list<T: DeserializeOwned>(&self, call: impl Fn(Paging) -> OperatorCall) -> Result<Vec<T>> {
        let mut items = Vec::new();
        let mut after = None;
        loop {
            let call = call(Paging { after, limit: PAGE_ITEMS_MAX });
            let page: Page<T> = operator::call(&self.admin, self.broker, &call).await?;
            items.extend(page.items);
            after = page.next;
            if after.is_none() {
                return Ok(items);
            }
        }
    }

    async fn sessions(&self, query: SessionQuery) -> Result<Vec<MqttSession>> {
        self.list(|page| OperatorCall::Sessions(query.clone(), page)).await
    }

    async fn retained(&self, filter: &str) -> Result<Vec<RetainedMessage>> {
        self.list(|page| OperatorCall::Retained(filter.into(), page)).await
    }

    async fn delete_retained(&self, topic: &str, consent: terminal::Consent) -> Result {
        if topic.contains(['+', '#']) {
            return Err(Failure::usage("--delete needs one topic, without + or #"));
        }
        let missing = || Failure::new(Exit::NotFound, format!("the topic {topic} has no retained message"));
        let message = self.retained(topic).await?.pop().ok_or_else(missing)?;
        let time = message.published.and_then(local_time).unwrap_or_else(|| "an unknown time".into());
        consent.ask(&format!("Delete the retained message of {}, from {time}?", terminal::escaped(topic)))?;
        let call =
            OperatorCall::RemoveRetained(RetainedName { topic: topic.into(), published: message.published });
        operator::call::<Value>(&self.admin, self.broker, &call).await.map(drop)
    }

    async fn only_session(&self, client_id: &str, user: Option<String>) -> Result<MqttSession> {
        let query = SessionQuery { client_id: Some(client_id.into()), user, ..SessionQuery::default() };
        let mut found = self.sessions(query).await?;
        if found.len() > 1 {
            let users = Vec::from_iter(found.iter().take(10).map(|session| &*session.user)).join(", ");
            return Err(Failure::usage(format!("several users have this client id: {users}"))
                .hint("Name one with --user."));
        }
        found.pop().ok_or_else(|| no_session(client_id))
    }

    async fn with_subscriptions(&self, sessions: &[MqttSession]) -> Result<Table> {
        let mut table = Table::new(SESSION_COLUMNS);
        for session in sessions {
            let subscriptions: Vec<MqttSubscription> =
                self.list(|page| OperatorCall::Session(name_of(session), page)).await?;
            let filters =
                Table::of(&["filter", "qos"], subscriptions.into_iter().map(|it| row![it.filter, it.qos]));
            table.push([self.row(session), row![filters]].concat());
        }
        Ok(table)
    }

    fn row(&self, it: &MqttSession) -> Vec<Cell> {
        let since = self.time(it.since);
        let expires = self.time(it.expires);
        let address = it.address.as_ref();
        let version = it.version.as_ref();
        row![
            &it.client_id,
            &it.user,
            it.connected,
            since,
            address,
            version,
            it.subscriptions,
            it.backlog,
            expires
        ]
    }

    /// People see the local time, and programs get milliseconds since 1970.
    fn time(&self, millis: Option<i64>) -> Cell {
        match millis.and_then(local_time) {
            Some(time) if self.format == Format::Table => time.into(),
            _ => millis.into(),
        }
    }
}

fn name_of(session: &MqttSession) -> SessionName {
    SessionName { user: session.user.clone(), client_id: session.client_id.clone() }
}

fn local_time(millis: i64) -> Option<String> {
    let time = Timestamp::from_millisecond(millis).ok()?.to_zoned_datetime(TimeZone::system());
    Some(time.strftime("%Y-%m-%dT%H:%M:%S").to_string())
}

fn no_session(client_id: &str) -> Failure {
    Failure::new(Exit::NotFound, format!("there is no session with the client id {client_id}"))
        .hint("`ottla mqtt sessions` lists the sessions.")
}
