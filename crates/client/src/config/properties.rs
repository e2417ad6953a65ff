//! Reads settings by the property names of the Java client and librdkafka.

use super::{
    ClientConfig, Config, ConsumerConfig, Fault, GroupConfig, Ignored, ProducerConfig,
    nearest::nearest,
    security::properties::{self as security, SecurityProperties},
    table::{Section, Setting},
    unsupported::{self, Handling, UNSUPPORTED},
};
use crate::error::{Error, Reason};

/// The state while reading properties.
#[derive(Default)]
pub(super) struct Reader {
    config: Config,
    security: SecurityProperties,
    /// The properties that set something, as (setting, property, resulting value).
    given: Vec<(&'static str, &'static str, String)>,
    /// Faults that count only if idempotence turns out to be off.
    without_idempotence: Vec<Fault>,
    faults: Vec<Fault>,
    /// The reason of one of the faults.
    reason: Option<Reason>,
    /// Whether a value could not be read. The settings then do not hold what the caller meant, so
    /// combinations are not checked.
    misread: bool,
}

impl Reader {
    /// Starts with existing settings.
    pub(super) fn over(config: Config) -> Self {
        Self { config, ..Self::default() }
    }

    /// Reads one property.
    pub(super) fn read(&mut self, property: &str, value: &str) {
        if let Some((name, key)) = security::names().find(|(name, _)| *name == property.trim()) {
            self.faults.extend(self.security.read(key, name, value).err().map(Fault));
            return;
        }
        let property = property.trim();
        let value = value.trim();
        let config = &mut self.config;
        let set = set(&mut config.client, property, value)
            .or_else(|| set(&mut config.producer, property, value))
            .or_else(|| set(&mut config.consumer, property, value))
            .or_else(|| set(&mut config.consumer.group, property, value));
        match (set, unsupported::find(property)) {
            (Some(Ok(given)), _) => self.note(given),
            (Some(Err(fault)), _) => {
                self.faults.push(fault);
                self.misread = true;
            }
            (None, Some(handling)) => self.judge(property, value, handling),
            (None, None) => self.refuse_unknown(property),
        }
    }

    /// Lets later properties replace those that were read so far.
    pub(super) fn allow_overrides(&mut self) {
        self.given.clear();
        self.config.client.security.properties.extend(std::mem::take(&mut self.security));
    }

    /// Checks everything and returns the settings.
    pub(super) fn finish(mut self) -> Result<Config, Error> {
        if !self.config.producer.idempotence {
            self.faults.append(&mut self.without_idempotence);
        }
        if !self.misread {
            self.faults.extend(self.config.faults());
        }
        Fault::all(self.faults).map_err(|error| match self.reason {
            Some(reason) => error.with_reason(reason),
            None => error,
        })?;
        self.config.client.security.properties.extend(self.security);
        Ok(self.config)
    }

    /// Remembers which property set a value. Two properties for the same setting must agree.
    fn note(&mut self, given: (&'static str, &'static str, String)) {
        let (setting, property, value) = &given;
        if let Some((_, before, _)) =
            self.given.iter().find(|(it, _, earlier)| it == setting && earlier != value)
        {
            self.faults.push(Fault(format!(
                "{before} and {property} both set {setting}, but to different values: remove one of them"
            )));
            self.misread = true;
        }
        self.given.push(given);
    }

    fn judge(&mut self, property: &str, value: &str, handling: Handling) {
        match handling {
            // An empty value requests nothing.
            Handling::Refused(_) | Handling::Only(..) if value.is_empty() => {}
            Handling::Only(values, _) if values.iter().any(|it| it.eq_ignore_ascii_case(value)) => {}
            Handling::Only(values, reason) => {
                let values = values.join(" or ");
                self.faults.push(Fault(format!("{property} can only be {values}: {reason}")));
            }
            Handling::Refused(reason) => {
                self.faults.push(Fault(format!("{property} is not supported: {reason}")))
            }
            Handling::Ignored(reason) => self.ignore(property, reason),
            Handling::IgnoredUnless { value: refused, reason, danger } => {
                self.ignore(property, reason);
                if value == refused {
                    self.without_idempotence.push(Fault(format!(
                        "{property}={value} requires idempotence: {reason}, so records could be {danger}; \
                         set enable.idempotence to true"
                    )));
                }
            }
        }
    }

