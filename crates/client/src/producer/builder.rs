//! [`ProducerBuilder`]: the settings of a producer.

use std::{sync::Arc, time::Duration};

use ottla_records::{self as records, Compressor, Level};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{
    Producer, TransactionalProducer,
    accumulator::{Accumulator, Settings},
    delivery::OnFailure,
    driver::Driver,
    partition::Limits,
    partitioner::Partitioning,
    record::Record,
    shared_producer::SharedProducer,
    transaction::session::Session,
};
use crate::{
    config::{Acks, Compression, ProducerConfig},
    error::{Error, ErrorKind},
    jitter::Jitter,
    kafka::Kafka,
    logging::OncePerMinute,
};

/// Settings of a [`Producer`]. They start with the client's properties, or with their defaults.
#[must_use = "it does nothing until it is built"]
pub struct ProducerBuilder {
    kafka: Kafka,
    config: ProducerConfig,
    /// Applied in `build`, when the codec is known.
    compression_level: Option<i32>,
    extends_delivery_timeout: bool,
    on_failure: Option<OnFailure>,
}

impl ProducerBuilder {
    pub(crate) fn new(kafka: Kafka, config: ProducerConfig) -> Self {
        Self { kafka, config, compression_level: None, extends_delivery_timeout: false, on_failure: None }
    }

    /// How long a batch waits for more records (`linger.ms`). A full batch does not wait. Default: 5 ms.
    pub fn linger(mut self, linger: Duration) -> Self {
        self.config.linger = linger;
        self
    }

    /// The size, before compression, at which a batch is full (`batch.size`). A larger record gets its own
    /// batch. Default: 64 KiB.
    pub fn batch_size(mut self, bytes: usize) -> Self {
        self.config.batch_size = bytes;
        self
    }

    /// The maximum size of one record before compression, and of all batches in one request
    /// (`max.request.size`). Brokers limit the size of a batch separately (`max.message.bytes`). Default: 1
    /// MiB.
    pub fn max_request_size(mut self, bytes: usize) -> Self {
        self.config.max_request_size = bytes;
        self
    }

    /// How batches are compressed (`compression.type`). Each codec is a feature of this crate. Default: no
    /// compression.
    pub fn compression(mut self, compression: Compression) -> Self {
        self.config.compression = compression;
        self
    }

    /// The level of the chosen [`compression`](Self::compression). Levels are 1 to 9 for gzip, 1 to
    /// 17 for lz4, and -131072 to 22 for zstd (KIP-390). Default: the codec's own.
    pub fn compression_level(mut self, level: i32) -> Self {
        self.compression_level = Some(level);
        self
    }

    /// Which acknowledgement a record waits for (`acks`). Values other than `All` require
    /// [`idempotence`](Self::idempotence) to be off. Default: all in-sync replicas.
    pub fn acks(mut self, acks: Acks) -> Self {
        self.config.acks = acks;
        self
    }

    /// Whether brokers detect records that are sent twice, so that each is written once and in order
    /// (`enable.idempotence`, KIP-98). Without it, a retry may write a duplicate, and only one batch per
    /// partition is in flight at a time. Default: yes.
    pub fn idempotence(mut self, idempotence: bool) -> Self {
        self.config.idempotence = idempotence;
        self
    }

    /// The time limit for delivering a record, from `send` on (`delivery.timeout.ms`). Default: 2 minutes.
    pub fn delivery_timeout(mut self, timeout: Duration) -> Self {
        self.config.delivery_timeout = timeout;
        self
    }

    /// Whether [`delivery_timeout`](Self::delivery_timeout) starts again whenever the record's broker acknowledges other
    /// records. Then records expire in an outage, but not in a backlog behind a slow link. Default: no.
    pub fn extend_delivery_timeout(mut self, extends: bool) -> Self {
        self.extends_delivery_timeout = extends;
        self
    }

    /// How long a record may wait for space in the memory budget, and for the metadata of its topic and
    /// partition (`max.block.ms`). Default: 1 minute.
    pub fn max_wait(mut self, wait: Duration) -> Self {
        self.config.max_wait = wait;
        self
    }

    /// How long a dropped producer keeps sending the records that it has accepted. Default: 5 s.
    pub fn drop_grace(mut self, grace: Duration) -> Self {
        self.config.drop_grace = grace;
        self
    }

    /// Chooses the partition of records that do not name one (`partitioner.class`, `partitioner`). Default:
    /// the partitioner of the Java client.
    pub fn partitioner(mut self, partitioning: Partitioning) -> Self {
        self.config.partitioner = partitioning;
        self
    }

    /// The name of a [transactional](Self::build_transactional) producer (`transactional.id`). Each instance of a
    /// program needs its own, and should keep it across restarts. Default: none.
    pub fn transactional_id(mut self, id: impl Into<String>) -> Self {
        self.config.transactional_id = Some(id.into());
        self
    }

    /// After this time, the coordinator aborts a transaction and fences its producer (`transaction.timeout.ms`).
    /// Default: 1 minute.
    pub fn transaction_timeout(mut self, timeout: Duration) -> Self {
        self.config.transaction_timeout = timeout;
        self
    }

    /// A callback for records that fail while no code awaits their [`Delivery`](super::Delivery). It runs on
    /// the client's thread, or on the thread that drops the delivery of a record that has already failed. It
    /// must not block. Without it, such failures are counted, and at most one line a minute is logged.
    pub fn on_failure(mut self, on_failure: impl Fn(Record, Error) + Send + Sync + 'static) -> Self {
        self.on_failure = Some(Arc::new(on_failure));
        self
    }

