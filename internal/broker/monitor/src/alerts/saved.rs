//! Saves the ledger of a single broker. Its file works on a full disk, but no backup has it. So the broker's state has a copy.

use std::{
    rc::{Rc, Weak},
    time::Duration,
};

use ottla_engine::{load_note, store_note};
use tokio::{
    task::spawn_local,
    time::{sleep, timeout},
};

use crate::{
    alerts::{Alerts, Ledger, LedgerFile},
    services::Services,
};

const NOTE: &str = "alerts";
const COPY_INTERVAL: Duration = Duration::from_secs(10);
/// A database that hangs must delay neither the first alert nor a stop.
const PATIENCE: Duration = Duration::from_secs(2);

/// Reads the ledger, and starts to keep its copy current. `None` if the broker has no data directory.
pub(super) async fn open(services: &Weak<Services>, alerts: &Rc<Alerts>) -> Option<LedgerFile> {
    let running = services.upgrade()?;
    running.broker().monitor().measure().await;
    let file = file_of(&running)?;
    let mut ledger = match file.read().await {
        None => read_copy(&running).await.unwrap_or_default(),
        Some(ledger) => ledger,
    };
    ledger.hold(running.broker().clock().wall().0);
    alerts.ledger.replace(ledger);
    spawn_local(keep_copy(services.clone(), alerts.clone()));
    Some(file)
}

pub(super) fn file_of(services: &Services) -> Option<LedgerFile> {
    Some(LedgerFile::in_dir(services.broker().monitor().disk_use()?.dir.path))
}

async fn read_copy(services: &Services) -> Option<Ledger> {
    let text = timeout(PATIENCE, load_note(services.broker().env(), NOTE)).await.ok()?.ok()??;
    serde_json::from_str(&text).ok()
}

/// A write that fails is repeated. The storage reports its own faults.
async fn keep_copy(services: Weak<Services>, alerts: Rc<Alerts>) {
    let mut copied = Ledger::default().summary();
    loop {
        sleep(COPY_INTERVAL).await;
        let Some(env) = services.upgrade().map(|it| it.broker().env().clone()) else { return };
        let summary = alerts.ledger.borrow().summary();
        if summary != copied {
            let text = serde_json::to_string(&*alerts.ledger.borrow()).unwrap_or_default();
            if let Ok(Ok(())) = timeout(PATIENCE, store_note(&env, NOTE, text)).await {
                copied = summary;
            }
        }
    }
}
