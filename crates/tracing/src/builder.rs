//! [`Builder`]: the settings of a sink, and how it starts.

use std::{fmt, io, path::PathBuf, sync::Arc, thread, time::Duration};

use bytes::Bytes;
use ottla_client::{
    Kafka, KafkaBuilder,
    config::{Config, Dialer, Sasl, Tls},
};
use tokio::runtime::{self, Runtime};
use tracing::Level;

use crate::{
    encode::{Encoder, Encoding, Format, Key},
    fallback::{Fallback, Outlet},
    own_events,
    queue::{self, Overflow, Queue},
    sender::{self, Sender},
    shared_sink::SharedSink,
    sink::{Guard, Sink},
};

/// The sink's defaults for its client. Users can override them.
const DEFAULTS: [(&str, &str); 7] = [
    ("client.id", "ottla-tracing"),
    ("buffer.memory", "16777216"),
    // A sink does not consume, but these defaults must be compatible with everything that users may set.
    ("fetch.max.bytes", "1048576"),
    ("fetch.max.wait.ms", "1"),
    // The queue has already collected the events.
    ("linger.ms", "0"),
    ("delivery.timeout.ms", "300000"),
    // After this time, the client reports a missing topic.
    ("max.block.ms", "5000"),
];

/// The valid range for `max_event_bytes`.
const EVENT_BYTES: (usize, usize) = (1 << 10, 900 << 10);

impl Sink {
    /// Starts with the addresses of brokers, as `host:port`, and the topic. See [`Builder`].
    pub fn builder<A: Into<String>>(seeds: impl IntoIterator<Item = A>, topic: impl Into<String>) -> Builder {
        Builder::new(seeds.into_iter().map(Into::into).collect(), topic.into())
    }
}

/// Settings of a [`Sink`]. Only addresses and topic have no defaults.
#[must_use = "it does nothing until it is built"]
pub struct Builder {
    seeds: Vec<String>,
    topic: String,
    properties: Vec<(String, String)>,
    tls: Option<Tls>,
    sasl: Option<Sasl>,
    dialer: Option<Dialer>,
    encoding: Encoding,
    headers: Vec<(String, Bytes)>,
    queue_bytes: usize,
    overflow: Overflow,
    linger: Duration,
    fallback: Fallback,
    fallback_level: Option<Level>,
    flush_within: Duration,
    drop_within: Duration,
}

impl Builder {
    pub(crate) fn new(seeds: Vec<String>, topic: String) -> Self {
        Self {
            seeds,
            topic,
            properties: Vec::new(),
            tls: None,
            sasl: None,
            dialer: None,
            encoding: Encoding { max_event_bytes: 64 << 10, ..Encoding::default() },
            headers: Vec::new(),
            queue_bytes: 16 << 20,
            overflow: Overflow::default(),
            linger: Duration::from_millis(20),
            fallback: Fallback::default(),
            fallback_level: None,
            flush_within: Duration::from_secs(5),
            drop_within: Duration::from_secs(5),
        }
    }

    /// Sets a property of the Kafka client, named as in the Java client or librdkafka, such as
    /// `compression.type`. The sink's defaults are 16 MiB for `buffer.memory`, 5 minutes for
    /// `delivery.timeout.ms`, 5 seconds for `max.block.ms`, and 0 for `linger.ms`. Unless you set
    /// `delivery.timeout.ms`, that time starts again whenever the broker acknowledges events.
    pub fn property(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.properties.push((name.into(), value.into()));
        self
    }

    /// Encrypts the connections: see [`KafkaBuilder::tls`]. Needs the feature `tls`.
    pub fn tls(mut self, tls: Tls) -> Self {
        self.tls = Some(tls);
        self
    }

    /// Authenticates the connections: see [`KafkaBuilder::sasl`]. While brokers refuse the credentials, events
    /// wait as in an outage, and the fallback gets the reason.
    pub fn sasl(mut self, sasl: Sasl) -> Self {
        self.sasl = Some(sasl);
        self
    }

    /// Opens the connections with this dialer: see [`KafkaBuilder::dialer`].
    pub fn dialer(mut self, dialer: Dialer) -> Self {
        self.dialer = Some(dialer);
        self
    }

    /// The names and places of fields in the JSON. Default: [`Format::Plain`].
    pub fn format(mut self, format: Format) -> Self {
        self.encoding.format = format;
        self
    }

    /// The key of the records, which determines their partition. Default: no key.
    pub fn key(mut self, key: Key) -> Self {
        self.encoding.key = key;
        self
    }

