//! Treats a snapshot as a restore, and tells the operator how old restored data is.

use ottla_engine::{Broker, LossyRestore, StartError, load_note, settings::Value, store_note};
use ottla_health::{
    catalogue::{DATA_MOVED, DATA_RESTORED, NEWER_DATA_EXISTED, TOOK_OVER},
    consumers::WARNING_MS,
};
use ottla_storage::{Clock, Storage, conditions::Case};
use ottla_storage_bucket::OpenError;
use ottla_storage_local::STATE_FILE;
use ottla_storage_tools::{
    RESTORE_NOTE, RestoreNote, is_copied_directory, restore_in_place, show_time, unmark_running,
};

use crate::{
    Error,
    config::{Config, bucket::FROM_SNAPSHOT},
};

/// Call this before the data directory is opened.
pub(crate) fn adopt_snapshot(config: &mut Config, clock: &dyn Clock) -> Result<(), Error> {
    let is_declared = config.settings.given(FROM_SNAPSHOT) == Some(&Value::Boolean(true));
    // Without a database, the storage says what is missing.
    let is_copy = is_copied_directory(&config.data) && config.data.join(STATE_FILE).is_file();
    if is_declared || is_copy {
        restore_in_place(&config.data, clock.wall()).map_err(|error| OpenError::Restore(error.into()))?;
        // A start that fails later must not repeat this, because each restore skips schema ids.
        unmark_running(&config.data).map_err(|error| Error::Data { dir: config.data.clone(), error })?;
    }
    if is_copy {
        config.notes.push("the data directory is a copy, so it counts as restored".into());
    }
    if is_declared {
        config.warnings.push(
            "remove --from-snapshot before the next start. Each start with it fences the transactional producers, and makes \
             all consumers join their groups again"
                .into(),
        );
    }
    Ok(())
}

/// `None` unless this is the first start after a restore that may have lost changes.
pub(crate) async fn lossy_restore(
    storage: &dyn Storage,
    clock: &dyn Clock,
) -> Result<Option<LossyRestore>, StartError> {
    let now = clock.wall();
    let note = RestoreNote::in_settings(&storage.settings().load_settings().await?);
    let note =
        note.filter(|it| it.started.is_none() && !it.is_complete && it.stop_before_move(now).is_none());
    Ok(note.map(|it| LossyRestore { point: it.point, earliest: it.earliest }))
}

/// Raises the conditions of a recent restore, and adds them to the warnings of the start.
pub(crate) async fn report(config: &mut Config, broker: &Broker) -> Result<(), Error> {
    let Some(text) = load_note(broker.env(), RESTORE_NOTE).await.map_err(StartError::from)? else {
        return Ok(());
    };
    let mut note = RestoreNote::parse(&text);
    let now = broker.clock().wall();
    let is_first_start = note.started.is_none();
    let started = *note.started.get_or_insert(now);
    if is_first_start {
        // A full disk must not prevent the start. The next one then counts as the first.
        let _ = store_note(broker.env(), RESTORE_NOTE, note.to_text()).await;
    }
    if now.0.saturating_sub(started.0) >= WARNING_MS {
        return Ok(());
    }
    // Each restore has its own subject, so that it causes an alert although the backup has that of an earlier one.
    let subject = format!("restore at {}", show_time(started));
    let age = note.age(started);
    if let Some(stop) = note.stop_before_move(started) {
        let detail = format!("{age}; it has every change up to the old broker's stop at {}", show_time(stop));
        broker.conditions().raise(&DATA_MOVED, Case::new(&subject, &detail));
        config.notes.push(format!("the data was restored from a backup: {detail}"));
    } else if note.is_complete {
        let detail = "it has every change that the old broker has acknowledged";
        broker.conditions().raise(&TOOK_OVER, Case::new(&subject, &detail));
        config.notes.push(format!("the data was restored from a backup: {detail}"));
    } else {
        broker.conditions().raise(&DATA_RESTORED, Case::new(&subject, &age));
        config.warnings.push(format!("the data was restored from a backup: {age}"));
        if let Some(evidence) = &note.newer {
            broker.conditions().raise(&NEWER_DATA_EXISTED, Case::new(&subject, evidence));
            config.warnings.push(format!("newer data existed: {evidence}"));
        }
    }
    Ok(())
}