    /// Builds the producer. This does not wait: the client connects to brokers when there is a record to
    /// send.
    ///
    /// # Errors
    /// - `Config`: settings are out of range or contradict each other, or the feature of the chosen codec is
    ///   off. The error names all faults. A transactional id is a fault here.
    /// - `Closed`: the runtime that the client should run on has ended.
    /// - `Retriable`: the system refused to start a thread.
    pub fn build(self) -> Result<Producer, Error> {
        if self.config.transactional_id.is_some() {
            let what = "a producer with a transactional_id (transactional.id) needs build_transactional";
            return Err(Error::new(ErrorKind::Config, what));
        }
        self.prepare()?.start(None)
    }

    /// Builds a producer for [transactions](crate::guide::transactions). This fences all earlier producers with the
    /// same [`transactional_id`](Self::transactional_id), and waits until their last transaction has ended.
    ///
    /// # Errors
    /// Those of [`build`](Self::build), and:
    ///
    /// - `Config`: there is no transactional id, or the broker refuses the timeout.
    /// - `Auth`: the permission Write on the transactional id is missing.
    /// - `UnsupportedVersion`: the broker is older than Kafka 2.5.
    /// - `Timeout`: the coordinator did not respond in time.
    pub async fn build_transactional(mut self) -> Result<TransactionalProducer, Error> {
        let Some(id) = self.config.transactional_id.clone().filter(|id| !id.is_empty()) else {
            return Err(Error::new(
                ErrorKind::Config,
                "transactions need a transactional_id (transactional.id)",
            ));
        };
        // The commit reports a failure, so it need not be logged.
        self.on_failure.get_or_insert_with(|| Arc::new(|_, _| ()));
        let parts = self.prepare()?;
        let timeout = parts.config.transaction_timeout;
        let session = Arc::new(Session::start(&parts.kafka, &id, timeout, parts.shared.clone()).await?);
        Ok(TransactionalProducer::new(parts.start(Some(session.clone()))?, session))
    }

    fn prepare(self) -> Result<Parts, Error> {
        let Self { kafka, mut config, compression_level, extends_delivery_timeout, on_failure } = self;
        match (config.compression, compression_level) {
            (Compression::Gzip, Some(level)) => config.gzip_level = level,
            (Compression::Lz4, Some(level)) => config.lz4_level = level,
            (Compression::Zstd, Some(level)) => config.zstd_level = level,
            (Compression::None | Compression::Snappy, _) | (_, None) => {}
        }
        config.validate(kafka.config())?;
        let compressor = compressor(&config)?;
        let client = kafka.config();
        let settings = Settings {
            limits: Limits {
                batch_bytes: config.batch_size,
                linger: config.linger,
                delivery_timeout: config.delivery_timeout,
            },
            request_bytes: config.max_request_size,
            max_wait: config.max_wait,
            extends_delivery_timeout,
            is_idempotent: config.idempotence,
            partitioning: config.partitioner.clone(),
            backoff: (client.retry_backoff, client.retry_backoff_max),
            on_failure: on_failure.unwrap_or_else(log_failures),
        };
        let counters = kafka.counters().clone();
        let accumulator =
            Accumulator::new(settings, kafka.budget().producing(), counters.clone(), Jitter::new());
        let shared = Arc::new(SharedProducer::new(accumulator, counters));
        let config = Arc::new(config);
        Ok(Parts { kafka, shared, config, compressor })
    }
}

/// A producer whose background work has not started.
struct Parts {
    kafka: Kafka,
    shared: Arc<SharedProducer>,
    config: Arc<ProducerConfig>,
    compressor: Option<Compressor>,
}

impl Parts {
    fn start(self, session: Option<Arc<Session>>) -> Result<Producer, Error> {
        let Self { kafka, shared, config, compressor } = self;
        let running = kafka.running()?;
        let runtime = running.runtime.clone();
        let driver = Driver::new(shared.clone(), kafka.clone(), config.clone(), compressor, session);
        running.drivers.add(driver.run())?;
        Ok(Producer::new(shared, config, runtime))
    }
}

fn compressor(config: &ProducerConfig) -> Result<Option<Compressor>, Error> {
    let codec = match config.compression {
        Compression::None => return Ok(None),
        Compression::Gzip => records::Compression::Gzip,
        Compression::Snappy => records::Compression::Snappy,
        Compression::Lz4 => records::Compression::Lz4,
        Compression::Zstd => records::Compression::Zstd,
    };
    let level =
        config.compression_level().map_or(Ok(Level::default_of(codec)), |level| Level::new(codec, level));
    let wrong = |error: &dyn std::error::Error| {
        let what = format!(
            "compression {codec} is not available: {error}; enable the feature {codec} of ottla-client"
        );
        Error::new(ErrorKind::Config, what)
    };
    let level = level.map_err(|error| wrong(&error))?;
    Compressor::new(level).map(Some).map_err(|error| wrong(&error))
}

/// Counts failures that no code awaits, and logs the count at most once a minute.
fn log_failures() -> OnFailure {
    let state = Mutex::new((0_u64, OncePerMinute::default()));
    Arc::new(move |record, error| {
        let (failed, log) = &mut *state.lock();
        *failed += 1;
        let failed = *failed;
        log.say(Instant::now(), || {
            tracing::warn!(
                failed,
                topic = &*record.topic,
                %error,
                "records failed, and no code awaited their outcome; this is the latest error"
            );
        });
    })
}

impl Kafka {
    /// A builder for a producer. It starts with this client's defaults for producers.
    pub fn producer(&self) -> ProducerBuilder {
        ProducerBuilder::new(self.clone(), self.producer_defaults())
    }
}