    /// Adds a fixed field to every event, such as the name or version of the service.
    pub fn field(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.encoding.fields.push((name.into(), value.into()));
        self
    }

    /// Adds a header to every record, in addition to the header `level`.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<Bytes>) -> Self {
        self.headers.push((name.into(), value.into()));
        self
    }

    /// Whether records have a header `target` with the target of the event. Default: no.
    pub fn target_header(mut self, target_header: bool) -> Self {
        self.encoding.target_header = target_header;
        self
    }

    /// Whether events contain file and line. Default: no.
    pub fn location(mut self, location: bool) -> Self {
        self.encoding.location = location;
        self
    }

    /// Replaces the values of these fields by `[redacted]`. The values are not even formatted. Names must
    /// match exactly, and can include `message`. The content of other texts is not searched.
    pub fn redact<N: Into<String>>(mut self, names: impl IntoIterator<Item = N>) -> Self {
        self.encoding.redacted.extend(names.into_iter().map(Into::into));
        self
    }

    /// The maximum size of an event, from 1 KiB to 900 KiB. A larger event is truncated and marked. Default:
    /// 64 KiB.
    pub fn max_event_bytes(mut self, bytes: usize) -> Self {
        self.encoding.max_event_bytes = bytes;
        self
    }

    /// The maximum size of the queue. `TRACE` is refused when the queue is half full, `DEBUG` from 70 %, and
    /// `INFO` from 85 %. Events that are being sent count against the property `buffer.memory` instead. At
    /// least 256 KiB, and at least four times [`max_event_bytes`](Self::max_event_bytes). Default: 16 MiB.
    pub fn queue_bytes(mut self, bytes: usize) -> Self {
        self.queue_bytes = bytes;
        self
    }

    /// Chooses the events to drop if the queue is full. Default: [`Overflow::DropNewest`].
    pub fn overflow(mut self, overflow: Overflow) -> Self {
        self.overflow = overflow;
        self
    }

    /// How long an event waits for others before it is sent. Default: 20 ms.
    pub fn linger(mut self, linger: Duration) -> Self {
        self.linger = linger;
        self
    }

    /// Where to write events that Kafka does not accept. Default: `WARN` and `ERROR` go to standard error.
    pub fn fallback(mut self, fallback: Fallback) -> Self {
        self.fallback = fallback;
        self
    }

    /// The lowest level that goes to the fallback. Default: depends on the [`Fallback`].
    pub fn fallback_level(mut self, level: Level) -> Self {
        self.fallback_level = Some(level);
        self
    }

    /// The time limit for flushes without a limit of their own, from [`std::io::Write`] and [`log::Log`].
    /// Default: 5 s.
    pub fn flush_within(mut self, within: Duration) -> Self {
        self.flush_within = within;
        self
    }

    /// How long dropping the [`Guard`] waits for the remaining events. Default: 5 s.
    pub fn drop_within(mut self, within: Duration) -> Self {
        self.drop_within = within;
        self
    }

    /// Builds the sink, and the guard that ends it. This opens no connection: the client connects when there
    /// is an event.
    ///
    /// # Errors
    /// A setting is invalid, the fallback file cannot be opened, or the system refused to start a thread.
    pub fn build(self) -> Result<(Sink, Guard), BuildError> {
        self.check()?;
        let client = self.client()?;
        let least = self.fallback_level.unwrap_or(self.fallback.least());
        let outlet = Outlet::open(&self.fallback, least).map_err(|error| self.no_fallback(error))?;
        let shared = Arc::new(SharedSink {
            encoder: Encoder::new(self.encoding),
            queue: Queue::new(self.queue_bytes, self.overflow),
            flush_within: self.flush_within,
        });
        let headers = self.headers.into_iter().map(|(name, value)| (name.into(), value)).collect();
        let has_deadline = self
            .properties
            .iter()
            .any(|(name, _)| matches!(&**name, "delivery.timeout.ms" | "message.timeout.ms"));
        let settings =
            sender::Settings { topic: self.topic.into(), headers, linger: self.linger, has_deadline };
        let runtime = own_runtime().map_err(BuildError::NoThread)?;
        let begun = begin(&runtime, client, shared.clone(), outlet, settings);
        let (kafka, sender) = match begun {
            Ok(begun) => begun,
            Err(error) => {
                // A normal shutdown would wait for the runtime's threads, which is not allowed on all
                // threads.
                runtime.shutdown_background();
                return Err(error);
            }
        };
        let sink = Sink::new(shared.clone(), kafka);
        let ends = Ends(shared);
        let thread = thread::Builder::new().name("ottla-tracing".into()).spawn(move || {
            own_events::mark_thread();
            // This marks the queue as ended, even if the thread panics.
            let _ends = ends;
            runtime.block_on(sender.run());
            // Do not wait for threads that may still be resolving a host name.
            runtime.shutdown_background();
        });
        let thread = thread.map_err(BuildError::NoThread)?;
        Ok((sink.clone(), Guard::new(sink, thread, self.drop_within)))
    }

    fn check(&self) -> Result<(), BuildError> {
        let wrong = |what: String| Err(BuildError::Setting(what));
        let event = self.encoding.max_event_bytes;
        if !(EVENT_BYTES.0..=EVENT_BYTES.1).contains(&event) {
            return wrong(format!("max_event_bytes is {event}, but must be from 1 KiB to 900 KiB"));
        }
        if let Some(fault) = self.encoding.fault() {
            return wrong(fault);
        }
        let least = queue::BYTES_MIN.max(4 * event);
        if self.queue_bytes < least {
            let bytes = self.queue_bytes;
            return wrong(format!(
                "queue_bytes is {bytes}, but must be at least {least}: 256 KiB, and four times \
                 max_event_bytes"
            ));
        }
        if self.topic.is_empty() {
            return wrong("the name of the topic is empty".into());
        }
        let creates = |(name, value): &(String, String)| {
            name.trim() == "allow.auto.create.topics" && value.trim().eq_ignore_ascii_case("true")
        };
        if self.properties.iter().any(creates) {
            return wrong("allow.auto.create.topics is true, but a sink never creates topics".into());
        }
        Ok(())
    }

    fn client(&self) -> Result<KafkaBuilder, BuildError> {
        let seeds = self.seeds.join(",");
        let own = [("bootstrap.servers", seeds.as_str())];
        let users = self.properties.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let config = Config::from_properties(DEFAULTS)
            .and_then(|config| config.with_properties(own.into_iter().chain(users)));
        let mut client = KafkaBuilder::from(config.map_err(BuildError::Client)?);
        if let Some(tls) = &self.tls {
            client = client.tls(tls.clone());
        }
        if let Some(sasl) = &self.sasl {
            client = client.sasl(sasl.clone());
        }
        if let Some(dialer) = &self.dialer {
            client = client.dialer(dialer.clone());
        }
        Ok(client)
    }

    fn no_fallback(&self, error: io::Error) -> BuildError {
        let path = match &self.fallback {
            Fallback::File { path, .. } => path.clone(),
            _ => PathBuf::new(),
        };
        BuildError::Fallback { path, error }
    }
}

