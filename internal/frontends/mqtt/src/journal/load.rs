//! Reads the journal at a start: once to check it, and once to fill the index.

use std::{collections::BTreeMap, error::Error, ops::Range, sync::Arc};

use ottla_budget::INLINE_BYTES;
use ottla_engine::{
    records::{PageRequest, RecordReader},
    topics::read::Isolation,
};
use ottla_mqtt_protocol::names;
use ottla_records::{LogId, Offset, TimestampMs};
use ottla_storage::{Log, ReadError, TimeJudge};

use crate::{
    downtime::{certain_absence, is_clock_doubted},
    format::{self, CHECKPOINT, Followed, IMPORTED, RETAINED, ROUTES, SESSION},
    hub::{SavedSession, Stage, deadline},
    index::{Database, ParkedSession, Row},
    memory::Memory,
    record::{Location, LogIds, Message},
    route_history::RouteHistory,
    server::{Server, StartError},
    session_format,
};

/// How many bytes of the journal are decoded at a time.
const PAGE_BYTES: usize = 8 << 20;
/// A session that is due at this time must be in the hub before the replay.
pub(super) const BEFORE_REPLAY: TimestampMs = TimestampMs(i64::MIN);

/// The ends of the routed logs, before any client has written. A repair can have moved one before the saved places.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogEnds(pub(crate) Arc<BTreeMap<LogId, Offset>>);

/// Turns the records of the journal into rows of the index.
struct Loader {
    ends: LogEnds,
    /// The time of the start, by the hub's clock.
    now: TimestampMs,
    time: Arc<TimeJudge>,
    checkpoint: Vec<Followed>,
    /// The retained messages whose records a repair has removed, with their new values.
    moved: BTreeMap<String, Option<Vec<u8>>>,
}

/// A record of the journal, as the check sees it.
enum Checked {
    /// It has this key.
    Unknown(String),
    Ids(LogIds),
    Routes(RouteHistory),
    Other,
}

/// Checks that this version can read all records of the journal. Returns the ids that its locations use, and its routes.
pub(crate) async fn check(
    reader: &RecordReader,
    journal: &Arc<dyn Log>,
) -> Result<(LogIds, Option<RouteHistory>), StartError> {
    let mut offsets = all_offsets(journal);
    let mut ids = LogIds::default();
    let mut routes = None;
    let reader = reader.for_own_state();
    while !offsets.is_empty() {
        let page = reader.read(journal, request(&offsets), |record| {
            let key = str::from_utf8(record.key?).ok()?;
            Some(match record.value {
                Some(value) if !is_valid(key, value) => Checked::Unknown(key.to_owned()),
                Some(value) if key == IMPORTED => {
                    Checked::Ids(LogIds(Arc::new(format::decode_imported(value)?)))
                }
                Some(value) if key == ROUTES => Checked::Routes(format::decode_routes(value)?),
                _ => Checked::Other,
            })
        });
        let page = page.await?;
        if let Some(unreadable) = page.unreadable {
            return Err(ReadError::Failed(unreadable.to_string().into()).into());
        } else if page.rejected > 0 {
            return Err(StartError::Unreadable(format!("after offset {}", offsets.start)));
        }
        for item in page.items {
            match item {
                Checked::Unknown(key) => return Err(StartError::Unreadable(format!("with the key {key:?}"))),
                Checked::Ids(imported) => ids = imported,
                Checked::Routes(saved) => routes = Some(saved),
                Checked::Other => {}
            }
        }
        offsets.start = page.next;
    }
    Ok((ids, routes))
}