    /// The fault does not show the value, which may be a password.
    fn refuse_unknown(&mut self, property: &str) {
        let hint = match nearest_known(property) {
            Some(name) => format!("did you mean {name}?"),
            None => {
                self.reason = Some(Reason::UnknownSetting);
                "remove it".to_owned()
            }
        };
        self.faults.push(Fault(format!("unknown setting {}: {hint}", shown(property))));
    }

    fn ignore(&mut self, property: &str, reason: &'static str) {
        self.config.ignored.push(Ignored { property: property.to_owned(), reason });
    }
}

/// Sets the matching setting of `C`. `None` if `C` has no setting for this property.
fn set<C: Section>(
    config: &mut C,
    property: &str,
    value: &str,
) -> Option<Result<(&'static str, &'static str, String), Fault>> {
    let mut names = C::settings().iter().flat_map(|it| it.properties().map(move |name| (it, name)));
    let (setting, name) = names.find(|(_, name)| *name == property)?;
    let read = setting.field.read(config, name, value);
    Some(match read {
        Ok(()) => Ok((setting.name, name, setting.field.show(config))),
        Err(demand) => Err(Fault(format!("{name} is {}: it must be {demand}", shown(value)))),
    })
}

fn nearest_known(property: &str) -> Option<&'static str> {
    let unsupported = UNSUPPORTED.iter().flat_map(|unsupported| unsupported.names).copied();
    let known = properties::<ClientConfig>()
        .chain(properties::<ProducerConfig>())
        .chain(properties::<ConsumerConfig>())
        .chain(properties::<GroupConfig>())
        .chain(security::names().map(|(name, _)| name))
        .chain(unsupported.filter(|name| !name.ends_with('*')));
    nearest(property, known)
}

fn properties<C: Section>() -> impl Iterator<Item = &'static str> {
    C::settings().iter().flat_map(Setting::properties)
}

