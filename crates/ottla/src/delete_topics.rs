//! `ottla storage delete-topics`: deletes topics while no broker runs, all of them or none.
//!
//! It only marks them, notes their groups, and cancels their scheduled records. The next start removes the rest, as it does after a crash during a deletion.

use std::{
    collections::{HashMap, HashSet},
    io::{self, Write},
    path::Path,
};

use ottla_engine::{
    cancel_scheduled_offline, is_internal, note_offline_deletion,
    settings::{DELETION_PROTECTION, TopicSettings},
};
use ottla_storage::{
    Clock, ORDER_TOPIC, ORDER_VIEW, StateStoreError, SystemClock, SystemRandom, TopicRow, TopicState,
    TopicStore,
};
use ottla_storage_tools::{IdleState, IdleStateError};
use thiserror::Error;

/// Why nothing was deleted.
#[derive(Debug, Error)]
pub enum DeletionError {
    #[error(transparent)]
    Data(#[from] IdleStateError),
    #[error(transparent)]
    Store(#[from] StateStoreError),
    #[error(transparent)]
    System(#[from] io::Error),
    #[error("there is no topic '{0}'")]
    Unknown(String),
    #[error("topic '{0}' belongs to the broker")]
    Internal(String),
    #[error("topic '{0}' is protected by its setting {DELETION_PROTECTION}")]
    Protected(String),
    #[error("topic '{0}' is the view of the ordered topic '{1}', and goes only with it")]
    View(String, String),
    #[error("to delete these topics with all their records, including scheduled ones, add --yes")]
    Unconfirmed,
}

/// Prints the topics, and deletes them if that is confirmed.
pub fn run(data: &Path, names: &[String], is_confirmed: bool) -> Result<(), DeletionError> {
    tokio::runtime::Builder::new_current_thread().build()?.block_on(delete(data, names, is_confirmed))
}

async fn delete(data: &Path, names: &[String], is_confirmed: bool) -> Result<(), DeletionError> {
    let state = IdleState::open(data)?;
    let stores = state.stores();
    let rows = stores.load().await?;
    let chosen = choose(&rows, names)?;
    if is_confirmed {
        let now = SystemClock::new().wall();
        note_offline_deletion(stores, stores, &chosen, now).await?;
        cancel_scheduled_offline(stores, &SystemRandom::open()?, &chosen).await?;
        for topic in chosen.iter().filter(|topic| !topic.settings.contains_key(ORDER_TOPIC)) {
            state.note_deletion(topic.id, now);
        }
        stores.mark_all_deleting(chosen.iter().map(|topic| topic.id).collect()).await?;
    }
    let verb = if is_confirmed { "deleted" } else { "would delete" };
    for topic in chosen {
        // The change is made, whether anybody reads this or not.
        let _ = writeln!(io::stdout(), "{verb} {} (partitions: {})", topic.name, topic.logs.len());
    }
    if is_confirmed { Ok(()) } else { Err(DeletionError::Unconfirmed) }
}

/// The topics with these names, and the views of the ordered ones.
fn choose<'a>(rows: &'a [TopicRow], names: &[String]) -> Result<Vec<&'a TopicRow>, DeletionError> {
    let live = rows.iter().filter(|row| row.state == TopicState::Live);
    let live: HashMap<_, _> = live.map(|row| (&row.name, row)).collect();
    let partner = |row: &TopicRow, setting: &str, back: &str| {
        live.get(row.settings.get(setting)?).copied().filter(|it| it.settings.get(back) == Some(&row.name))
    };
    let mut chosen = Vec::new();
    let mut seen = HashSet::new();
    for name in names {
        let topic = *live.get(name).ok_or_else(|| DeletionError::Unknown(name.clone()))?;
        if is_internal(name) {
            return Err(DeletionError::Internal(name.clone()));
        }
        if let Some(ordered) = partner(topic, ORDER_TOPIC, ORDER_VIEW).filter(|it| !names.contains(&it.name))
        {
            return Err(DeletionError::View(name.clone(), ordered.name.clone()));
        }
        let with_view = [topic].into_iter().chain(partner(topic, ORDER_VIEW, ORDER_TOPIC));
        chosen.extend(with_view.filter(|it| seen.insert(it.id)));
    }
    // Settings that this version cannot read may include the protection.
    let is_protected = |topic: &TopicRow| {
        TopicSettings::of_stored(&topic.settings)
            .map_or_else(|_| topic.settings.contains_key(DELETION_PROTECTION), |it| it.forbids_deletion())
    };
    match chosen.iter().find(|topic| is_protected(topic)) {
        Some(topic) => Err(DeletionError::Protected(topic.name.clone())),
        None => Ok(chosen),
    }
}
