//! Replays the fuzzer's corpus, and checks the seeds in it.

use ottla_records::batch::{APPEND_TIME_FLAG, DELETE_HORIZON_FLAG, HEADER_SIZE, MAGIC_AT};

use ottla_records::Compression;

use crate::checks::check_batches;
use crate::compressed::CODECS;
use crate::compressed_hostile::{compressed, text};
use crate::compression_checks::check_compression;
use crate::conversion_checks::{check_conversions, mend};
use crate::forge::{fix_crc, valid, with, with_payload};
use crate::golden;
use crate::old_formats::NewMessage;
use ottla_fuzz_checks::corpus::{check_seed, replay};

#[test]
fn batches_of_the_corpus_are_handled() {
    assert!(replay("batches", check_batches) >= 10, "the corpus is missing");
}

/// Seeds for the fuzzer: one batch of each kind.
#[test]
fn seeds_exist_for_every_kind_of_batch() {
    let valid = valid();
    let mut latest = with_payload(1, &[12, 0, 0, 0, 1, 1, 0]);
    latest[27..43].copy_from_slice(&[i64::MAX.to_be_bytes(); 2].concat());
    fix_crc(&mut latest);
    let attributes = |flags: i16| with(21, &flags.to_be_bytes());
    for (name, bytes) in [
        ("plain", golden::bytes(golden::PLAIN).to_vec()),
        ("commit", golden::bytes(golden::COMMIT).to_vec()),
        ("abort", golden::bytes(golden::ABORT).to_vec()),
        ("header-keys", valid.clone()),
        ("two", [&valid[..], &valid].concat()),
        ("torn", [&valid[..], &valid[..70]].concat()),
        ("no-records", with_payload(0, &[])),
        (
            "many-records",
            with_payload(40, &(0..40).flat_map(|at| [12, 0, 0, 2 * at, 1, 1, 0]).collect::<Vec<_>>()),
        ),
        ("false-count", with_payload(i32::MAX, &[12, 0, 0, 0, 1, 1, 0])),
        ("false-header-count", with_payload(1, &[20, 0, 0, 0, 1, 1, 0xfe, 0xff, 0xff, 0xff, 0x0f])),
        ("padded-numbers", with_payload(1, &[22, 0, 0x80, 0x80, 0, 0x80, 0, 1, 0x81, 0x80, 0, 0])),
        ("gzip", attributes(1)),
        ("no-codec", attributes(7)),
        ("append-time", attributes(APPEND_TIME_FLAG)),
        ("delete-horizon", attributes(DELETE_HORIZON_FLAG)),
        ("greatest-timestamp", latest),
        ("format-0", with(MAGIC_AT, &[0])),
        ("format-1", with(MAGIC_AT, &[1])),
    ] {
        check_seed("batches", name, &bytes);
    }
}

#[test]
fn compressed_records_of_the_corpus_are_handled() {
    assert!(replay("compression", check_compression) >= 10, "the corpus is missing");
}

/// Seeds for the fuzzer: several payloads for each codec, after a byte for the codec and one for the piece
/// size.
#[test]
fn seeds_exist_for_every_codec() {
    for codec in CODECS {
        for (name, plain) in [("text", text(600)), ("zeros", vec![0; 3000]), ("nothing", vec![])] {
            check_seed("compression", &format!("{codec}-{name}"), &seed(codec, &compressed(codec, &plain)));
        }
        let [first, second] = [&b"first"[..], b"second"].map(|plain| compressed(codec, plain));
        check_seed("compression", &format!("{codec}-twice"), &seed(codec, &[first, second].concat()));
    }
    check_seed("compression", "snappy-block", &seed(Compression::Snappy, b"\x0a\x24ten bytes!"));
    check_seed("compression", "none", &seed(Compression::None, b"as it is"));
}

#[test]
fn conversions_of_the_corpus_are_handled() {
    assert!(replay("conversions", check_conversions) >= 10, "the corpus is missing");
}

/// Seeds for the fuzzer: messages of each format and records, for each codec, with much memory and with
/// little.
#[test]
fn seeds_exist_for_every_conversion() {
    let message = |offset: i64, magic: u8, value: &[u8]| {
        let key = Some(&b"key"[..]);
        NewMessage { offset, magic, attributes: 0, timestamp: 5 - offset, key, value: Some(value) }.to_bytes()
    };
    let records = valid();
    for choice in 0..16 {
        let magic = choice >> 2 & 1;
        let messages = [message(0, magic, b"one"), message(1, magic, &text(300))].concat();
        assert_eq!(mend(&messages, magic), messages);
        for (name, count, bytes) in [("messages", 2, &messages[..]), ("records", 3, &records[HEADER_SIZE..])]
        {
            let seed = [&[choice | 0xf0, count], bytes].concat();
            check_seed("conversions", &format!("{name}-{choice}"), &seed);
        }
    }
}

fn seed(codec: Compression, payload: &[u8]) -> Vec<u8> {
    [&[codec as u8, 7], payload].concat()
}
