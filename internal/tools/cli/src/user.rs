//! `ottla user`, through a running cluster. The binary handles `--data`, because only it can open a data directory.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use ottla_client::{
    Admin, ErrorKind, KafkaBuilder,
    admin::{AclFilter, AclPermission, ScramMechanism, UserChange, UserDescription},
    config::Sasl,
};
use ottla_operator::{Disconnected, EndedLogins, OperatorCall};
use ottla_security::check_user_name;
use serde_json::Value;

use crate::{
    backup_checks::warn_of_revocations,
    client_config::{ClientConfig, ClientKind, PASSWORD_VARIABLE},
    config_file::StagedFile,
    context::Context,
    failure::{Exit, Failure, Result},
    grant::Grant,
    lookup, operator, password,
    table::{Format, Table, row},
    terminal, user_lock,
};

/// Kafka's default for SCRAM.
pub const ITERATIONS: i32 = 4096;
pub(crate) const MECHANISMS: [(ScramMechanism, &str); 2] =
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
    /// Add a user, or change a password and close the user's connections. Asks for the password, or reads the first line of the standard input
    Add {
        /// The name of the user
        name: String,
        /// Keep the connections that have logged in with the old password
        #[arg(long)]
        rotate: bool,
        /// These need a running broker.
        #[command(flatten)]
        program: ProgramFlags,
    },
    /// List the users, and the mechanisms with which they can authenticate
    List,
    /// Close the connections of a user, for example at the end of a rotation. Only for Ottla
    Disconnect {
        /// The name of the user
        name: String,
    },
    /// Deny a user everything, whether it has a password, a certificate or a token, and close its connections. Only for Ottla
    Lock {
        /// The name of the user, as permissions have it after `User:`
        name: String,
        #[command(flatten)]
        consent: terminal::Consent,
    },
    /// End the lock of a user. Its other Deny permissions stay
    Unlock {
        /// The name of the user, as permissions have it after `User:`
        name: String,
    },
    /// Remove a user with its passwords, connections, MQTT sessions and Allow permissions. Use `lock` if it has a certificate or a token
    Remove {
        /// The name of the user
        name: String,
        /// Not needed with `--data`.
        #[command(flatten)]
        consent: terminal::Consent,
    },
}

/// The flags of `ottla user add` that prepare a user for a program.
#[derive(Debug, clap::Args)]
pub struct ProgramFlags {
    /// Generate the password, and print the configuration that the user's program needs
    #[arg(long, value_name = "CLIENT")]
    client_config: Option<ClientKind>,
    /// With --client-config, write the configuration to this file instead of printing it. Asks before it replaces a file
    #[arg(long, value_name = "FILE", requires = "client_config")]
    save: Option<PathBuf>,
    /// With --client-config, ask for the password or read it, instead of generating it
    #[arg(long, requires = "client_config")]
    ask_password: bool,
    /// Allow the user to create this topic, produce to it and consume it. With --client-config mqtt, it is an MQTT topic or filter. Can be repeated
    #[arg(long, short)]
    topic: Vec<String>,
    /// Allow the user to consume those topics in this group. Can be repeated [default: the name of the user]
    #[arg(long, short, requires = "topic")]
    group: Vec<String>,
    // This consent also applies to `--data`.
    #[command(flatten)]
    pub consent: terminal::Consent,
}

impl ProgramFlags {
    /// Whether a flag needs a running broker.
    pub fn needs_broker(&self) -> bool {
        self.client_config.is_some() || !self.topic.is_empty()
    }
}

/// The result of a subcommand.
#[derive(Clone, Debug)]
pub enum Outcome {
    /// This user is new.
    Added(String),
    /// This user has a new password.
    Changed(String),
    /// This user had the password already.
    Unchanged(String),
    /// This user had so many connections.
    Disconnected(String, usize),
    /// This user may do nothing.
    Locked(String),
    /// This user has its permissions again.
    Unlocked(String),
    /// This user is gone.
    Removed(String),
    /// The users with their mechanisms.
    Listed(Vec<(String, Vec<String>)>),
}

