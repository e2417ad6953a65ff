//! Every setting, its default, and the reason for that default.
//!
//! Each setting is a method of a builder. [`Config::from_properties`] reads the same settings by the property
//! names of the Java client and of librdkafka:
//!
//! ```
//! use ottla_client::config::Config;
//!
//! let config = Config::from_properties([
//!     ("bootstrap.servers", "one.example.com:9092,two.example.com:9092"),
//!     ("linger.ms", "20"),
//!     ("compression.type", "zstd"),
//!     ("key.serializer", "org.apache.kafka.common.serialization.StringSerializer"),
//! ])?;
//! for ignored in config.ignored() {
//!     println!("{ignored}");
//! }
//!
//! let error = Config::from_properties([("acks", "1"), ("lingr.ms", "20")]).unwrap_err();
//! println!("{error}"); // reports both faults, and suggests linger.ms
//! # assert!(error.to_string().contains("did you mean linger.ms?"));
//! # assert!(error.to_string().contains("enable.idempotence"));
//! # Ok::<(), ottla_client::Error>(())
//! ```
//!
//! # Units
//!
//! In properties, times are in milliseconds and may have decimals (`0.5`). Sizes are in bytes, or in KiB if
//! the name ends in `.kbytes`. Flags are `true` or `false`. Words are not case-sensitive. Lists are separated
//! by commas. Builders take [`Duration`](std::time::Duration)s, bytes, and the types of this module.
#![doc = include_str!("settings.md")]

mod client;
mod consumer;
mod field;
mod group;
mod nearest;
mod producer;
mod properties;
pub(crate) mod security;
#[cfg(test)]
mod settings_page;
mod table;
mod unsupported;

use std::fmt;

use crate::error::{Error, ErrorKind};

pub(crate) use client::ClientConfig;
pub(crate) use consumer::ConsumerConfig;
pub(crate) use group::GroupConfig;
pub(crate) use producer::ProducerConfig;

pub use consumer::{IsolationLevel, OffsetReset};
pub use group::{Assignor, GroupProtocol};
pub use producer::{Acks, Compression};
pub use security::{CallbackError, Dialer, PasswordMechanism, Sasl, Tls, Token, Unavailable};

/// All settings of a client, its producers and its consumers.
#[derive(Clone, Debug, Default)]
pub struct Config {
    pub(crate) client: ClientConfig,
    pub(crate) producer: ProducerConfig,
    pub(crate) consumer: ConsumerConfig,
    pub(crate) ignored: Vec<Ignored>,
}

impl Config {
    /// Reads properties, named as in the Java client or librdkafka.
    ///
    /// # Errors
    /// `Config`, with all faults: unknown names (with the nearest known one), values out of range, settings
    /// that contradict each other, and properties that this version does not support.
    pub fn from_properties<N, V>(properties: impl IntoIterator<Item = (N, V)>) -> Result<Self, Error>
    where
        N: AsRef<str>,
        V: AsRef<str>,
    {
        Self::default().with_properties(properties)
    }

    /// Reads properties on top of existing settings: it changes those that are named, and keeps the rest. So
    /// a library can have its own defaults and still let its users change them.
    ///
    /// # Errors
    /// The same as [`from_properties`](Self::from_properties).
    pub fn with_properties<N, V>(self, properties: impl IntoIterator<Item = (N, V)>) -> Result<Self, Error>
    where
        N: AsRef<str>,
        V: AsRef<str>,
    {
        let mut reader = properties::Reader::over(self);
        for (property, value) in properties {
            reader.read(property.as_ref(), value.as_ref());
        }
        reader.finish()
    }

    /// Like [`from_properties`](Self::from_properties), but a later property replaces an earlier one for the same
    /// setting, even under another name. Use it to combine defaults, files and flags.
    ///
    /// # Errors
    /// The same as [`from_properties`](Self::from_properties).
    pub fn from_overrides<N, V>(properties: impl IntoIterator<Item = (N, V)>) -> Result<Self, Error>
    where
        N: AsRef<str>,
        V: AsRef<str>,
    {
        let mut reader = properties::Reader::default();
        for (property, value) in properties {
            reader.read(property.as_ref(), value.as_ref());
            reader.allow_overrides();
        }
        reader.finish()
    }

    /// Sets how the client authenticates, like [`KafkaBuilder::sasl`](crate::KafkaBuilder::sasl).
    #[must_use]
    pub fn with_sasl(mut self, sasl: Sasl) -> Self {
        self.client.security.sasl = Some(sasl);
        self
    }

    /// The properties that were accepted but have no effect, for example to log them.
    pub fn ignored(&self) -> &[Ignored] {
        &self.ignored
    }

    fn faults(&self) -> Vec<Fault> {
        let Self { client, producer, consumer, .. } = self;
        [client.faults(), producer.faults(client), consumer.faults(client)].concat()
    }
}

/// A property that was accepted but has no effect.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Ignored {
    property: String,
    reason: &'static str,
}

impl Ignored {
    /// The name of the property.
    pub fn property(&self) -> &str {
        &self.property
    }

    /// Why it has no effect.
    pub fn reason(&self) -> &'static str {
        self.reason
    }
}

impl fmt::Display for Ignored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} has no effect: {}", self.property, self.reason)
    }
}

/// A description of one invalid setting or combination.
#[derive(Clone, Debug)]
struct Fault(String);

impl Fault {
    /// Combines all faults into one error. `Ok` if there are none.
    fn all(faults: Vec<Self>) -> Result<(), Error> {
        let what = match &faults[..] {
            [] => return Ok(()),
            [Self(only)] => only.clone(),
            [..] => {
                let all: Vec<&str> = faults.iter().map(|Self(fault)| fault.as_str()).collect();
                format!("{} settings are wrong: {}", faults.len(), all.join("; "))
            }
        };
        Err(Error::new(ErrorKind::Config, what))
    }
}
