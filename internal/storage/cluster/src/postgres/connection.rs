//! One connection with its prepared statements, and the conversions of parameters and columns.

use std::{
    collections::{BTreeSet, HashMap},
    error::Error as StdError,
    future::poll_fn,
    sync::Arc,
};

use bytes::{BufMut, Bytes, BytesMut};
use futures_util::{
    FutureExt,
    future::{maybe_done, try_join_all},
};
use ottla_records::TopicId;
use ottla_storage::SHARDS;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use tokio_postgres::{
    AsyncMessage, Client, Error, Row, SimpleQueryMessage, Statement,
    error::SqlState,
    types::{FromSql, IsNull, ToSql, Type, to_sql_checked},
};

use super::{calls::Inbox, url::Address};
use crate::{
    meta::{Lost, ShardSet},
    options::Spawn,
    tasks::{inherit, spawn},
};

/// A statement with its parameters.
pub(super) struct Sql {
    pub(super) text: &'static str,
    pub(super) parameters: Vec<Box<dyn ToSql + Send + Sync>>,
}

/// Makes an [`Sql`] of a text and owned parameters.
macro_rules! sql {
    ($text:expr $(, $parameter:expr)* $(,)?) => {
        $crate::postgres::connection::Sql { text: $text, parameters: vec![$(Box::new($parameter)),*] }
    };
}
pub(super) use sql;

/// An expression that makes its transaction wait for the disk and the standby, whatever the settings of the session are.
macro_rules! durably {
    () => {
        "set_config('synchronous_commit', CASE WHEN current_setting('synchronous_commit') IN ('off', 'local') THEN 'on'
                                           ELSE current_setting('synchronous_commit') END, true)"
    };
}
pub(super) use durably;

/// Why the connections of an incarnation are closed. `None` while they are open.
pub(super) type Ending = watch::Sender<Option<Lost>>;

/// Closes all connections of an incarnation. The first reason stays, and is returned.
pub(super) fn end(ending: &Ending, lost: Lost) -> Lost {
    ending.send_if_modified(|reason| reason.is_none() && reason.replace(lost.clone()).is_none());
    ending.borrow().clone().unwrap_or(lost)
}

/// Closes connections when it is dropped, even if their server owes an answer.
#[derive(Default)]
pub(super) struct Closer(pub(super) Ending);

impl Drop for Closer {
    fn drop(&mut self) {
        end(&self.0, Lost("the connection is closed".into()));
    }
}

/// Sends a call at once, which fixes its place in the pipeline. Its statement must be prepared, or need no preparation.
pub(super) fn send<F: Future>(call: F) -> impl Future<Output = F::Output> {
    let mut call = Box::pin(maybe_done(call));
    let _ = call.as_mut().now_or_never();
    async move {
        call.as_mut().await;
        call.as_mut().take_output().expect("the call is done")
    }
}

/// A connection. Its calls are pipelined in the order in which they are first polled.
#[derive(Clone)]
pub(super) struct Connection {
    pub(super) client: Arc<Client>,
    prepared: Arc<Mutex<HashMap<&'static str, Statement>>>,
    /// The thread that does its I/O, unless that is the storage's.
    thread: Option<Spawn>,
}

impl Connection {
    /// Connects. The connection ends with the others of its incarnation, and puts notifications into `inbox`.
    pub(super) async fn open(address: &Address, ending: &Ending, inbox: &Arc<Inbox>) -> Result<Self, Error> {
        let (client, mut connection) = address.config.connect(address.tls.clone()).await?;
        let ending = ending.clone();
        let inbox = inbox.clone();
        spawn(async move {
            let messages = async {
                loop {
                    match poll_fn(|context| connection.poll_message(context)).await {
                        Some(Ok(AsyncMessage::Notification(it))) => inbox.add(&it),
                        // Postgres then reports success for a commit that only it has. The warning's text depends on the locale.
                        Some(Ok(AsyncMessage::Notice(it))) if it.file() == Some("syncrep.c") => {
                            return Lost("a commit's wait for the synchronous standby was cancelled".into());
                        }
                        Some(Ok(_)) => {}
                        Some(Err(error)) => return error.into(),
                        None => return Lost("the connection is closed".into()),
                    }
                }
            };
            let mut ended = ending.subscribe();
            tokio::select! {
                lost = messages => drop(end(&ending, lost)),
                _ = ended.wait_for(Option::is_some) => {}
            }
        });
        Ok(Self { client: client.into(), prepared: Arc::default(), thread: None })
    }

    /// Connects on another thread, if there is one.
    pub(super) async fn open_on(
        thread: Option<&Spawn>,
        address: &Address,
        ending: &Ending,
    ) -> Result<Self, Lost> {
        let address = address.clone();
        let ending = ending.clone();
        let opened = run_on(thread, async move { Self::open(&address, &ending, &Arc::default()).await });
        Ok(Self { thread: thread.cloned(), ..opened.await? })
    }

    /// Runs a statement on the connection's thread. Rows that a busy caller does not take would hold up later statements.
    pub(super) async fn run(&self, sql: Sql) -> Result<Vec<Row>, Lost> {
        let this = self.clone();
        run_on(self.thread.as_ref(), async move { this.query(&sql).await }).await
    }

