//! Damaged payloads and schemas give valid JSON or an error about the record, and never a panic.

use fastrand::Rng;
use ottla_schema::Registry;
use ottla_sweep::sample_or_full;
use serde::de::IgnoredAny;

use crate::{
    avro, json,
    mock::{Mock, ROOT, decode},
    protobuf,
};

const CASES: [(&str, &str, &[u8]); 3] = [
    ("AVRO", avro::SCHEMA, avro::PAYLOAD),
    ("PROTOBUF", protobuf::SCHEMA, protobuf::PAYLOAD),
    ("JSON", "{}", json::PAYLOAD),
];

fn mutate(bytes: &[u8], random: &mut Rng) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    for _ in 0..random.u8(1..4) {
        let at = random.usize(..=bytes.len());
        let new = match random.u8(..4) {
            0 => vec![],
            1 => vec![random.u8(..)],
            2 => vec![0xff; random.usize(..10)],
            _ => bytes.iter().skip(random.usize(..=bytes.len())).take(random.usize(..20)).copied().collect(),
        };
        bytes.splice(at..bytes.len().min(at + random.usize(..3)), new);
    }
    bytes
}

fn is_decoded(client: &mut Registry, payload: &[u8]) -> bool {
    let result = decode(client, payload);
    match &result {
        Ok(json) => assert!(
            serde_json::from_str::<IgnoredAny>(json).is_ok() && !json.contains(char::is_control),
            "{json:?}"
        ),
        Err(error) => {
            assert!(error.is_about_record() && !error.to_string().contains(char::is_control), "{error:?}")
        }
    }
    result.is_ok()
}

#[test]
fn payloads() {
    let mock = Mock::start(None);
    let mut random = Rng::with_seed(1);
    let cases = sample_or_full(2000, 20_000);
    for (format, schema, payload) in CASES {
        mock.schema(ROOT, format, schema, &[]);
        let mut client = mock.client();
        let decoded = (0..cases).filter(|_| is_decoded(&mut client, &mutate(payload, &mut random))).count();
        assert!((cases / 40..cases * 19 / 20).contains(&decoded), "{format}: {decoded}");
    }
}

#[test]
fn schemas() {
    let mock = Mock::start(None);
    let mut random = Rng::with_seed(2);
    let cases = sample_or_full(100, 500);
    for (format, schema, payload) in &CASES[..2] {
        let decoded = (0..cases).filter(|_| {
            mock.schema(ROOT, format, &String::from_utf8_lossy(&mutate(schema.as_bytes(), &mut random)), &[]);
            is_decoded(&mut mock.client(), payload)
        });
        assert!((cases / 50..cases * 49 / 50).contains(&decoded.count()), "{format}");
    }
}
