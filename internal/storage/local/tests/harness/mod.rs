//! A store in its own directory, used as a network thread uses it.

use std::{
    collections::HashSet,
    path::Path,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use ottla_conformance as conformance;
use ottla_records::{BatchBuilder, BatchHeader, Batches, LogId, NewRecord, TimestampMs};
use ottla_storage::{
    AppendError, Appended, Appender, Clock, DeliveryReceiver, Disk, Log, LogSettings, Produced, ReadRequest,
    SeededRandom, Stamp, SystemClock, Ticket,
};
use ottla_storage_local::{
    Environment, GoneHandler, KnownLogs, LocalAppender, LocalLog, LogStore, OpenError, Options, RealDisk,
};
use ottla_testing_internal::Recording;

pub struct Store {
    pub store: LogStore,
    pub appender: LocalAppender,
    deliveries: DeliveryReceiver,
    pub faults: Arc<Mutex<Vec<String>>>,
}

/// A batch whose first record has this value. The other records have none.
pub fn batch(value: &str, records: usize) -> Bytes {
    let mut builder = BatchBuilder::new();
    for i in 0..records {
        let value = (i == 0).then_some(value.as_bytes());
        builder
            .push(&NewRecord { timestamp: TimestampMs(1_000_000), key: None, value, headers: &[] })
            .unwrap();
    }
    builder.build().unwrap()
}

pub fn expected((offset, value, records): (i64, &str, usize)) -> (i64, String, usize) {
    (offset, value.to_owned(), records)
}

/// Whether a store has sealed any file.
pub fn has_sealed(record: &Recording) -> bool {
    record.iter().any(|(_, path)| path.extension().is_some_and(|it| it == "directory"))
}

/// Whether the store can read the cached pages of this file without the risk of waiting. Otherwise it leaves reads to its reader
/// threads, as with the portable calls, on a tmpfs, and on a container's overlay.
#[cfg(target_os = "linux")]
pub fn reads_without_waiting(path: &Path) -> bool {
    use std::{env, fs::File, io::IoSliceMut};

    use rustix::io::{Errno, ReadWriteFlags, preadv2};

    let read =
        preadv2(File::open(path).unwrap(), &mut [IoSliceMut::new(&mut [0])], 0, ReadWriteFlags::NOWAIT);
    matches!(read, Ok(_) | Err(Errno::AGAIN)) && env::var_os("OTTLA_PORTABLE_IO").is_none_or(|it| it != "1")
}

#[cfg(not(target_os = "linux"))]
pub fn reads_without_waiting(_: &Path) -> bool {
    false
}

/// Runs a test with simulated threads and time, so that it can call [`settle`].
pub fn simulated(test: impl AsyncFn() + Sync) {
    ottla_simulator::simulate(2, |_| {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(test());
    });
}

/// Lets the store's threads do all the work that they can. In a [`simulated`] test, work takes no time, so a busy machine
/// cannot cut it short.
pub async fn settle() {
    tokio::time::sleep(Duration::from_millis(300)).await;
}

/// Passes on the deliveries until the ticket has its response.
pub async fn finish(deliveries: &mut DeliveryReceiver, mut ticket: Ticket) -> Result<Appended, AppendError> {
    loop {
        tokio::select! {
            biased;
            answer = &mut ticket => return answer,
            delivery = deliveries.recv() => {
                for (sender, answer) in delivery.expect("the store lives").answers {
                    let _ = sender.send(answer);
                }
            }
        }
    }
}

impl Store {
    pub fn open(dir: &Path, live: &[u64]) -> Self {
        let known = KnownLogs {
            live: live.iter().map(|id| LogId(*id)).collect(),
            deleting: HashSet::new(),
            next: None,
        };
        Self::open_with(dir, &known).unwrap()
    }

    pub fn open_with(dir: &Path, known: &KnownLogs) -> Result<Self, OpenError> {
        let options = Options {
            arena_bytes: 16 << 20,
            wal_max: Some(64 << 20),
            retention_interval: Duration::from_millis(20),
            ..Options::default()
        };
        Self::on(Arc::new(RealDisk::probe(dir).unwrap()), dir, known, &options)
    }

    pub fn on(
        disk: Arc<dyn Disk>,
        root: &Path,
        known: &KnownLogs,
        options: &Options,
    ) -> Result<Self, OpenError> {
        Self::beside(disk, Arc::new(SystemClock::new()), root, known, options, Box::new(|_| {}))
    }

    /// Opens a store with this clock. Calls `gone` with each deleted log once nothing on the disk refers to
    /// it.
    pub fn beside(
        disk: Arc<dyn Disk>,
        clock: Arc<dyn Clock>,
        root: &Path,
        known: &KnownLogs,
        options: &Options,
        gone: GoneHandler,
    ) -> Result<Self, OpenError> {
        let faults = Arc::new(Mutex::new(Vec::new()));
        let heard = faults.clone();
        let environment = Environment {
            disk,
            clock,
            random: Arc::new(SeededRandom::new(1)),
            faults: Arc::new(move |fault: &str| heard.lock().unwrap().push(fault.to_owned())),
        };
        let store = LogStore::open(environment, root, known, options, gone)?;
        let (appender, deliveries) = store.appender();
        Ok(Self { store, appender, deliveries, faults })
    }

    pub fn log(&self, id: u64) -> Arc<LocalLog> {
        self.store.open_log(LogId(id), LogSettings::default())
    }

    /// Appends a batch without waiting for the response.
    pub fn start(&self, log: &Arc<LocalLog>, bytes: Bytes) -> Ticket {
        let header = BatchHeader::parse(&bytes).unwrap();
        self.appender.append(log.clone(), Produced { bytes, header, stamp: Stamp::Keep, order_view: None })
    }

    /// Waits for the response.
    pub async fn finish(&mut self, ticket: Ticket) -> Result<Appended, AppendError> {
        finish(&mut self.deliveries, ticket).await
    }

    pub async fn append(&mut self, log: &Arc<LocalLog>, bytes: Bytes) -> Result<Appended, AppendError> {
        self.appender.ready(bytes.len()).await;
        let ticket = self.start(log, bytes);
        self.finish(ticket).await
    }

    /// Reads every batch of the log: offset, value of the first record, number of records.
    pub async fn read_all(&self, log: &Arc<LocalLog>) -> Vec<(i64, String, usize)> {
        self.try_read_all(log).await.unwrap()
    }

    pub async fn try_read_all(&self, log: &Arc<LocalLog>) -> Result<Vec<(i64, String, usize)>, String> {
        let mut found = Vec::new();
        let mut offset = log.bounds().log_start;
        while offset < log.bounds().high_watermark {
            let request = ReadRequest::new(offset, 1 << 20);
            let read = match log.read_now(request).map_err(|e| e.to_string())? {
                Some(read) => read,
                None => log.clone().read(request).await.map_err(|e| e.to_string())?,
            };
            let before = offset;
            for batch in Batches::new(conformance::bytes(&read)) {
                let Ok(batch) = batch else { break };
                batch.check_crc().map_err(|e| format!("at {offset}: {e}"))?;
                let header = *batch.header();
                if header.next_offset() <= offset {
                    continue;
                }
                let first = batch.records().unwrap().next().unwrap().unwrap();
                let value = String::from_utf8(first.value.unwrap().to_vec()).unwrap();
                found.push((header.base_offset.0, value, header.record_count as usize));
                offset = header.next_offset();
            }
            if offset <= before {
                return Err(format!("the read at {before} returned no batch"));
            }
        }
        Ok(found)
    }

    pub async fn delete(&self, log: &Arc<LocalLog>) {
        self.store.delete_log(log).await.unwrap();
    }

    pub fn close(self) {
        self.try_close().unwrap();
    }

    pub fn try_close(self) -> Result<(), String> {
        self.store.close();
        self.faults.lock().unwrap().first().cloned().map_or(Ok(()), Err)
    }
}
