use std::{collections::BTreeSet, time::Duration};

use ottla_records::{Compression, Level, LogId, TimestampType};
use ottla_storage::{LogSettings, Tiering};

use super::{
    effective::{TIMESTAMP_AFTER, TIMESTAMP_BEFORE},
    *,
};
use crate::{
    table::TIMESTAMP_DIFFERENCE,
    tiering::{LOCAL_BYTES, LOCAL_MS},
};

fn topic(given: &[(&str, &str)]) -> TopicSettings {
    TopicSettings::validate(given.iter().map(|(name, text)| (name, Some(text)))).unwrap()
}

fn broker(given: &[(&str, &str)]) -> BrokerSettings {
    let mut settings = BrokerSettings::default();
    for (name, text) in given {
        settings.apply(name, text).unwrap();
    }
    settings
}

fn refusal(name: &str, text: Option<&str>) -> String {
    TopicSettings::validate([(name, text)]).unwrap_err().to_string()
}

#[test]
fn settings_without_effect_are_reported() {
    let given = [
        ("cleanup.policy", "compact,delete"),
        ("flush.messages", "1"),
        ("flush.ms", "9223372036854775807"),
        ("retention.ms", "604800000"),
        ("segment.bytes", "2000000"),
    ];
    let names: Vec<&str> = topic(&given).without_effect().map(|(setting, _)| setting.name).collect();
    assert_eq!(names, ["flush.messages"]);
    let given = [("cleanup.policy", "delete"), ("compression.type", "zstd")];
    assert_eq!(topic(&given).without_effect().count(), 0);
}

#[test]
fn values_that_kafka_accepts_are_accepted_and_shown_alike() {
    // All of these were tested with Apache Kafka 4.3.1.
    for (name, text, shown) in [
        ("segment.bytes", " 2000000 ", "2000000"),
        ("segment.bytes", "+2000000", "2000000"),
        ("cleanup.policy", "compact", "compact"),
        ("cleanup.policy", "compact, delete", "compact,delete"),
        ("cleanup.policy", "", ""),
        ("preallocate", "TRUE", "true"),
        ("follower.replication.throttled.replicas", "*", "*"),
        ("retention.bytes", "-5", "-5"),
        ("compression.gzip.level", "-1", "-1"),
        ("min.cleanable.dirty.ratio", "1e-1", "0.1"),
        ("internal.segment.bytes", "20", "20"),
        ("remote.log.copy.disable", "true", "true"),
        ("compression.type", " gzip ", "gzip"),
        ("min.insync.replicas", "3", "3"),
    ] {
        let settings = topic(&[(name, text)]);
        assert_eq!(settings.given(name).unwrap().to_string(), shown, "{name}={text}");
        let stored = settings.to_stored();
        let again = TopicSettings::validate(stored.iter().map(|(name, text)| (name, Some(text))));
        assert_eq!(again, Ok(settings), "{name}={text}");
    }
}

#[test]
fn values_of_kafka_3_are_shown_as_given_and_make_no_tiny_segments() {
    let given = [
        ("flush.messages", "0"),
        ("message.format.version", "2.8"),
        (TIMESTAMP_DIFFERENCE, "5"),
        ("segment.bytes", "14"),
        ("segment.index.bytes", "0"),
    ];
    let own = topic(&given);
    let broker = broker(&[("log.segment.bytes", "1000")]);
    for (name, text) in given {
        let shown = crate::describe_topic(&own, &broker).find(|it| it.name == name).unwrap();
        assert_eq!(shown.value.as_deref(), Some(text), "{name}");
    }
    assert_eq!([own, topic(&[])].map(|it| it.resolve(&broker).segment_bytes), [1 << 20; 2]);
}