impl fmt::Debug for Builder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Do not print the properties, which may contain a password.
        f.debug_struct("Builder")
            .field("seeds", &self.seeds)
            .field("topic", &self.topic)
            .finish_non_exhaustive()
    }
}

/// Marks the queue as ended when it is dropped.
struct Ends(Arc<SharedSink>);

impl Drop for Ends {
    fn drop(&mut self) {
        self.0.queue.end();
    }
}

/// A runtime that runs on the sink's thread only. Its other threads resolve host names, read certificates and
/// salt passwords.
fn own_runtime() -> io::Result<Runtime> {
    let mut builder = runtime::Builder::new_current_thread();
    builder
        .enable_all()
        .max_blocking_threads(2)
        .thread_name("ottla-tracing")
        .on_thread_start(own_events::mark_thread)
        .build()
}

fn begin(
    runtime: &Runtime,
    client: KafkaBuilder,
    shared: Arc<SharedSink>,
    outlet: Outlet,
    settings: sender::Settings,
) -> Result<(Kafka, Sender), BuildError> {
    let _on = runtime.enter();
    let kafka = client.on_current_runtime().build().map_err(BuildError::Client)?;
    let sender = Sender::new(shared, &kafka, outlet, settings).map_err(BuildError::Client)?;
    Ok((kafka, sender))
}

/// The reason why a sink could not be built.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BuildError {
    /// A setting of the sink is invalid.
    #[error("cannot build the log sink: {0}")]
    Setting(String),
    /// A setting of the Kafka client is invalid.
    #[error("cannot build the log sink: {0}")]
    Client(#[source] ottla_client::Error),
    /// The fallback file cannot be opened.
    #[error("cannot open the fallback file for logs, {}, for appending: {error}", path.display())]
    Fallback {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        error: io::Error,
    },
    /// The system refused to start a thread.
    #[error("the system refused to start a thread for logs: {0}")]
    NoThread(#[source] io::Error),
}
