//! Carries parcels between incarnations. Each parcel is one notification, which contains it or names its row. Postgres
//! delivers notifications in the order of their commits.
//!
//! Any role may listen and notify on any channel. So a channel has a random name, and a notification counts only if it
//! comes from the backend that the table `peer` lists for its sender.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::atomic::{AtomicBool, AtomicI64, Ordering},
    time::Duration,
};

use base64::{Engine, prelude::BASE64_STANDARD};
use ottla_storage::PEER_BYTES_MAX;
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};
use tokio_postgres::Notification;

use super::{
    connection::{Connection, column, sql},
    notice::Notice,
    schema::Schema,
    session::Session,
};
use crate::{
    meta::{Lost, Parcel},
    objects::IncarnationId,
};

/// The largest parcel in a notification, whose text must be shorter than 8,000 bytes.
const ENCLOSED_MAX: usize = 5900;
/// The memory for notifications that wait. Further ones are lost.
const INBOX_BYTES: usize = 8 << 20;
/// How often lost rows are deleted. The statement also shows that an idle connection still works.
const TIDY_INTERVAL: Duration = Duration::from_secs(10);
/// Above this share of the server's queue, notifications only name rows. A full queue would fail every NOTIFY.
const QUEUE_USAGE_MAX: f64 = 0.005;

/// The notifications that an incarnation has received.
#[derive(Default)]
pub(super) struct Inbox {
    /// Signals that the roster has changed.
    pub(super) hints: Notify,
    arrivals: Notify,
    /// The waiting notices, and their memory.
    notices: Mutex<(VecDeque<Notice>, usize)>,
}

/// The connection for calls. It is the only one that listens, because each NOTIFY wakes all listeners of the database.
pub(super) struct Calls {
    connection: Connection,
    pub(super) backend: i32,
    pub(super) channel: String,
    next_number: AtomicI64,
    pub(super) is_queue_long: AtomicBool,
    tidy_at: Mutex<Instant>,
    /// The node id for each sender and its backend.
    senders: Mutex<BTreeMap<(i64, i32), i32>>,
}

impl Inbox {
    /// Never waits, because the answers to statements come behind the notifications.
    pub(super) fn add(&self, notification: &Notification) {
        if notification.payload().is_empty() {
            self.hints.notify_one();
        } else if let Some(notice) = Notice::parse(notification.process_id(), notification.payload()) {
            let (notices, memory) = &mut *self.notices.lock();
            if *memory < INBOX_BYTES {
                *memory += notice.memory();
                notices.push_back(notice);
                self.arrivals.notify_one();
            }
        }
    }

    /// Takes as many notices as one statement may fetch.
    fn take(&self) -> Vec<Notice> {
        let (notices, memory) = &mut *self.notices.lock();
        let mut taken = Vec::new();
        let mut space = PEER_BYTES_MAX / 4;
        while space > 0
            && let Some(notice) = notices.pop_front()
        {
            *memory -= notice.memory();
            space = space.saturating_sub(notice.len);
            taken.push(notice);
        }
        taken
    }
}

impl Calls {
    pub(super) async fn listen(connection: Connection, schema: &Schema) -> Result<Self, Lost> {
        let own = "SELECT pg_backend_pid(), 'ottla_' || replace(gen_random_uuid()::text, '-', '')";
        let own = connection.client.query_typed_one(own, &[]).await?;
        let backend: i32 = own.get(0);
        let channel: String = own.get(1);
        // Commits that notify take turns, so these must not wait for a disk or a standby. The table `parcel` looks empty to
        // the planner, but may have many dead rows.
        let setup = format!(
            "SET synchronous_commit = off; SET enable_seqscan = off; SET plan_cache_mode = force_generic_plan;
             LISTEN \"{schema}\"; LISTEN {channel}"
        );
        connection.client.batch_execute(&setup).await?;
        Ok(Self {
            connection,
            backend,
            channel,
            next_number: AtomicI64::new(0),
            is_queue_long: AtomicBool::new(false),
            tidy_at: Instant::now().into(),
            senders: Mutex::default(),
        })
    }

