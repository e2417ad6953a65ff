//! `ottla user --data`: creates, lists and removes users in a data directory that no broker is using.

use std::{
    collections::BTreeMap,
    fs,
    io::{self, Write},
    path::Path,
    process::ExitCode,
};

use ottla_cli::{
    Failure, Format,
    password::{self, PasswordError},
    terminal::Consent,
    user::{Command, Outcome, confirm_takeover, warn_of_prefix},
};
use ottla_engine::{
    SECURITY_TEXT_MAX, USERS_MAX, note_offline_removal, offline_removals,
    rules::{Mechanism, check_user_name},
    user_row,
};
use ottla_server::{credentials, exit};
use ottla_storage::{SecurityChange, SecurityRows, SecurityStore, StateStoreError, SystemRandom, UserRow};
use ottla_storage_local::LocalStorageError;
use ottla_storage_tools::{IdleState, IdleStateError};
use thiserror::Error;

use crate::{fail, log, owner};

/// Why a command failed.
#[derive(Debug, Error)]
enum UserError {
    #[error("a broker is using {0}: stop it first, or leave out --data to reach the running broker")]
    InUse(String),
    #[error("cannot create the data directory {0}: {1}")]
    Create(String, io::Error),
    #[error(transparent)]
    Data(IdleStateError),
    #[error(transparent)]
    Store(#[from] StateStoreError),
    #[error("the name of a user must have 1 to {SECURITY_TEXT_MAX} bytes and no control characters")]
    Name,
    #[error("{0}")]
    ReservedName(&'static str),
    #[error(transparent)]
    Password(#[from] PasswordError),
    #[error("there are already {USERS_MAX} passwords, which is the maximum")]
    Full,
    #[error("there is no user {0}; `ottla user list` shows all")]
    Unknown(String),
    #[error("a stopped broker has no connections: leave out --data to reach the running broker")]
    NotRunning,
    #[error("lock, --client-config and --topic need a running broker: start it, and leave out --data")]
    NeedsBroker,
    #[error("{}", .0.message)]
    Unconfirmed(Failure),
    #[error("the system refused a resource: {0}")]
    System(#[from] io::Error),
}

impl UserError {
    fn exit_code(&self) -> u8 {
        match self {
            Self::InUse(_) | Self::Create(..) | Self::Data(_) | Self::Store(_) => exit::UNUSABLE,
            Self::Name | Self::ReservedName(_) | Self::Password(_) | Self::NotRunning | Self::NeedsBroker => {
                exit::USAGE
            }
            Self::Unconfirmed(failure) => failure.exit as u8,
            Self::Unknown(_) => exit::NOT_FOUND,
            Self::Full | Self::System(_) => exit::FAILED,
        }
    }
}

/// Runs the command and returns the exit code.
pub fn run(command: &Command, data: &Path, format: Format) -> ExitCode {
    // An upgrade of old data may have something to say.
    log::start();
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let done = runtime.map_err(UserError::from).and_then(|runtime| {
        runtime.block_on(async {
            match command {
                Command::Add { program, .. } if program.needs_broker() => Err(UserError::NeedsBroker),
                Command::Add { name, program, .. } => add(name, data, program.consent).await,
                Command::Remove { name, .. } => remove(name, data).await,
                Command::List => list(data).await,
                Command::Disconnect { .. } => Err(UserError::NotRunning),
                Command::Lock { .. } | Command::Unlock { .. } => Err(UserError::NeedsBroker),
            }
        })
    });
    // A command that fails may have created files too.
    if !matches!(done, Err(UserError::NeedsBroker | UserError::NotRunning)) {
        owner::hand_over(data);
    }
    match done {
        Ok(outcome) => {
            // The change is made, whether anybody reads this or not.
            let _ = io::stdout().write_all(outcome.render(format).as_bytes());
            ExitCode::SUCCESS
        }
        Err(UserError::Unconfirmed(failure)) => ExitCode::from(failure.report() as u8),
        Err(error) => fail(error.exit_code(), error),
    }
}

async fn add(name: &str, data: &Path, consent: Consent) -> Result<Outcome, UserError> {
    if name.is_empty() || name.len() > SECURITY_TEXT_MAX || name.chars().any(char::is_control) {
        return Err(UserError::Name);
    }
    check_user_name(name).map_err(UserError::ReservedName)?;
    warn_of_prefix(name);
    if !data.exists() {
        eprintln!("Creating the data directory {}.", data.display());
    }
    fs::create_dir_all(data).map_err(|error| UserError::Create(data.display().to_string(), error))?;
    // Opened first, so that nobody types a password in vain.
    let state = IdleState::open_or_create(data).map_err(|error| opening(data, error))?;
    let password = password::read(name)?;
    let stored = state.security().load_security().await?;
    let exists = stored.users.iter().any(|user| user.name == name);
    let others = stored.users.iter().filter(|user| user.name != name).count();
    if others + Mechanism::ALL.len() > USERS_MAX {
        return Err(UserError::Full);
    }
    // Only a running broker knows whether it takes tokens or certificates.
    if !exists && has_allows(&stored, name) && !offline_removals(state.stores()).await?.contains(&name.into())
    {
        confirm_takeover(name, consent).map_err(UserError::Unconfirmed)?;
    }
    let credentials = credentials(&password, &SystemRandom::open()?);
    let rows = credentials.iter().map(|it| user_row(name, it)).collect();
    state.set_users(&stored, rows).await.map_err(UserError::Data)?;
    Ok(if exists { Outcome::Changed(name.into()) } else { Outcome::Added(name.into()) })
}

async fn remove(name: &str, data: &Path) -> Result<Outcome, UserError> {
    let state = IdleState::open(data).map_err(|error| opening(data, error))?;
    let stored = state.security().load_security().await?;
    let has_allows = has_allows(&stored, name);
    let changes: Vec<_> = stored
        .users
        .into_iter()
        .filter(|user| user.name == name)
        .map(|UserRow { name, mechanism, .. }| SecurityChange::RemoveUser { name, mechanism })
        .collect();
    if changes.is_empty() && !has_allows {
        return Err(UserError::Unknown(name.into()));
    }
    note_offline_removal(state.stores(), name).await?;
    state.security().change_security(changes).await?;
    Ok(Outcome::Removed(name.into()))
}

/// Lists the users with the mechanisms for which they have a password.
async fn list(data: &Path) -> Result<Outcome, UserError> {
    let state = IdleState::open(data).map_err(|error| opening(data, error))?;
    let mut users: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for user in state.security().load_security().await?.users {
        users.entry(user.name).or_default().push(user.mechanism);
    }
    Ok(Outcome::Listed(users.into_iter().collect()))
}

/// `User:*` stands for all users.
fn has_allows(stored: &SecurityRows, name: &str) -> bool {
    name != "*"
        && stored.acls.iter().any(|it| it.allows() && it.principal.strip_prefix("User:") == Some(name))
}

fn opening(data: &Path, error: IdleStateError) -> UserError {
    match error {
        IdleStateError::Open(LocalStorageError::InUse { .. }) => UserError::InUse(data.display().to_string()),
        error => UserError::Data(error),
    }
}