impl Server {
    /// Builds the index from the journal. Returns the checkpoint.
    pub(super) async fn load(&self, ends: &LogEnds) -> Result<Vec<Followed>, Box<dyn Error>> {
        let broker = self.broker();
        let journal = &self.journal.partitions[0];
        let mut index = self.index.lock().await;
        index.create(broker).await?;
        // No client needs memory yet.
        let cache_bytes = self.memory.plan().index_cache;
        index.run(move |db| db.set_cache_bytes(8 * cache_bytes)).await?;
        let (now, time) = (self.hub.borrow().now(), broker.time().clone());
        self.hub.borrow_mut().doubts_downtime = is_clock_doubted(&time);
        let mut loader =
            Loader { ends: ends.clone(), now, time, checkpoint: Vec::new(), moved: BTreeMap::new() };
        let reader = broker.reader().for_own_state();
        let mut offsets = all_offsets(journal);
        while !offsets.is_empty() {
            let page = reader.read(journal, request(&offsets), |record| {
                let key = str::from_utf8(record.key?).ok()?;
                Some((key.to_owned(), format::to_index(key, record)))
            });
            let page = page.await?;
            page.unreadable.map_or(Ok(()), Err)?;
            offsets.start = page.next;
            let load = move |db: &mut Database| {
                page.items.into_iter().try_for_each(|row| loader.load(db, row)).map(|()| loader)
            };
            loader = index.run(load).await?;
        }
        let finish = move |db: &mut Database| {
            db.finish_loading()?;
            db.set_cache_bytes(cache_bytes)?;
            db.put_all(&loader.moved).map(|()| loader.checkpoint)
        };
        Ok(index.run(finish).await?)
    }
}

impl Loader {
    fn load(&mut self, db: &mut Database, (key, value): Row) -> rusqlite::Result<()> {
        if let Some(key) = key.strip_prefix(SESSION) {
            match value.and_then(|value| self.parked(key, value)) {
                Some(session) => db.park(&[session]),
                None => db.put_part(key, None, None),
            }
        } else if let Some((session, part)) = format::split_subscriptions_key(&key) {
            db.put_part(session, Some(part), value.as_deref())
        } else if key == IMPORTED || key == ROUTES {
            Ok(())
        } else if key == CHECKPOINT {
            self.checkpoint = value.and_then(|value| format::decode_checkpoint(&value)).unwrap_or_default();
            Ok(())
        } else {
            self.moved.remove(&key);
            if let Some(value) = value.as_deref().filter(|_| key.starts_with(RETAINED))
                && format::retained_head(value)
                    .is_some_and(|(mut head, _)| self.ends.clamp(&mut head.location))
                && let Some(message) = format::decode_indexed("", value)
            {
                let moved = Message { location: Location::NONE, ..message };
                self.moved.insert(key.clone(), Some(format::encode_indexed(&moved)));
            }
            db.put_all([(&key, &value)])
        }
    }

    fn parked(&self, key: &str, value: Vec<u8>) -> Option<ParkedSession> {
        let mut session = session_format::decode_session(key, &value, &Memory::new(0))?.session;
        // The replay can change a group, and the receipts of a client.
        let is_needed = session.left_at.is_none() || session.receipts.has_pending();
        // A client that was connected has left with the crash, whose time is unknown.
        let absence = session.left_at.map_or(0, |left_at| certain_absence(&self.time, left_at));
        let left_at = *session.left_at.insert(TimestampMs(self.now.0 - absence));
        let due = deadline(&session).filter(|_| !is_needed).unwrap_or(BEFORE_REPLAY);
        Some(ParkedSession { left_at, due, ..ParkedSession::new(key, value) })
    }
}

impl LogEnds {
    /// Moves a location back to the end of its log. Returns whether its record is lost. New records will get its offset.
    pub(super) fn clamp(&self, location: &mut Location) -> bool {
        let end = self.0.get(&location.log).copied().unwrap_or(Offset(i64::MAX));
        location.offset = location.offset.min(end);
        location.offset == end
    }