impl Outcome {
    /// The text to print.
    pub fn render(self, format: Format) -> String {
        let (done, name) = match self {
            Self::Added(name) => ("Added", name),
            Self::Changed(name) => ("Changed the password of", name),
            Self::Unchanged(name) => ("Kept the password and the connections of", name),
            Self::Locked(name) => ("Locked out", name),
            Self::Unlocked(name) => ("Unlocked", name),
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

/// Warns if the name of a new user has the prefix that only permissions and `super.users` need.
pub fn warn_of_prefix(name: &str) {
    if let Some(plain) = name.strip_prefix("User:") {
        terminal::note(&format!(
            "warning: User: becomes a part of the name, so this user is User:{name} in permissions. \
             You probably want the name {plain}."
        ));
    }
}

/// Asks before a new user gets the Allows that its name already has.
pub fn confirm_takeover(name: &str, consent: terminal::Consent) -> Result {
    consent.ask(&format!(
        "{name} has permissions that may belong to a token or a certificate. Give them to this password, and lock that client out?"
    ))
}

/// Runs a subcommand.
pub(crate) async fn run(command: Command, context: &Context) -> Result {
    let admin = &context.admin().await?;
    let users = admin.list_users().await?;
    let outcome = match command {
        Command::Add { name, rotate, program } => {
            let present = users.iter().find(|it| it.name == name);
            return add(name, present, rotate, program, admin, context).await;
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
            let Some(count) = disconnect(&name, admin, context).await? else { return Ok(()) };
            Outcome::Disconnected(name, count)
        }
        Command::Lock { name, consent } => {
            let name = name.strip_prefix("User:").unwrap_or(&name);
            let acls = admin.describe_acls(AclFilter::all()).await?;
            let is_known = users.iter().any(|it| it.name == name)
                || acls.iter().any(|it| it.principal.strip_prefix("User:") == Some(name));
            user_lock::lock(name, &acls, consent, admin).await?;
            warn_of_revocations(admin).await;
            let Some(closed) = disconnect(name, admin, context).await? else { return Ok(()) };
            if !is_known && closed == 0 {
                terminal::note(&format!(
                    "warning: no password, permission or connection had the name {name}, so check it. \
                     By default, a certificate's name is its whole subject, such as CN=device-7,O=shop."
                ));
            }
            Outcome::Locked(name.into())
        }
        Command::Unlock { name } => {
            let name = name.strip_prefix("User:").unwrap_or(&name);
            user_lock::unlock(name, admin).await?;
            Outcome::Unlocked(name.into())
        }
        Command::Remove { name, consent } => {
            let user = users.iter().find(|it| it.name == name);
            let unknown = || {
                let hint = lookup::suggestion(&name, users.iter().map(|it| &it.name));
                Failure::new(Exit::NotFound, format!("there is no user {name}"))
                    .hint(hint.unwrap_or_else(|| "`ottla user list` lists the users.".into()))
            };
            if user.is_none() && !has_allows(&name, admin).await {
                return Err(unknown());
            }
            consent.ask(&format!("Remove {name} with its permissions and MQTT sessions?"))?;
            let answer = operator::call_any::<Value>(admin, &OperatorCall::RemoveUser(name.clone())).await?;
            if let Some(warning) = answer.as_ref().and_then(|it| it["backup_warning"].as_str()) {
                terminal::note(&format!("warning: {warning}."));
            }
            if answer.is_none() {
                for mechanism in user.ok_or_else(unknown)?.credentials.iter().filter_map(|it| it.mechanism) {
                    apply(admin, UserChange::delete_password(&name, mechanism)).await?;
                }
                terminal::note(
                    "warning: the broker is Kafka or an older Ottla, so it has removed only the passwords. \
                     `ottla acl remove` removes the permissions.",
                );
            }
            Outcome::Removed(name)
        }
    };
    terminal::print(&outcome.render(context.format))
}

/// A broker that checks no permissions shows none.
async fn has_allows(name: &str, admin: &Admin) -> bool {
    let principal = Some(format!("User:{name}"));
    let allows = AclFilter { principal, permission: Some(AclPermission::Allow), ..AclFilter::all() };
    admin.describe_acls(allows).await.is_ok_and(|it| !it.is_empty())
}

/// Checks the name of a new user. Returns whether the user would take over the Allows of a token or a certificate.
pub(crate) async fn check_new_user(admin: &Admin, name: &str) -> Result<bool> {
    check_user_name(name).map_err(Failure::usage)?;
    Ok(has_allows(name, admin).await
        && operator::call_any(admin, &OperatorCall::WouldTakeOver(name.into())).await? == Some(true))
}

/// Returns the number of closed connections, or `None` after it has reported the failure of a broker.
async fn disconnect(name: &str, admin: &Admin, context: &Context) -> Result<Option<usize>> {
    let call = OperatorCall::DisconnectUser(name.into());
    let mut count = 0;
    for broker in operator::brokers(admin).await? {
        let answer = context.check(operator::call::<Disconnected>(admin, broker, &call).await);
        count += answer.map_or(0, |answer| answer.connections);
    }
    // This also reaches a broker that is out of touch, and so was not asked.
    context.check(operator::call_any::<EndedLogins>(admin, &OperatorCall::EndLogins(name.into())).await);
    Ok((context.exit() == Exit::Success).then_some(count))
}

/// Closes the connections of a user who has just got a new password.
pub(crate) async fn end_old_logins(admin: &Admin, name: &str) -> Result {
    let ended = operator::call_any::<EndedLogins>(admin, &OperatorCall::EndLogins(name.into())).await;
    // A repeated command would find the password unchanged, and close nothing.
    let within = |failure: Failure| {
        failure
            .within(&format!("{name} has its new password"))
            .hint("`ottla user disconnect` closes the connections.")
    };
    match ended.map_err(within)? {
        Some(EndedLogins { older_broker: None }) => {}
        Some(EndedLogins { older_broker: Some(broker) }) => {
            let failure =
                Failure::other(format!("broker {broker} is older, and keeps the user's connections"));
            return Err(within(failure));
        }
        None => terminal::note(&format!(
            "warning: the broker is Kafka or an older Ottla, so the connections of {name} stay open."
        )),
    }
    Ok(())
}

async fn add(
    name: String,
    present: Option<&UserDescription>,
    rotate: bool,
    flags: ProgramFlags,
    admin: &Admin,
    context: &Context,
) -> Result {
    let ProgramFlags { client_config, save, ask_password, topic: topics, group: groups, consent } = flags;
    let exists = present.is_some();
    let grant = (!topics.is_empty()).then(|| Grant::new(&name, client_config, topics, groups)).transpose()?;
    if let Some(grant) = &grant {
        grant.check_names(admin).await?;
    }
    let acls = grant.as_ref().map(Grant::acls).transpose()?;
    if !exists && check_new_user(admin, &name).await? {
        confirm_takeover(&name, consent)?;
    }
    warn_of_prefix(&name);
    let config = match client_config {
        Some(_) if name.contains(terminal::is_unsafe) => {
            return Err(Failure::usage("the name of a user must have no control characters"));
        }
        Some(kind) => Some(ClientConfig::find(kind, context, admin).await?),
        None => None,
    };
    terminal::clear_progress();
    let reads_password = config.is_none() || ask_password;
    let password = if reads_password {
        password::read(&terminal::escaped(&name)).map_err(Failure::usage)?
    } else {
        if exists {
            consent.ask(&format!("{name} exists. Replace the password that its programs use?"))?;
        }
        password::generate().map_err(Failure::other)?
    };
    if client_config == Some(ClientKind::Librdkafka) && password.trim_matches(' ') != password {
        consent.ask(
            "The password begins or ends with a space. Programs drop that when they read this file, so they must set \
             sasl.password themselves. Use this password?",
        )?;
    }
    let text = config.as_ref().map(|config| config.render(&name, &password));
    let staged = match save.as_deref().zip(text.as_deref()) {
        Some((path, text)) => {
            if fs::metadata(path).is_ok_and(|it| it.is_file() && it.len() > 0) {
                consent
                    .ask(&format!("{} may have the only copy of a password. Replace it?", path.display()))?;
            }
            Some((path, StagedFile::write(path, text).map_err(|error| unwritable(path, &error))?))
        }
        None => None,
    };
    let is_unchanged = match present.filter(|_| reads_password && !rotate) {
        Some(user) => matches!(try_password(context, user, &password).await, Ok(Some(true))),
        None => false,
    };
    // Even an unchanged password is set, because a mechanism may lack it.
    set_password(admin, &name, &password, &MECHANISMS.map(|it| it.0)).await?;
    if exists && !rotate && !is_unchanged {
        // A failure must not keep the command from printing a generated password.
        context.check(end_old_logins(admin, &name).await);
    }
    if exists && !is_unchanged {
        warn_of_revocations(admin).await;
    }
    // The password is printed before the permissions can fail, because nobody can read it later.
    let outcome = match present {
        None => Outcome::Added(name.clone()),
        Some(_) if is_unchanged => Outcome::Unchanged(name.clone()),
        Some(_) => Outcome::Changed(name.clone()),
    };
    let done = outcome.clone().render(Format::Table).trim_end().to_owned();
    let repeat = format!("{done} To get its configuration, repeat the command with --yes.");
    let is_source_code = client_config.is_some_and(ClientKind::is_source_code);
    match text {
        None => terminal::print(&outcome.render(context.format)).map_err(|failure| {
            failure.hint(format!("{done}{}", if acls.is_some() { " It got no permissions." } else { "" }))
        })?,
        Some(text) => {
            let is_json = context.format == Format::Json;
            let is_saved = staged.is_some();
            if let Some((path, file)) = staged {
                file.replace_target().map_err(|error| unwritable(path, &error).hint(repeat.clone()))?;
            }
            if is_json || !is_saved {
                let columns = &["user", "password", "config"];
                let text = match is_json {
                    true => {
                        Table::of(columns, [row![name.clone(), password.clone(), text]]).render(Format::Json)
                    }
                    false => text,
                };
                // A repeated `> FILE` would empty the only copy of the password, and the command would then refuse to make a new one.
                // The shell cannot empty a read-only file.
                let is_only_copy = !reads_password && !is_saved && (is_json || !is_source_code);
                terminal::protect_output(if is_only_copy && !consent.is_given() { 0o400 } else { 0o600 });
                terminal::try_print(&text).map_err(|error| {
                    Failure::other(format!("cannot write the configuration: {error}")).hint(repeat)
                })?;
            }
            if !is_json {
                terminal::note(&done);
                if is_source_code {
                    terminal::note(&match reads_password {
                        true => format!("Set {PASSWORD_VARIABLE} to the password when you run the program."),
                        false => format!(
                            "The password is shown only once. Run the program with {PASSWORD_VARIABLE}={password}"
                        ),
                    });
                }
            }
        }
    }
    if let Some(acls) = acls {
        let created = admin.create_acls(acls).await;
        created.and_then(|all| all.into_iter().try_for_each(|(_, it)| it)).map_err(|error| {
            Failure::from(error).within(&format!("{name} has its password, but not its permissions"))
        })?;
        grant.iter().flat_map(Grant::sentences).for_each(|it| terminal::note(&it));
    } else if config.is_some() && !exists {
        terminal::note("A user needs permissions too: see `ottla acl add --help`.");
    }
    if let Some(file) = config.as_ref().and_then(ClientConfig::needed_file) {
        terminal::note(&format!("On another machine, the program also needs a copy of {file}."));
    }
    Ok(())
}

fn unwritable(path: &Path, error: &io::Error) -> Failure {
    Failure::other(format!("cannot write {}: {error}", path.display()))
}

/// Whether a user has this password. No broker reveals one, so this logs in as the user. `None` if that is not possible.
pub(crate) async fn try_password(
    context: &Context,
    user: &UserDescription,
    password: &str,
) -> Result<Option<bool>> {
    if !context.property("security.protocol").is_some_and(|it| it.to_uppercase().contains("SASL")) {
        return Ok(None);
    }
    let mut verdict = None;
    for mechanism in user.credentials.iter().filter_map(|it| it.mechanism) {
        let login = match mechanism {
            ScramMechanism::Sha256 => Sasl::scram_sha_256(&user.name, password),
            _ => Sasl::scram_sha_512(&user.name, password),
        };
        match KafkaBuilder::from(context.config(&[], &[])?.with_sasl(login)).connect().await {
            Ok(_) => verdict = Some(true),
            Err(error) if error.kind() != ErrorKind::Auth => return Err(error.into()),
            Err(error) if error.code_name() == Some("SASL_AUTHENTICATION_FAILED") => return Ok(Some(false)),
            // The listener does not offer this mechanism.
            Err(_) => {}
        }
    }
    Ok(verdict)
}

pub(crate) async fn set_password(
    admin: &Admin,
    name: &str,
    password: &str,
    mechanisms: &[ScramMechanism],
) -> Result {
    for mechanism in mechanisms {
        apply(admin, UserChange::set_password(name, *mechanism, password, ITERATIONS)?).await?;
    }
    Ok(())
}

async fn apply(admin: &Admin, change: UserChange) -> Result {
    Ok(admin.alter_users([change]).await?.remove(0).1?)
}