/// Quotes and escapes text of the caller, and truncates it.
fn shown(text: &str) -> String {
    const SHOWN_CHARS_MAX: usize = 100;
    match text.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((cut, _)) => format!("{:?}...", &text[..cut]),
        None => format!("{text:?}"),
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::HashSet, time::Duration};

    use super::super::{Acks, Compression, OffsetReset};
    use super::*;
    use crate::{error::ErrorKind, partitioner::Partitioning};

    fn read(properties: &[(&str, &str)]) -> Config {
        Config::from_properties(properties.iter().copied()).unwrap()
    }

    /// Checks the error for these properties.
    fn check(properties: &[(&str, &str)], expected: &str) {
        let error = Config::from_properties(properties.iter().copied()).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config);
        assert_eq!(error.to_string(), expected);
    }

    #[test]
    fn overrides_are_checked_together_and_the_last_one_wins() {
        let pairs = [
            ("linger.ms", "20"),
            ("acks", "1"),
            ("queue.buffering.max.ms", "7"),
            ("enable.idempotence", "false"),
        ];
        assert_eq!(Config::from_overrides(pairs).unwrap().producer.linger, Duration::from_millis(7));
        assert!(Config::from_properties(pairs).is_err());
    }

    #[test]
    fn properties_replace_earlier_settings() {
        let before = read(&[("linger.ms", "20"), ("buffer.memory", "16777216"), ("acks", "all")]);
        let after = before.with_properties([("linger.ms", "7"), ("client.id", "orders")]).unwrap();
        assert_eq!(after.producer.linger, Duration::from_millis(7));
        assert_eq!(after.client.memory_budget, 16 << 20);
        assert_eq!(after.client.client_id, "orders");
        assert!(after.with_properties([("lingr.ms", "7")]).is_err());
    }

    #[test]
    fn property_names_of_the_java_client_are_accepted() {
        let config = read(&[
            ("bootstrap.servers", "one:9092, two:9092,"),
            ("client.id", " orders "),
            ("client.rack", ""),
            ("buffer.memory", "33554432"),
            ("acks", "ALL"),
            ("linger.ms", "20"),
            ("compression.type", "zstd"),
            ("compression.zstd.level", "-5"),
            ("partitioner.class", "org.apache.kafka.clients.producer.RoundRobinPartitioner"),
            ("auto.offset.reset", "earliest"),
            ("check.crcs", "False"),
            ("security.protocol", "plaintext"),
            ("enable.auto.commit", "false"),
            ("transactional.id", ""),
        ]);
        let Config { client, producer, consumer, ignored } = &config;
        assert_eq!(client.seeds, ["one:9092", "two:9092"]);
        assert_eq!((client.client_id.as_str(), &client.client_rack), ("orders", &None));
        assert_eq!(client.memory_budget, 32 << 20);
        assert_eq!((producer.acks, producer.linger), (Acks::All, Duration::from_millis(20)));
        assert_eq!((producer.compression, producer.compression_level()), (Compression::Zstd, Some(-5)));
        assert_eq!(producer.partitioner, Partitioning::RoundRobin);
        assert_eq!((consumer.offset_reset, consumer.check_crcs), (OffsetReset::Earliest, false));
        assert!(ignored.is_empty(), "{ignored:?}");
    }

    #[test]
    fn property_names_of_librdkafka_are_accepted_with_their_units() {
        let config = read(&[
            ("metadata.broker.list", "one:9092"),
            ("queue.buffering.max.kbytes", "2048"),
            ("queue.buffering.max.ms", "0.5"),
            ("message.timeout.ms", "60000"),
            ("socket.timeout.ms", "20000"),
            ("compression.codec", "lz4"),
            ("request.required.acks", "-1"),
            ("partitioner", "consistent_random"),
            ("auto.offset.reset", "smallest"),
            ("fetch.max.bytes", "1048576"),
        ]);
        assert_eq!(config.client.seeds, ["one:9092"]);
        assert_eq!(config.client.memory_budget, 2 << 20);
        assert_eq!(config.client.request_timeout, Duration::from_secs(20));
        assert_eq!(config.producer.linger, Duration::from_micros(500));
        assert_eq!(config.producer.delivery_timeout, Duration::from_secs(60));
        assert_eq!((config.producer.compression, config.producer.acks), (Compression::Lz4, Acks::All));
        assert_eq!(config.producer.partitioner, Partitioning::librdkafka());
        assert_eq!(config.consumer.offset_reset, OffsetReset::Earliest);
    }

    #[test]
    fn all_invalid_settings_are_reported_together() {
        check(
            &[
                ("lingr.ms", "5"),
                ("batch.size", "-1"),
                ("ssl.crl.location", "revoked.pem"),
                ("acks", "2"),
                ("client.id", "me"),
            ],
            "4 settings are wrong: unknown setting \"lingr.ms\": did you mean linger.ms?; batch.size is \
             \"-1\": it must be a number of bytes from 0 to 2147483647; ssl.crl.location is not supported: the \
             client does not check revocation lists; acks is \
             \"2\": it must be one of all, -1, 1, 0",
        );
    }

    #[test]
    fn the_error_for_an_invalid_value_names_range_and_unit() {
        check(
            &[("queue.buffering.max.kbytes", "1")],
            "queue.buffering.max.kbytes is \"1\": it must be a number of KiB, at least 1024",
        );
        check(
            &[("message.timeout.ms", "0")],
            "message.timeout.ms is \"0\": it must be a number of milliseconds from 1 to 2147483647",
        );
        check(&[("enable.idempotence", "yes")], "enable.idempotence is \"yes\": it must be true or false");
        check(&[("client.id", "")], "client.id is \"\": it must be a non-empty string");
        check(
            &[("compression.gzip.level", "10")],
            "compression.gzip.level is \"10\": it must be a number from 1 to 9, or -1",
        );
        check(
            &[("buffer.memory", "99999999999999999999")],
            "buffer.memory is \"99999999999999999999\": it must be a number of bytes, at least 1048576",
        );
    }

    #[test]
    fn the_error_for_an_unknown_name_suggests_the_nearest_one() {
        for (given, meant) in [
            ("bootstrap.server", "bootstrap.servers"),
            ("Linger.MS", "linger.ms"),
            ("enable_idempotence", "enable.idempotence"),
            ("fetch.min.byte", "fetch.min.bytes"),
            ("metadata.brokers.list", "metadata.broker.list"),
            ("max.inflight", "max.in.flight"),
        ] {
            check(&[(given, "x")], &format!("unknown setting {given:?}: did you mean {meant}?"));
        }
        check(&[("jaas.secret", "hunter2")], "unknown setting \"jaas.secret\": remove it");
        let reason = |name: &str| Config::from_properties([(name, "x")]).unwrap_err().reason();
        assert_eq!(
            ["jaas.secret", "lingr.ms", "linger.ms"].map(reason),
            [Some(Reason::UnknownSetting), None, None]
        );
        let hostile = format!("a\n{}", "é".repeat(5000));
        let error = Config::from_properties([(&*hostile, &*hostile), ("linger.ms", &*hostile)]).unwrap_err();
        assert!(error.to_string().len() < 700 && !error.to_string().contains('\n'), "{error}");
    }

    #[test]
    fn acks_are_never_changed_silently() {
        check(
            &[("acks", "1")],
            "acks=1 cannot be combined with idempotence: set acks to all, or set idempotence \
             (enable.idempotence) to false, which allows duplicates after retries",
        );
        let config = read(&[("acks", "1"), ("enable.idempotence", "false")]);
        assert_eq!((config.producer.acks, config.producer.idempotence), (Acks::Leader, false));
    }

    #[test]
    fn invalid_values_are_not_compared_with_other_settings() {
        check(
            &[("delivery.timeout.ms", "ten"), ("linger.ms", "900000")],
            "delivery.timeout.ms is \"ten\": it must be a number of milliseconds from 1 to 2147483647",
        );
    }

    #[test]
    fn two_properties_cannot_give_a_setting_different_values() {
        check(
            &[("linger.ms", "5"), ("queue.buffering.max.ms", "6")],
            "linger.ms and queue.buffering.max.ms both set linger, but to different values: remove one of \
             them",
        );
        let config = read(&[("linger.ms", "6"), ("queue.buffering.max.ms", "6.0")]);
        assert_eq!(config.producer.linger, Duration::from_millis(6));
    }

    #[test]
    fn harmless_properties_are_ignored_and_reported() {
        let config =
            read(&[("key.serializer", "StringSerializer"), ("retries", "0"), ("send.buffer.bytes", "-1")]);
        let told: Vec<String> = config.ignored().iter().map(ToString::to_string).collect();
        assert_eq!(
            told,
            [
                "key.serializer has no effect: keys and values are bytes",
                "retries has no effect: retries are limited by time (delivery.timeout.ms), not by number",
                "send.buffer.bytes has no effect: the operating system sizes socket buffers, and every \
                 request has a deadline",
            ]
        );
    }

    #[test]
    fn properties_that_would_change_the_behaviour_are_refused() {
        check(
            &[("retries", "0"), ("max.in.flight", "1"), ("enable.idempotence", "false")],
            "2 settings are wrong: retries=0 requires idempotence: retries are limited by time \
             (delivery.timeout.ms), not by number, so records could be written twice; set enable.idempotence \
             to true; max.in.flight=1 requires idempotence: the client chooses the number of requests in \
             flight, so records could be written out of order; set enable.idempotence to true",
        );
        assert_eq!(read(&[("retries", "3"), ("enable.idempotence", "false")]).ignored().len(), 1);
        check(
            &[("partitioner.ignore.keys", "true")],
            "partitioner.ignore.keys can only be false: set partitioner to \
             sticky instead",
        );
    }

    /// Whether a property is known, whatever its value.
    fn is_known(property: &str) -> bool {
        properties::<ClientConfig>()
            .chain(properties::<ProducerConfig>())
            .chain(properties::<ConsumerConfig>())
            .chain(properties::<GroupConfig>())
            .chain(security::names().map(|(name, _)| name))
            .any(|name| name == property)
            || unsupported::find(property).is_some()
    }

    #[test]
    fn every_property_of_java_and_librdkafka_is_known() {
        for file in [include_str!("names-of-java.txt"), include_str!("names-of-librdkafka.txt")] {
            let names: Vec<&str> = file.lines().filter(|line| !line.starts_with('#')).collect();
            assert!(names.len() > 100);
            for name in names {
                assert!(is_known(name), "{name}");
            }
        }
        assert!(!is_known("lingr.ms"));
    }

    #[test]
    fn no_property_is_listed_twice() {
        let java = include_str!("names-of-java.txt").lines().collect::<HashSet<_>>();
        let librdkafka = include_str!("names-of-librdkafka.txt").lines().collect::<HashSet<_>>();
        let unsupported = UNSUPPORTED.iter().flat_map(|unsupported| unsupported.names).copied();
        let mut seen = HashSet::new();
        let own = properties::<ClientConfig>()
            .chain(properties::<ProducerConfig>())
            .chain(properties::<ConsumerConfig>())
            .chain(properties::<GroupConfig>());
        for name in own.chain(security::names().map(|(name, _)| name)) {
            assert!(unsupported::find(name).is_none() && seen.insert(name), "{name}");
            assert!(java.contains(name) || librdkafka.contains(name), "{name}");
        }
        for name in unsupported {
            let is_theirs = |theirs: &str| match name.strip_suffix('*') {
                Some(beginning) => theirs.starts_with(beginning),
                None => theirs == name,
            };
            assert!(seen.insert(name), "{name}");
            assert!(java.iter().chain(&librdkafka).any(|theirs| is_theirs(theirs)), "{name}");
        }
    }
}