    pub(super) async fn send(
        &self,
        session: &Session,
        parcels: BTreeMap<IncarnationId, Vec<u8>>,
    ) -> Result<(), Lost> {
        let me = session.incarnation.0;
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let mut receivers = Vec::new();
        let mut texts = Vec::new();
        let mut bodies = Vec::new();
        for (receiver, bytes) in parcels {
            let mut text = format!("{me} {number} {}", bytes.len());
            let needs_row = bytes.len() > ENCLOSED_MAX || self.is_queue_long.load(Ordering::Relaxed);
            if !needs_row {
                text.push(' ');
                BASE64_STANDARD.encode_string(&bytes, &mut text);
            }
            receivers.push(receiver.0);
            texts.push(text);
            bodies.push(needs_row.then_some(bytes));
        }
        let send = sql!(
            "WITH sent AS (
                 SELECT life, channel, notice, place::int FROM unnest($3::bigint[], $4::text[]) WITH ORDINALITY new(life, notice, place)
                 JOIN broker USING (life) JOIN peer USING (node, life) WHERE EXISTS (SELECT FROM broker WHERE life = $1)),
             stored AS (INSERT INTO parcel SELECT life, $1, $2, ($5::bytea[])[place] FROM sent WHERE $5[place] IS NOT NULL)
             SELECT count(pg_notify(channel, notice)::text) FROM sent",
            me,
            number,
            receivers,
            texts,
            bodies,
        );
        session.call(&self.connection, send).await.map(drop)
    }

    pub(super) async fn receive(&self, session: &Session) -> Result<Vec<Parcel>, Lost> {
        loop {
            let tidy_at = *self.tidy_at.lock();
            if tidy_at <= Instant::now() {
                self.tidy(session).await?;
                continue;
            }
            let notices = session.inbox.take();
            if !notices.is_empty() {
                return self.collect(session, notices).await;
            }
            let _ = timeout_at(tidy_at, session.inbox.arrivals.notified()).await;
        }
    }

    /// The parcels of those notices that brokers have sent.
    async fn collect(&self, session: &Session, notices: Vec<Notice>) -> Result<Vec<Parcel>, Lost> {
        let node = |notice: &Notice| self.senders.lock().get(&(notice.sender, notice.backend)).copied();
        if notices.iter().any(|notice| node(notice).is_none()) {
            let rows = session.call(&self.connection, sql!("SELECT life, backend, node FROM peer")).await?;
            *self.senders.lock() = rows.iter().map(|row| ((row.get(0), row.get(1)), row.get(2))).collect();
        }
        let in_rows = Vec::from_iter(notices.iter().filter(|it| it.enclosed.is_none() && node(it).is_some()));
        let mut bodies = BTreeMap::<(i64, i64), Vec<u8>>::new();
        if !in_rows.is_empty() {
            let take = sql!(
                "DELETE FROM parcel USING unnest($2::bigint[], $3::bigint[]) named(sender, number)
                 WHERE (receiver, parcel.sender, parcel.number) = ($1, named.sender, named.number)
                 RETURNING parcel.sender, parcel.number, body",
                session.incarnation.0,
                column(&in_rows, |it| it.sender),
                column(&in_rows, |it| it.number),
            );
            for row in session.call(&self.connection, take).await? {
                bodies.insert((row.get(0), row.get(1)), row.get(2));
            }
        }
        let parcel = |notice: Notice| {
            let node = node(&notice)?;
            let bytes = notice.enclosed.or_else(|| bodies.remove(&(notice.sender, notice.number)))?;
            Some(Parcel { sender: IncarnationId(notice.sender), node, bytes })
        };
        Ok(notices.into_iter().filter_map(parcel).collect())
    }

    /// Deletes the rows that nobody will fetch, and looks at the server's queue of notifications.
    async fn tidy(&self, session: &Session) -> Result<(), Lost> {
        let tidy = sql!(
            "WITH gone AS (DELETE FROM parcel WHERE ctid = ANY(ARRAY(
                 SELECT ctid FROM parcel WHERE sent_at < now() - interval '5 minutes' OR receiver NOT IN (SELECT life FROM broker)
                 FOR UPDATE SKIP LOCKED)))
             SELECT pg_notification_queue_usage() > $1",
            QUEUE_USAGE_MAX,
        );
        let is_long = session.call(&self.connection, tidy).await?.first().is_some_and(|row| row.get(0));
        self.is_queue_long.store(is_long, Ordering::Relaxed);
        *self.tidy_at.lock() = Instant::now() + TIDY_INTERVAL;
        Ok(())
    }
}
