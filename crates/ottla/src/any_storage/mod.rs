//! The storage of `ottla serve`: a data directory or a cluster.
//!
//! The engine and the handlers are generic over their storage. With one type for both, the binary has them only once.

/// Evaluates an expression for whichever variant a value has.
macro_rules! either {
    ($value:expr, $inner:ident => $expression:expr) => {
        match $value {
            Self::Local($inner) => $expression,
            Self::Cluster($inner) => $expression,
        }
    };
}

/// The same for an expression that is a future.
macro_rules! either_future {
    ($value:expr, $inner:ident => $expression:expr) => {
        match $value {
            Self::Local($inner) => futures_util::future::Either::Left($expression),
            Self::Cluster($inner) => futures_util::future::Either::Right(Box::pin($expression)),
        }
    };
}

mod log;
mod stores;

use std::{io, sync::Arc, time::Duration};

use futures_util::future::Either;
use ottla_records::{LeaderEpoch, LogId, Offset};
use ottla_storage::{
    AppendError, Appender, CleanerPace, Cluster, DataDir, DeliveryReceiver, LogSettings, Produced,
    ProducerEntry, Storage, StorageError, StorageMetrics, Ticket,
};
use ottla_storage_cluster::{ClusterAppender, ClusterStorage, Postgres};
use ottla_storage_local::{LocalAppender, LocalStorage};

use self::log::AnyLog;

/// Evaluates an expression for a storage or an appender together with one of its own logs.
macro_rules! with_log {
    ($value:expr, $any:expr, $inner:ident, $log:ident => $expression:expr) => {
        with_log!($value, $any, $inner, $log => $expression, $expression)
    };
    ($value:expr, $any:expr, $inner:ident, $log:ident => $local:expr, $cluster:expr) => {
        match ($value, &**$any) {
            (Self::Local($inner), AnyLog::Local($log)) => $local,
            (Self::Cluster($inner), AnyLog::Cluster($log)) => $cluster,
            _ => unreachable!("a process has one storage, which has opened all logs"),
        }
    };
}

/// One of the two storages.
#[derive(Debug)]
pub enum AnyStorage {
    /// A data directory.
    Local(Box<LocalStorage>),
    /// A database and a bucket.
    Cluster(ClusterStorage<Postgres>),
}

impl Storage for AnyStorage {
    type Log = AnyLog;
    type Appender = AnyAppender;
    type Topics = Self;
    type Groups = Self;
    type Settings = Self;
    type Security = Self;

    fn topics(&self) -> &Self {
        self
    }

    fn groups(&self) -> &Self {
        self
    }

    fn settings(&self) -> &Self {
        self
    }

    fn security(&self) -> &Self {
        self
    }

    fn leader_epoch(&self) -> LeaderEpoch {
        either!(self, it => it.leader_epoch())
    }

    fn cluster(&self) -> Option<&dyn Cluster> {
        either!(self, it => it.cluster())
    }

    fn data_dir(&self) -> io::Result<DataDir> {
        either!(self, it => it.data_dir())
    }

    fn metrics(&self) -> StorageMetrics {
        either!(self, it => it.metrics())
    }

    fn appender(&self) -> (AnyAppender, DeliveryReceiver) {
        match self {
            Self::Local(it) => {
                let (appender, deliveries) = it.appender();
                (AnyAppender::Local(appender), deliveries)
            }
            Self::Cluster(it) => {
                let (appender, deliveries) = it.appender();
                (AnyAppender::Cluster(appender), deliveries)
            }
        }
    }

    fn append_marker(&self, log: &Arc<AnyLog>, marker: Produced) -> Ticket {
        with_log!(self, log, it, log => it.append_marker(log, marker))
    }

    fn open_log(&self, id: LogId, settings: LogSettings) -> Arc<AnyLog> {
        Arc::new(match self {
            Self::Local(it) => AnyLog::Local(it.open_log(id, settings)),
            Self::Cluster(it) => AnyLog::Cluster(it.open_log(id, settings)),
        })
    }

    fn delete_log(
        &self,
        log: &Arc<AnyLog>,
    ) -> impl Future<Output = Result<(), StorageError>> + Send + 'static {
        with_log!(self, log, it, log => Either::Left(it.delete_log(log)), Either::Right(it.delete_log(log)))
    }

    fn producers(&self, log: &Arc<AnyLog>) -> impl Future<Output = Vec<ProducerEntry>> + Send + 'static {
        with_log!(self, log, it, log => Either::Left(it.producers(log)), Either::Right(it.producers(log)))
    }

    fn set_producer_expiration(&self, age: Duration) {
        either!(self, it => it.set_producer_expiration(age));
    }

    fn set_cleaner_pace(&self, pace: CleanerPace) {
        either!(self, it => it.set_cleaner_pace(pace));
    }

    fn delete_records(
        &self,
        log: &Arc<AnyLog>,
        offset: Offset,
    ) -> impl Future<Output = Result<Offset, AppendError>> + Send + 'static {
        with_log!(self, log, it, log => Either::Left(it.delete_records(log, offset)), Either::Right(it.delete_records(log, offset)))
    }

    async fn close(&self) -> Result<(), StorageError> {
        either!(self, it => it.close().await)
    }
}

/// The appender of one of the two storages.
pub enum AnyAppender {
    /// Of a data directory.
    Local(LocalAppender),
    /// Of a cluster.
    Cluster(ClusterAppender),
}

impl Appender for AnyAppender {
    type Log = AnyLog;

    fn number(&self) -> usize {
        either!(self, it => it.number())
    }

    async fn ready(&self, bytes: usize) {
        either!(self, it => it.ready(bytes).await);
    }

    fn append(&self, log: &Arc<AnyLog>, batch: Produced) -> Ticket {
        with_log!(self, log, it, log => it.append(log, batch))
    }
}