#[test]
fn the_timestamp_difference_limits_each_direction_that_has_no_limit_of_its_own() {
    let day = (TIMESTAMP_DIFFERENCE, "86400000");
    let unlimited = &*i64::MAX.to_string();
    let for_all = ("log.message.timestamp.difference.max.ms", "7");
    for (of_topic, of_broker, expected) in [
        (&[day][..], &[][..], [86_400_000; 2]),
        (&[], &[for_all], [7; 2]),
        (&[day], &[for_all], [86_400_000; 2]),
        (&[(TIMESTAMP_BEFORE, "9")], &[for_all], [9, 7]),
        (&[day], &[("log.message.timestamp.after.max.ms", "9")], [86_400_000, 9]),
        (&[day, (TIMESTAMP_AFTER, unlimited)], &[], [86_400_000; 2]),
        (&[(TIMESTAMP_DIFFERENCE, unlimited)], &[for_all], [i64::MAX; 2]),
    ] {
        let effective = topic(of_topic).resolve(&broker(of_broker));
        let limits = [effective.timestamp_before_max_ms, effective.timestamp_after_max_ms];
        assert_eq!(limits, expected, "{of_topic:?} {of_broker:?}");
    }
}

#[test]
fn values_that_kafka_refuses_are_refused() {
    for (name, text, message) in [
        ("segment.bytes", Some("10"), "invalid value \"10\" for segment.bytes: must be at least 14"),
        (
            "segment.bytes",
            Some("abc"),
            "invalid value \"abc\" for segment.bytes: must be a whole number, without a unit",
        ),
        (
            "cleanup.policy",
            Some("foo"),
            "invalid value \"foo\" for cleanup.policy: each element must be one of: compact, delete",
        ),
        (
            "cleanup.policy",
            Some("compact,,delete"),
            "invalid value \"compact,,delete\" for cleanup.policy: must not have empty elements",
        ),
        (
            "compression.type",
            Some("GZIP"),
            "invalid value \"GZIP\" for compression.type: must be one of: uncompressed, zstd, lz4, snappy, \
             gzip, producer",
        ),
        (
            "message.timestamp.type",
            Some("logappendtime"),
            "invalid value \"logappendtime\" for message.timestamp.type: must be one of: CreateTime, \
             LogAppendTime",
        ),
        (
            "compression.gzip.level",
            Some("0"),
            "invalid value \"0\" for compression.gzip.level: must be from 1 to 9, or -1",
        ),
        ("retention.ms", Some("-2"), "invalid value \"-2\" for retention.ms: must be at least -1"),
        (
            "segment.bytes",
            None,
            "segment.bytes has no value: give one, or leave the setting out for its default",
        ),
        (
            "retention.byte",
            Some("1"),
            "unknown topic setting \"retention.byte\"; did you mean retention.bytes?",
        ),
    ] {
        assert_eq!(refusal(name, text), message);
    }
}

#[test]
fn the_minimum_compaction_lag_must_not_exceed_the_maximum() {
    let lags = [("max.compaction.lag.ms", Some("5")), ("min.compaction.lag.ms", Some("10"))];
    assert_eq!(
        TopicSettings::validate(lags).unwrap_err().to_string(),
        "min.compaction.lag.ms (10) must be at most max.compaction.lag.ms (5)",
    );
}

#[test]
fn a_retention_is_built_in_only_while_nobody_has_set_it() {
    let week = ("retention.ms", "604800000");
    let letters = (crate::LETTER_GROUP, "mails");
    let is_built_in = |own: &[(&str, &str)], broker| topic(own).resolve(broker).built_in.retention;
    let plain = BrokerSettings::default();
    let own = [&[][..], &[week], &[week, letters], &[("retention.ms", "1"), letters]];
    assert_eq!(own.map(|it| is_built_in(it, &plain)), [true, false, true, false]);
    let set = broker(&[("log.retention.hours", "168")]);
    assert!(!is_built_in(&[], &set));
}

#[test]
fn a_topic_without_settings_has_kafkas_defaults() {
    let effective = topic(&[]).resolve(&BrokerSettings::default());
    let week = Duration::from_secs(7 * 24 * 3600);
    let expected = LogSettings {
        compaction: None,
        name: "t-0".into(),
        retention_age: Some(week),
        built_in: ottla_storage::BuiltIn { retention: true, tombstones: true },
        kept_from: None,
        is_expendable: true,
        ..LogSettings::default()
    };
    assert_eq!(effective.log_settings("t", 0, LogId(1)), expected);
    assert_eq!(effective.max_message_bytes, 1_048_588);
    assert_eq!(effective.timestamp_type, TimestampType::CreateTime);
    assert_eq!(effective.timestamp_before_max_ms, i64::MAX);
    assert_eq!(effective.timestamp_after_max_ms, 3_600_000);
}