    /// The first value of a statement. This leaves nothing in the session, so it is safe behind any pooler.
    pub(super) async fn value(&self, text: &str) -> Result<String, Error> {
        let value = |message| match message {
            SimpleQueryMessage::Row(row) => row.get(0).map(String::from),
            _ => None,
        };
        Ok(self.client.simple_query(text).await?.into_iter().find_map(value).unwrap_or_default())
    }

    /// Prepares the statements that are new, in one round trip.
    pub(super) async fn prepare_all(&self, mut texts: Vec<&'static str>) -> Result<(), Error> {
        texts.retain(|text| !self.prepared.lock().contains_key(text));
        try_join_all(BTreeSet::from_iter(texts).into_iter().map(|text| self.prepare(text))).await.map(drop)
    }

    async fn prepare(&self, text: &'static str) -> Result<Statement, Error> {
        if let Some(statement) = self.prepared.lock().get(text) {
            return Ok(statement.clone());
        }
        let statement = self.client.prepare(text).await?;
        self.prepared.lock().insert(text, statement.clone());
        Ok(statement)
    }

    pub(super) async fn query(&self, sql: &Sql) -> Result<Vec<Row>, Error> {
        let statement = self.prepare(sql.text).await?;
        let parameters = Vec::from_iter(sql.parameters.iter().map(|it| &**it as &(dyn ToSql + Sync)));
        self.client.query(&statement, &parameters).await
    }
}

/// Does work on another thread, if there is one. Dropping the future ends the work.
async fn run_on<T: Send + 'static>(
    thread: Option<&Spawn>,
    work: impl Future<Output = Result<T, Error>> + Send + 'static,
) -> Result<T, Lost> {
    let Some(spawn) = thread else { return Ok(work.await?) };
    let (mut sender, result) = oneshot::channel();
    spawn(Box::pin(inherit(async move {
        tokio::select! {
            biased;
            () = sender.closed() => {}
            result = work => drop(sender.send(result)),
        }
    })));
    Ok(result.await.map_err(|_| Lost("the connection is closed".into()))??)
}

impl From<Error> for Lost {
    fn from(error: Error) -> Self {
        match (error.as_db_error(), error.source()) {
            (Some(refusal), _) if refusal.code().code() == "OT001" => Self::fenced(),
            (Some(refusal), _) if *refusal.code() == SqlState::DISK_FULL => Self::disk_full(),
            (Some(refusal), _) if refusal.constraint() == Some("id_length") => {
                Self("in a cluster, an id or a name has at most 2048 bytes".into())
            }
            (Some(refusal), _) => Self(refusal.message().into()),
            (None, Some(cause)) => Self(format!("{error}: {cause}").into()),
            (None, None) => Self(error.to_string().into()),
        }
    }
}

impl ToSql for ShardSet {
    fn to_sql(&self, _: &Type, out: &mut BytesMut) -> Result<IsNull, Box<dyn StdError + Sync + Send>> {
        out.put_u32(SHARDS as u32);
        out.put_slice(&self.0);
        Ok(IsNull::No)
    }

    fn accepts(kind: &Type) -> bool {
        matches!(*kind, Type::VARBIT | Type::BIT)
    }

    to_sql_checked!();
}

impl FromSql<'_> for ShardSet {
    fn from_sql(_: &Type, raw: &[u8]) -> Result<Self, Box<dyn StdError + Sync + Send>> {
        Ok(Self(raw.get(4..).unwrap_or_default().try_into()?))
    }

    fn accepts(kind: &Type) -> bool {
        <Self as ToSql>::accepts(kind)
    }
}

/// A text as a `bytea` parameter.
pub(super) fn bytea(text: &str) -> Vec<u8> {
    text.as_bytes().to_vec()
}

/// One value of each item, as an array parameter.
pub(super) fn column<T, V>(items: &[T], mut value: impl FnMut(&T) -> V) -> Vec<V> {
    // The trait object lets all columns of the same type share one compiled loop.
    items.iter().map(&mut value as &mut dyn FnMut(&T) -> V).collect()
}

/// Reads `bytea` columns.
pub(super) trait Columns {
    fn text(&self, column: usize) -> String;
    fn texts(&self, column: usize) -> Vec<String>;
    fn bytes(&self, column: usize) -> Option<Bytes>;
    fn topic(&self, column: usize) -> TopicId;
}

impl Columns for Row {
    fn text(&self, column: usize) -> String {
        String::from_utf8_lossy(self.get(column)).into()
    }

    fn texts(&self, column: usize) -> Vec<String> {
        self.get::<_, Vec<&[u8]>>(column)
            .into_iter()
            .map(|text| String::from_utf8_lossy(text).into())
            .collect()
    }

    fn bytes(&self, column: usize) -> Option<Bytes> {
        self.get::<_, Option<&[u8]>>(column).map(Bytes::copy_from_slice)
    }

    fn topic(&self, column: usize) -> TopicId {
        TopicId(self.get::<_, &[u8]>(column).try_into().unwrap_or_default())
    }
}
