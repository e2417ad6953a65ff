//! The files of a data directory, its copy in a bucket, a spool, and the files of Apache Kafka.

#![no_main]

mod bucket;
mod data_directory;
mod kafka_directory;
mod state;

use ottla_fuzz_checks::{
    allocations,
    parsers::{self, Parser},
};
use ottla_records::{BatchHeader, batch::ATTRIBUTES_AT, crc::crc32c};

const PARSERS: &[Parser] = &[
    Parser::new("wal-header", data_directory::wal_header),
    Parser::new("wal-record", data_directory::wal_record),
    Parser::new("checkpoint", data_directory::checkpoint).with_mib(1),
    Parser::new("segment", data_directory::segment).with_mib(1),
    Parser::new("indexes", data_directory::indexes).with_mib(1),
    Parser::new("cleaned", data_directory::cleaned).with_mib(1),
    Parser::new("file-name", data_directory::file_name),
    // An import decompresses up to 64 MiB of a batch, and holds that in several forms.
    Parser::new("kafka-segment", kafka_directory::segment).with_mib(256),
    Parser::new("kafka-metadata", kafka_directory::metadata).with_mib(1),
    Parser::new("kafka-offset", kafka_directory::offset).with_mib(1),
    Parser::new("kafka-transaction", kafka_directory::transaction).with_mib(1),
    Parser::new("kafka-texts", kafka_directory::texts),
    Parser::new("backup-lengths", data_directory::backup_lengths),
    Parser::new("watermark", data_directory::watermark).with_mib(1),
    Parser::new("scrub", data_directory::scrub),
    Parser::new("topic-list", data_directory::topic_list),
    Parser::new("state-unsealed", state::without_trailers).with_mib(16),
    Parser::new("state-sealed", state::with_trailers).with_mib(16),
    Parser::new("sealed-directory", data_directory::sealed_directory).with_mib(1),
    Parser::new("bucket-cut", ottla_storage_bucket::cuts::fuzz),
    Parser::new("bucket-batches", bucket::restored_batches).with_mib(4),
    Parser::new("spool", spool),
    Parser::new("segment-times", data_directory::segment_times),
    Parser::new("bucket-encryption", ottla_storage_objects::fuzz),
];

#[global_allocator]
static ALLOCATOR: allocations::Counting = allocations::Counting;

libfuzzer_sys::fuzz_target!(init: parsers::check_seeds("files", PARSERS), |data: &[u8]| {
    parsers::check(PARSERS, data);
});

fn spool(input: &[u8]) -> bool {
    let folder = tempfile::tempdir().unwrap();
    ottla_cli::produce::fuzzing::has_spooled_lines(folder.path(), parsers::parts(input))
}

/// Corrects the checksum of each batch. A checksum that begins with a zero byte stays, so that damage occurs too.
fn with_batch_crcs(input: &[u8]) -> Vec<u8> {
    let mut bytes = input.to_vec();
    let mut at = 0;
    while at < bytes.len() {
        let header = BatchHeader::parse(&bytes[at..]).ok().filter(|it| it.crc >> 24 != 0);
        let Some(batch) = header.and_then(|it| bytes.get_mut(at..at + it.length)) else {
            at += 1;
            continue;
        };
        let crc = crc32c(&batch[ATTRIBUTES_AT..]);
        batch[ATTRIBUTES_AT - 4..ATTRIBUTES_AT].copy_from_slice(&crc.to_be_bytes());
        at += batch.len();
    }
    bytes
}
