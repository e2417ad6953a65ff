//! The logs that the engine has opened, and the channels to its threads. Each thread gets one message for all answers and wake-ups
//! of a transition.

use std::{
    collections::HashMap,
    mem,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use ottla_records::LogId;
use ottla_storage::{AppendError, Appended, Delivery, DeliveryReceiver, LogSettings, LogTraffic, Watchers};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::{State, append::Reply};
use crate::meta::ShardSet;

/// The state that every broker has for a log, whether it leads it or not.
#[derive(Debug)]
pub(crate) struct Opened {
    pub(crate) id: LogId,
    pub(crate) settings: Mutex<LogSettings>,
    pub(crate) traffic: LogTraffic,
    pub(crate) watchers: Watchers,
    is_deleted: AtomicBool,
}

impl Opened {
    pub(crate) fn is_deleted(&self) -> bool {
        self.is_deleted.load(Ordering::SeqCst)
    }
}

#[derive(Default)]
pub(crate) struct OpenLogs {
    handles: HashMap<LogId, Arc<Opened>>,
    /// The lowest id of a log that was deleted since the start.
    lowest_deleted: Option<u64>,
    /// The channel of each appender, with its next delivery.
    outbox: Vec<(mpsc::UnboundedSender<Delivery>, Delivery)>,
}

impl OpenLogs {
    pub(crate) fn get(&self, log: LogId) -> Option<&Arc<Opened>> {
        self.handles.get(&log)
    }

    /// Whether the log may belong to a topic that was created again since the start. Later logs get higher ids.
    pub(super) fn may_replace_deleted(&self, log: LogId) -> bool {
        self.lowest_deleted.is_some_and(|deleted| deleted < log.0)
    }

    /// Marks a log as deleted. Without the mark, the next append would begin it again at offset 0.
    pub(super) fn close(&mut self, log: LogId, handle: Option<&Opened>) {
        self.wake(log);
        self.lowest_deleted = Some(self.lowest_deleted.map_or(log.0, |lowest| lowest.min(log.0)));
        let own = self.handles.remove(&log);
        own.as_deref().into_iter().chain(handle).for_each(|it| it.is_deleted.store(true, Ordering::SeqCst));
    }

    pub(super) fn answer(&mut self, reply: Reply, result: Result<Appended, AppendError>) {
        match reply.appender {
            Some(appender) => self.outbox[appender].1.answers.push((reply.ticket, result)),
            None => drop(reply.ticket.send(result)),
        }
    }

    pub(super) fn wake(&mut self, log: LogId) {
        let Some(opened) = self.handles.get(&log) else { return };
        let watching = self.outbox.iter_mut().enumerate().filter(|(at, _)| opened.watchers.contains(*at));
        watching.for_each(|(_, (_, delivery))| delivery.advanced.push(log));
    }

    pub(super) fn wake_shards(&mut self, shards: &ShardSet) {
        for log in Vec::from_iter(self.handles.keys().copied().filter(|log| shards.has_log(*log))) {
            self.wake(log);
        }
    }

    pub(super) fn deliver(&mut self) {
        for (sender, delivery) in &mut self.outbox {
            if !delivery.answers.is_empty() || !delivery.advanced.is_empty() {
                // The thread may have ended.
                let _ = sender.send(mem::take(delivery));
            }
        }
    }
}

impl State {
    /// Adds an appender, and returns its number.
    pub(crate) fn add_appender(&self) -> (usize, DeliveryReceiver) {
        let (sender, receiver) = mpsc::unbounded_channel();
        self.change("add_appender", |state| {
            state.open.outbox.push((sender, Delivery::default()));
            (state.open.outbox.len() - 1, receiver)
        })
    }

    pub(crate) fn open_log(&self, id: LogId, settings: LogSettings) -> Arc<Opened> {
        let (traffic, watchers, is_deleted) = Default::default();
        let opened = Arc::new(Opened { id, settings: settings.into(), traffic, watchers, is_deleted });
        self.change("open_log", |state| state.open.handles.insert(id, opened.clone()));
        opened
    }

    /// Wakes the readers of logs that this broker follows.
    pub(crate) fn wake_readers(&self, logs: &[LogId]) {
        if !logs.is_empty() {
            self.change_quietly("wake_readers", |state| logs.iter().for_each(|log| state.open.wake(*log)));
        }
    }
}