#[test]
fn topic_settings_override_broker_settings() {
    let broker = broker(&[
        ("log.segment.bytes", "2000000"),
        ("log.retention.bytes", "5000000"),
        ("log.roll.hours", "24"),
        ("log.message.timestamp.type", "LogAppendTime"),
        ("message.max.bytes", "2000"),
    ]);
    let effective = topic(&[("segment.bytes", "3000000"), ("max.message.bytes", "3000")]).resolve(&broker);
    assert_eq!(effective.segment_bytes, 3_000_000);
    assert_eq!(effective.max_message_bytes, 3000);
    assert_eq!(effective.retention_bytes, Some(5_000_000));
    assert_eq!(effective.segment_ms, 24 * 3_600_000);
    assert_eq!(effective.timestamp_type, TimestampType::AppendTime);
}

#[test]
fn the_codec_has_the_level_of_its_own_setting() {
    let levels =
        [("compression.gzip.level", "4"), ("compression.lz4.level", "5"), ("compression.zstd.level", "-6")];
    let broker = broker(&[&levels[..], &[("compression.type", "lz4")]].concat());
    let level = |codec, number| Some(Level::new(codec, number).unwrap());
    for (name, with_levels, without) in [
        ("producer", None, None),
        ("uncompressed", Some(Compression::None.into()), Some(Compression::None.into())),
        ("gzip", level(Compression::Gzip, 4), level(Compression::Gzip, -1)),
        ("snappy", Some(Compression::Snappy.into()), Some(Compression::Snappy.into())),
        ("lz4", level(Compression::Lz4, 5), level(Compression::Lz4, 9)),
        ("zstd", level(Compression::Zstd, -6), level(Compression::Zstd, 3)),
    ] {
        let topic = topic(&[("compression.type", name)]);
        assert_eq!(topic.resolve(&broker).compression, with_levels, "{name}");
        assert_eq!(topic.resolve(&BrokerSettings::default()).compression, without, "{name}");
    }
    assert_eq!(topic(&[]).resolve(&broker).compression, level(Compression::Lz4, 5));
    let own_level = topic(&[("compression.lz4.level", "1")]);
    assert_eq!(own_level.resolve(&broker).compression, level(Compression::Lz4, 1));
}

#[test]
fn tiering_needs_a_bucket_and_ends_only_on_purpose() {
    let on = (TIERING_ENABLE, "true");
    let off = (TIERING_ENABLE, "false");
    let deleting = (DELETE_ON_DISABLE, "true");
    let keeping = (DELETE_ON_DISABLE, "false");
    for (old, new, has_bucket, expected) in [
        (&[][..], &[on][..], true, Ok(false)),
        (&[], &[on], false, Err("--bucket")),
        (&[on], &[on, ("retention.ms", "1")], false, Ok(false)),
        (&[on], &[], false, Ok(false)),
        (&[on], &[on, ("cleanup.policy", "compact,delete")], true, Err("compacted")),
        (&[on], &[], true, Err("only in the bucket")),
        (&[on], &[off, keeping], true, Ok(false)),
        (&[on], &[off, deleting], true, Ok(true)),
        (&[on], &[on, deleting], true, Ok(false)),
        (&[], &[off, deleting, (LOCAL_MS, "9"), ("retention.ms", "1")], true, Ok(false)),
    ] {
        let (old, new) = (topic(old), topic(new));
        match (new.check_tiering(&old, &broker(&[]), has_bucket), expected) {
            (Ok(()), Ok(deletes)) => assert_eq!(new.deletes_remote_records(&old), deletes, "{new:?}"),
            (Err(error), Err(words)) => assert!(error.to_string().contains(words), "{error}"),
            other => panic!("{old:?} to {new:?}: {other:?}"),
        }
    }
}

