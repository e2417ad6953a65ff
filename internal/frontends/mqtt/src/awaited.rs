//! Tells the engine the first record that any session waits for in each log, so that the built-in retention keeps it.

use std::collections::BTreeMap;

use ottla_engine::{
    consumers::mqtt_backlogs::MqttBacklogs, lag::review::note_loss_of_mqtt, services::periodic,
};
use ottla_mqtt_protocol::names::SHARED;
use ottla_records::{LogId, Offset};
use tokio::time::{Instant, sleep};

use crate::{
    hub::{Session, Stage},
    index::IndexError,
    parking::{SESSIONS_AT_ONCE, decode, read_sessions},
    server::Server,
};

/// The pause is at least this many times as long as a search. An old result only keeps records longer.
const PAUSE_FACTOR: u32 = 100;

type Offsets = BTreeMap<LogId, Offset>;

/// Withdraws the positions when the server ends, because another broker's server moves them on.
struct Told<'a>(&'a MqttBacklogs);

impl Drop for Told<'_> {
    fn drop(&mut self) {
        self.0.set(BTreeMap::new());
    }
}

impl Server {
    /// Never returns.
    pub(crate) async fn keep_awaited_records(&self) {
        let told = Told(self.broker().env().mqtt_backlogs());
        let mut earlier = Offsets::new();
        loop {
            let began = Instant::now();
            let starts = self.logs.borrow().iter().map(|(id, log)| (*id, log.bounds().log_start)).collect();
            match self.first_awaited().await {
                Ok(firsts) => {
                    earlier = self.report_losses(&firsts, &starts, &earlier);
                    let logs = self.logs.borrow();
                    told.0.set(
                        firsts
                            .into_iter()
                            .filter_map(|(log, first)| Some((logs.get(&log)?.id(), first)))
                            .collect(),
                    );
                }
                Err(error) => {
                    self.broker().failures().failed("finding the backlogs of MQTT sessions", &error)
                }
            }
            sleep(periodic::reader_retention(&self.broker().settings()).max(began.elapsed() * PAUSE_FACTOR))
                .await;
        }
    }

    /// Reports the logs that have lost awaited records. Returns the first awaited record that each log still has.
    ///
    /// `starts` are the starts of the logs before the search. It compares them with the `earlier` result, because the indexer
    /// removes deleted records from the backlog of a parked session before a search sees them.
    fn report_losses(&self, firsts: &Offsets, starts: &Offsets, earlier: &Offsets) -> Offsets {
        let hub = self.hub.borrow();
        let mut remaining = Offsets::new();
        for (id, log) in self.logs.borrow().iter() {
            if let (Some(first), Some(start), Some(position)) =
                (firsts.get(id), starts.get(id), hub.positions.get(id))
            {
                if earlier.get(id).unwrap_or(first) < start {
                    note_loss_of_mqtt(self.broker(), &position.topic, &**log);
                }
                remaining.insert(*id, *first.max(start));
            }
        }
        remaining
    }

    async fn first_awaited(&self) -> Result<Offsets, IndexError> {
        // No session gets an earlier record during the search.
        let mut firsts: BTreeMap<_, _> =
            self.hub.borrow().positions.iter().map(|(log, it)| (*log, it.next)).collect();
        let mut next = Some(String::new());
        while let Some(from) = next.take() {
            // The lock keeps each session between `from` and `end` in one place.
            let mut index = self.index.lock().await;
            let start = from.clone();
            let (parked, end) = index
                .run(move |db| {
                    let keys = db.session_keys(&start, SESSIONS_AT_ONCE + 1)?;
                    let parked = read_sessions(db, &keys[..keys.len().min(SESSIONS_AT_ONCE as usize)])?;
                    let end = keys.get(parked.len()).cloned();
                    Ok((parked, end))
                })
                .await?;
            let hub = self.hub.borrow();
            for mut saved in parked.iter().filter_map(|parked| decode(parked, &self.memory)) {
                hub.parked.complete_backlog(&mut saved);
                lower(&mut firsts, &saved.session);
            }
            let resident = hub.sessions.starting_at(&from);
            resident
                .take_while(|it| end.as_deref().is_none_or(|end| *it.key < *end))
                .for_each(|it| lower(&mut firsts, it));
            next = end;
        }
        // A shared subscription may have taken messages back from a member meanwhile.
        let hub = self.hub.borrow();
        hub.sessions
            .starting_at(SHARED)
            .take_while(|it| it.key.starts_with(SHARED))
            .for_each(|it| lower(&mut firsts, it));
        Ok(firsts)
    }
}

/// A retained message for a new subscription comes from the index, and a PUBREL needs no record.
fn lower(firsts: &mut Offsets, Session { queue, .. }: &Session) {
    let unsent = queue.entries.iter().filter(|it| it.stage == Stage::Publish).map(|it| it.location);
    for location in unsent.chain(queue.backlog.firsts()) {
        firsts.entry(location.log).and_modify(|first| *first = location.offset.min(*first));
    }
}
