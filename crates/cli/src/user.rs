//! `ottla user`, through a running cluster. The binary handles `--data`, because only it can open a data directory.

use std::path::PathBuf;

use ottla_client::{
    Admin,
    admin::{ScramMechanism, UserChange},
};
use serde_json::json;

use crate::{
    context::Context,
    failure::{Exit, Failure, Result},
    lookup, operator, password,
    table::{Format, Table, row},
    terminal,
};

/// Kafka's default for SCRAM.
const ITERATIONS: i32 = 4096;
const MECHANISMS: [(ScramMechanism, &str); 2] =
    [(ScramMechanism::Sha256, "SCRAM-SHA-256"), (ScramMechanism::Sha512, "SCRAM-SHA-512")];

/// The flags of `ottla user`.
#[derive(Debug, clap::Args)]
pub struct Flags {
    /// The subcommand.
    #[command(subcommand)]
    pub command: Command,
    /// Use the data directory of a stopped Ottla broker instead of a running cluster. `add` creates it if it is missing
    #[arg(long, global = true, value_name = "DIR", conflicts_with_all = ["bootstrap", "profile", "properties"])]
    pub data: Option<PathBuf>,
}

/// The subcommands of `ottla user`.
// A password is never an argument, because other users of the machine could see it.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Add a user, or change a password. Asks for the password, or reads the first line of the standard input
    Add {
        /// The name of the user
        name: String,
    },
    /// List the users, and the mechanisms with which they can authenticate
    List,
    /// Close the connections of a user, for example after a change of password. Only for Ottla
    Disconnect {
        /// The name of the user
        name: String,
    },
    /// Remove a user. Ottla closes the user's connections. The user's permissions stay
    Remove {
        /// The name of the user
        name: String,
        /// Not needed with `--data`.
        #[command(flatten)]
        consent: terminal::Consent,
    },
}

/// The result of a subcommand.
#[derive(Debug)]
pub enum Outcome {
    /// This user is new.
    Added(String),
    /// This user has a new password.
    Changed(String),
    /// This user had so many connections.
    Disconnected(String, usize),
    /// This user is gone.
    Removed(String),
    /// The users with their mechanisms.
    Listed(Vec<(String, Vec<String>)>),
}

/// A broker's answer to `disconnect_user`.
#[derive(serde::Deserialize)]
struct Closed {
    connections: usize,
}

impl Outcome {
    /// The text to print.
    pub fn render(self, format: Format) -> String {
        let (done, name) = match self {
            Self::Added(name) => ("Added", name),
            Self::Changed(name) => ("Changed the password of", name),
            Self::Removed(name) => ("Removed", name),
            Self::Disconnected(name, count) => {
                let table = Table::of(&["user", "connections"], [row![name, count]]);
                let sentence =
                    |row: &[String]| format!("Disconnected {}. Closed connections: {}.", row[0], row[1]);
                return if format == Format::Table {
                    table.sentences(sentence)
                } else {
                    table.render(format)
                };
            }
            Self::Listed(mut users) => {
                if users.is_empty() && format == Format::Table {
                    terminal::note("There are no users. `ottla user add` adds one.");
                }
                users.sort();
                let rows = users.into_iter().map(|(name, mechanisms)| row![name, mechanisms]);
                return Table::of(&["user", "mechanisms"], rows).render(format);
            }
        };
        let table = Table::of(&["user"], [row![name]]);
        if format == Format::Table {
            table.sentences(|row| format!("{done} {}.", row[0]))
        } else {
            table.render(format)
        }
    }
}

/// Runs a subcommand.
pub(crate) async fn run(command: Command, context: &Context) -> Result {
    let admin = &context.admin().await?;
    let users = admin.list_users().await?;
    let outcome = match command {
        Command::Add { name } => {
            terminal::clear_progress();
            let password = password::read(&terminal::escaped(&name)).map_err(Failure::usage)?;
            for (mechanism, _) in MECHANISMS {
                apply(admin, UserChange::set_password(&name, mechanism, &password, ITERATIONS)?).await?;
            }
            if users.iter().any(|it| it.name == name) { Outcome::Changed(name) } else { Outcome::Added(name) }
        }
        Command::List => {
            let users = users.into_iter().map(|user| {
                let has = |mechanism| user.credentials.iter().any(|it| it.mechanism == Some(mechanism));
                let mechanisms =
                    MECHANISMS.iter().filter(|(it, _)| has(*it)).map(|(_, name)| name.to_string());
                (user.name, mechanisms.collect())
            });
            Outcome::Listed(users.collect())
        }
        Command::Disconnect { name } => {
            let (call, mut count) = (json!({ "disconnect_user": name }), 0);
            for broker in operator::brokers(admin).await? {
                let answer = context.check(operator::call::<Closed>(admin, broker, &call).await);
                count += answer.map_or(0, |answer| answer.connections);
            }
            if context.exit() != Exit::Success {
                return Ok(());
            }
            Outcome::Disconnected(name, count)
        }
        Command::Remove { name, consent } => {
            let user = users.iter().find(|it| it.name == name).ok_or_else(|| {
                let hint = lookup::suggestion(&name, users.iter().map(|it| &it.name));
                Failure::new(Exit::NotFound, format!("there is no user {name}"))
                    .hint(hint.unwrap_or_else(|| "`ottla user list` lists the users.".into()))
            })?;
            consent.ask(&format!("Remove all passwords of {name}?"))?;
            for mechanism in user.credentials.iter().filter_map(|it| it.mechanism) {
                apply(admin, UserChange::delete_password(&name, mechanism)).await?;
            }
            Outcome::Removed(name)
        }
    };
    terminal::print(&outcome.render(context.format))
}

async fn apply(admin: &Admin, change: UserChange) -> Result {
    Ok(admin.alter_users([change]).await?.remove(0).1?)
}