#[test]
fn a_view_becomes_tiered_with_its_topic() {
    let broker = broker(&[("log.local.retention.ms", "5")]);
    let old = topic(&[]).of_view("t", 2, &broker);
    let new = topic(&[(TIERING_ENABLE, "true"), (LOCAL_BYTES, "7")]).of_view("t", 2, &broker);
    let expected =
        Tiering { local_bytes: Some(7), local_age: Some(Duration::from_millis(5)), is_paused: false };
    assert_eq!(old.resolve(&broker).tiering, None);
    assert_eq!(old.following((&old, &broker), (&new, &broker)).resolve(&broker).tiering, Some(expected));
}

#[test]
fn milliseconds_override_hours() {
    let broker = broker(&[("log.roll.ms", "1000"), ("log.roll.hours", "24")]);
    assert_eq!(topic(&[]).resolve(&broker).segment_ms, 1000);
    assert_eq!(topic(&[("segment.ms", "7")]).resolve(&broker).segment_ms, 7);
}

#[test]
fn nothing_is_deleted_without_the_policy_delete() {
    let broker = broker(&[("log.retention.bytes", "5000000"), ("log.retention.hours", "1")]);
    for (policy, deletes) in [("compact", false), ("", false), ("delete", true), ("compact,delete", true)] {
        let log = topic(&[("cleanup.policy", policy)]).resolve(&broker).log_settings("t", 0, LogId(1));
        assert_eq!(log.retention_bytes, deletes.then_some(5_000_000), "{policy}");
        assert_eq!(log.retention_age, deletes.then_some(Duration::from_secs(3600)), "{policy}");
        assert_eq!(log.is_expendable, deletes, "{policy}");
    }
}

#[test]
fn minus_one_keeps_records_forever() {
    for broker in [broker(&[]), broker(&[("log.retention.hours", "-1")])] {
        assert_eq!(topic(&[("retention.ms", "-1")]).resolve(&broker).retention_age, None);
        let hour = topic(&[("retention.ms", "3600000")]).resolve(&broker).retention_age;
        assert_eq!(hour, Some(Duration::from_secs(3600)));
    }
    assert_eq!(topic(&[]).resolve(&broker(&[("log.retention.hours", "-1")])).retention_age, None);
}

#[test]
fn logs_begin_their_segments_at_different_times() {
    let effective = topic(&[("segment.ms", "1000"), ("segment.jitter.ms", "5000")]);
    let effective = effective.resolve(&BrokerSettings::default());
    let ages: BTreeSet<_> =
        (1..100).map(|log| effective.log_settings("t", 0, LogId(log)).segment_age).collect();
    assert!(ages.len() > 50, "{ages:?}");
    assert!(ages.iter().all(|age| !age.is_zero() && *age <= Duration::from_secs(1)), "{ages:?}");
}

#[test]
fn a_batch_is_never_larger_than_a_request() {
    let small = broker(&[("memory.budget", "32MiB")]);
    let settings = topic(&[("max.message.bytes", "2147483647")]);
    assert_eq!(settings.resolve(&small).max_message_bytes, 8 << 20);
    assert_eq!(settings.resolve(&BrokerSettings::default()).max_message_bytes, 64 << 20);
}

#[test]
fn every_valid_value_can_be_resolved() {
    for setting in TOPIC {
        for number in [i64::MIN, i32::MIN.into(), -2, -1, 0, 1, 4, 1 << 20, i32::MAX.into(), i64::MAX] {
            if let Ok(settings) = TopicSettings::validate([(setting.name, Some(number.to_string()))]) {
                settings.resolve(&BrokerSettings::default());
            }
        }
    }
}

#[test]
fn awaited_groups_hold_the_logs_of_a_topic_but_not_of_its_view() {
    let holds = |settings: &TopicSettings| {
        let log = settings.resolve(&broker(&[])).log_settings("t", 0, LogId(1));
        (log.kept_from.is_some(), log.is_expendable)
    };
    let waiting = topic(&[(WAIT_FOR_GROUPS, "a, b")]);
    assert_eq!(Vec::from_iter(awaited_groups(&waiting)), ["a", "b"]);
    assert_eq!(holds(&waiting), (true, false));
    assert_eq!(holds(&waiting.of_view("t", 1, &broker(&[]))), (false, true));
    assert_eq!(holds(&topic(&[(WAIT_FOR_GROUPS, "")])), (false, true));
}
