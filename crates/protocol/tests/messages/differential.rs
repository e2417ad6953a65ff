//! Compares the crate with the oracle and with `kafka-protocol`, on random values of every message.

use bytes::Bytes;

use crate::{
    registry::{Case, Failure, cases},
    schema::{SCHEMAS, Schema},
    value::{self, Random, Value},
};

/// The number of values per message and version, unless `OTTLA_MESSAGE_VALUES` is set.
const VALUES_PER_VERSION: u64 = 5;

pub fn values_per_version() -> u64 {
    std::env::var("OTTLA_MESSAGE_VALUES").map_or(VALUES_PER_VERSION, |text| text.parse().expect("a number"))
}

fn each_value(mut check: impl FnMut(&Case, &Schema, i16, &Value, &Bytes)) {
    for case in cases() {
        let schema = &SCHEMAS[case.name];
        let key = case.kind.key().map_or(0, |key| key.0 as u64);
        for version in case.versions.clone() {
            for seed in 0..values_per_version() {
                let mut random = Random(seed << 32 | (version as u64) << 16 | key);
                let value = value::random(schema, version, &mut random);
                let bytes =
                    value::encode(schema, &value, version).expect("the value was generated for this version");
                check(&case, schema, version, &value, &Bytes::from(bytes));
            }
        }
    }
}

#[test]
fn decoded_messages_are_encoded_to_the_same_bytes() {
    each_value(|case, _, version, value, bytes| {
        let ours = (case.ours)(bytes, version, version).unwrap_or_else(|failure| {
            panic!("{} v{version}: {failure}\n{value:?}", case.name);
        });
        assert_eq!(ours, bytes, "{} v{version}\n{value:?}", case.name);
        let mut compared = 0;
        for (_, theirs) in case.theirs.iter().filter(|(versions, _)| versions.contains(&version)) {
            let theirs = theirs(bytes, version, version).unwrap_or_else(|failure| {
                panic!("{} v{version}: kafka-protocol: {failure}\n{value:?}", case.name);
            });
            assert_eq!(theirs, bytes, "{} v{version}: kafka-protocol\n{value:?}", case.name);
            compared += 1;
        }
        let newest = case.theirs.iter().map(|(versions, _)| *versions.end()).max();
        assert!(compared > 0 || Some(version) > newest, "{} v{version} is compared with nothing", case.name);
    });
}

/// Fields whose default is null here, but not in Kafka, because null is the usual value: all topics, no
/// transactions.
const NULL_BY_DEFAULT: [&str; 2] = ["MetadataRequest", "InitProducerIdRequest"];

/// If no field is set, the encoding is the same as Kafka's.
#[test]
fn an_unset_message_has_the_defaults_of_kafka() {
    for case in cases().iter().filter(|case| !NULL_BY_DEFAULT.contains(&case.name)) {
        let schema = &SCHEMAS[case.name];
        for version in case.versions.clone() {
            let expected =
                value::encode(schema, &value::unset(schema), version).expect("the defaults can be encoded");
            let ours = (case.our_default)(version).unwrap_or_else(|failure| {
                panic!("{} v{version}: {failure}", case.name);
            });
            assert_eq!(ours, expected, "{} v{version}", case.name);
        }
    }
}

/// Encodes values of one version in another version. This tests defaults, ignorable fields and null.
#[test]
fn other_versions_produce_the_same_bytes_or_errors_as_kafka() {
    let mut expressed = 0;
    let mut refused = 0;
    each_value(|case, schema, version, value, bytes| {
        for other in case.versions.clone() {
            let expected = value::encode(schema, value, other);
            let context = || format!("{} v{version} in v{other}\n{value:?}", case.name);
            match ((case.ours)(bytes, version, other), &expected) {
                (Ok(ours), Ok(expected)) => assert_eq!(ours, expected, "{}", context()),
                (Err(Failure::Encode(_)), Err(value::Inexpressible)) => {}
                (ours, expected) => panic!("{ours:?} instead of {expected:?}: {}", context()),
            }
            match expected {
                Ok(_) => expressed += 1,
                Err(_) => refused += 1,
            }
        }
    });
    let least = 400 * values_per_version();
    assert!(expressed > least && refused > least, "{expressed} expressed, {refused} refused");
}

/// Checks the oracle itself, in case it shares a mistake with the crate. `kafka-protocol` writes the same
/// bytes and rejects the same values, except for tagged fields: it drops them in versions that do not support
/// them. Kafka and this crate reject those too.
#[test]
fn kafka_protocol_agrees_on_other_versions() {
    let mut expressed = 0;
    let mut refused = 0;
    let mut dropped = 0;
    each_value(|case, schema, version, value, bytes| {
        for (versions, theirs) in case.theirs.iter().filter(|(versions, _)| versions.contains(&version)) {
            for other in case.versions.clone().filter(|other| versions.contains(other)) {
                let context = || format!("{} v{version} in v{other}\n{value:?}", case.name);
                match ((case.ours)(bytes, version, other), theirs(bytes, version, other)) {
                    (Ok(ours), Ok(theirs)) => {
                        assert_eq!(ours, theirs, "{}", context());
                        expressed += 1;
                    }
                    (Err(_), Err(_)) => refused += 1,
                    (Err(_), Ok(_)) if value::encode(schema, value, other).is_err() => dropped += 1,
                    (ours, theirs) => panic!("{ours:?} and {theirs:?}: {}", context()),
                }
            }
        }
    });
    let least = 400 * values_per_version();
    assert!(expressed > least && refused > least / 2, "{expressed} expressed, {refused} refused");
    assert!(dropped < expressed / 4, "{dropped} dropped");
}