    /// Clamps all places of a session, and drops the entries whose records are lost. Returns whether any has changed.
    pub(super) fn clamp_session(
        &self,
        SavedSession { session, subscriptions, scans, seen }: &mut SavedSession,
    ) -> bool {
        let queue = &mut session.queue;
        let mut has_changed = false;
        let histories = subscriptions.iter_mut().flat_map(|subscription| &mut subscription.history);
        let histories = histories.flat_map(|it| {
            [Some(&mut it.since), it.earlier.as_mut().map(|(_, until)| until), it.resumed.as_mut()]
        });
        let all = histories.flatten().chain(scans.as_mut().map(|scans| &mut scans.began)).chain([seen]);
        for location in all.flat_map(|positions| positions.locations_mut()) {
            let before = *location;
            has_changed |= self.clamp(location) && *location != before;
        }
        queue.entries.retain_mut(|entry| {
            let is_lost = entry.stage != Stage::Release && self.clamp(&mut entry.location);
            has_changed |= is_lost;
            !is_lost || entry.give_up()
        });
        has_changed
    }
}

fn all_offsets(journal: &Arc<dyn Log>) -> Range<Offset> {
    journal.bounds().log_start..journal.bounds().high_watermark
}

fn request(offsets: &Range<Offset>) -> PageRequest {
    PageRequest {
        offsets: offsets.clone(),
        isolation: Isolation::Uncommitted,
        read_bytes: INLINE_BYTES,
        bytes_max: PAGE_BYTES,
        items_max: usize::MAX,
    }
}

/// Whether this version knows the key, and can decode the value.
pub(crate) fn is_valid(key: &str, value: &[u8]) -> bool {
    if let Some(topic) = key.strip_prefix(RETAINED) {
        format::retained_head(value).is_some() && names::is_text(topic) && names::is_name(topic)
    } else if let Some(key) = key.strip_prefix(SESSION) {
        session_format::decode_session(key, value, &Memory::new(0)).is_some()
    } else if format::split_subscriptions_key(key).is_some() {
        session_format::decode_subscriptions(value).is_some()
    } else if format::hash_of_key(key).is_some() {
        format::decode_matches(value).is_some()
    } else if key == ROUTES {
        format::decode_routes(value).is_some()
    } else if key == IMPORTED {
        format::decode_imported(value).is_some()
    } else {
        key == CHECKPOINT && format::decode_checkpoint(value).is_some()
    }
}

#[cfg(test)]
mod tests {
    use ottla_storage::{ManualClock, conditions::Conditions};

    use ottla_mqtt_protocol::QoS;

    use super::*;
    use crate::hub::{Entry, Session};

    #[test]
    fn places_beyond_a_repaired_log_do_not_hide_or_name_its_new_records() {
        let at = |offset| Location { log: LogId(1), offset: Offset(offset) };
        let ends = LogEnds(Arc::new([(LogId(1), Offset(5))].into()));
        let mut session = Session::new("u\0c".into(), 1, &Memory::new(0));
        for (offset, id) in [(4, 1), (5, 2), (6, 0)] {
            session.queue.push(Entry { id, ..Entry::new(at(offset), None, QoS::ExactlyOnce, false) });
        }
        let seen = [at(9)].into_iter().collect();
        let mut saved = SavedSession { session, subscriptions: Vec::new(), scans: None, seen };
        assert!(ends.clamp_session(&mut saved) && !ends.clamp_session(&mut saved));
        let entries = Vec::from_iter(saved.session.queue.entries.iter().map(|it| (it.id, it.stage)));
        assert_eq!(
            (entries, saved.seen.locations()),
            (vec![(1, Stage::Publish), (2, Stage::Release)], &[at(5)][..])
        );

        let dir = tempfile::tempdir().unwrap();
        let now = TimestampMs(0);
        let mut db = Database::create(&dir.path().join("index")).unwrap();
        let clock = Arc::new(ManualClock::at(now.0));
        let time = TimeJudge::new(clock.clone(), Conditions::new(clock));
        let mut loader = Loader { ends, now, time, checkpoint: Vec::new(), moved: BTreeMap::new() };
        let value =
            |location| Some(format::encode_indexed(&Message::retained(location, "", QoS::AtMostOnce, b"on")));
        for (key, offset) in [("retained:lost", 7), ("retained:kept", 8), ("retained:kept", 4)] {
            loader.load(&mut db, (key.into(), value(at(offset)))).unwrap();
        }
        assert_eq!(loader.moved, [("retained:lost".into(), value(Location::NONE))].into());
    }
}
