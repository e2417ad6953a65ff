//! Reading, searching and following.

use std::{collections::BTreeSet, fs, net::TcpListener};

use ottla_protocol::{
    ErrorCode, Records,
    messages::{
        end_txn::EndTxnRequest,
        init_producer_id::InitProducerIdRequest,
        produce::{PartitionProduceData, ProduceRequest, TopicProduceData},
    },
};
use ottla_records::{
    BatchBuilder, Compression, NewRecord, ProducerEpoch, ProducerId, RecordBatch, Sequence, TimestampMs,
    convert::recompress,
};
use ottla_testing_internal::eventually;

use super::*;
use crate::http::queues::client;

/// Appends a batch to the topic `t`. The value of each record is its time.
pub(super) fn append(
    web: &Web,
    index: i32,
    mut batch: BatchBuilder,
    transaction: Option<&str>,
    times: &[i64],
) {
    for time in times {
        let value = time.to_string();
        batch
            .push(&NewRecord {
                timestamp: TimestampMs(*time),
                value: Some(value.as_bytes()),
                ..Default::default()
            })
            .unwrap();
    }
    store(web, index, Records::Bytes(batch.build().unwrap()), transaction);
}

/// Appends a batch to the topic `t` with these values.
pub(crate) fn append_values(web: &Web, compression: Compression, values: &[&str]) {
    let mut batch = BatchBuilder::new();
    for value in values.iter().map(|it| Some(it.as_bytes())) {
        batch.push(&NewRecord { timestamp: TimestampMs(1), value, ..Default::default() }).unwrap();
    }
    let batch = RecordBatch::parse(batch.build().unwrap()).unwrap();
    store(web, 0, Records::Bytes(recompress(&batch, compression, usize::MAX / 2).unwrap()), None);
}

fn store(web: &Web, index: i32, records: Records, transaction: Option<&str>) {
    let partition_data = vec![PartitionProduceData { index, records, ..Default::default() }];
    let topic_data = vec![TopicProduceData { name: "t".into(), partition_data, ..Default::default() }];
    let request = ProduceRequest {
        acks: -1,
        transactional_id: transaction.map(Into::into),
        topic_data,
        ..Default::default()
    };
    assert_eq!(
        web.broker.client().call(12, &request).responses[0].partition_responses[0].error_code,
        ErrorCode::NONE
    );
}

/// One field of all records of the topic `t`, page by page.
fn paged(web: &Web, query: &str, field: &str) -> Vec<i64> {
    let mut all = Vec::new();
    let mut cursor = String::new();
    loop {
        let (records, end) = read(web, "t", &format!("{query}&cursor={cursor}"));
        all.extend(records.as_array().unwrap().iter().map(|it| it[field].as_i64().unwrap()));
        if end["reason"] == "complete" {
            return all;
        }
        cursor = end["cursor"].as_str().unwrap().into();
    }
}

/// Expects these values in both orders, with small and large pages.
#[track_caller]
fn check(web: &Web, query: &str, field: &str, expected: impl IntoIterator<Item = i64>) {
    let mut expected = Vec::from_iter(expected);
    for order in ["oldest", "newest"] {
        for limit in [expected.len() / 7 + 1, 100_000] {
            assert_eq!(paged(web, &format!("{query}&order={order}&limit={limit}"), field), expected);
        }
        expected.reverse();
    }
}

#[test]
fn partitions_are_merged_by_time_and_cursors_miss_nothing() {
    let web = Web::start(&[]);
    // With so many partitions, each has space for fewer matches than a batch has.
    create(&web, "t", 200, json!({"retention.ms": -1}));
    for (partition, batch) in [(0, 17), (1, 60), (2, 200)] {
        for times in Vec::from_iter((partition..600).step_by(3)).chunks(batch) {
            append(&web, partition as i32, BatchBuilder::new(), None, times);
        }
    }
    check(&web, "", "time", 0..600);
    check(
        &web,
        "value=7&any=3",
        "time",
        (0..600).filter(|it| ['7', '3'].iter().all(|digit| it.to_string().contains(*digit))),
    );
    assert_eq!(paged(&web, "time=3&limit=3", "time"), [3, 2, 1, 0]);
    assert_eq!(paged(&web, "time=598&order=oldest", "time"), [598, 599]);
    assert_eq!(paged(&web, "partition=1&offset=2&limit=1", "time"), [7, 4, 1]);
    let (none, end) = read(&web, "t", "key=7");
    assert_eq!(
        json!([none, end["records"], end["bytes"], end["fraction"]]),
        json!([[], 600, web.get("/api/v1/topics/t")["bytes"], 1.0])
    );
    let end = read(&web, "t", "limit=150").1;
    assert_eq!(end["fraction"], 0.25);
    let reversed = format!("order=oldest&cursor={}", end["cursor"].as_str().unwrap());
    assert_eq!(
        [&reversed, "offset=1", "partition=200"].map(|it| web.status(&format!("{TOPICS}/t/records?{it}"))),
        [400, 400, 404]
    );
}

#[test]
fn downloads_and_pages_merge_large_compressed_batches() {
    // The later values need escapes, so their lines are much longer than a step expects.
    for memory in ["32MiB", "256MiB"] {
        let web = Web::start(&["--memory", memory]);
        create(&web, "t", 4, json!({"retention.ms": -1}));
        for partition in 0..4 {
            let mut batch = BatchBuilder::new();
            for time in (partition..6000_i64).step_by(4) {
                let padding = if time < 3000 { "x" } else { "\u{1}" }.repeat(500);
                let value = format!("{}{padding}", time.wrapping_mul(0x1e37_79b9_7f4a_7c15));
                let value = Some(value.as_bytes());
                batch.push(&NewRecord { timestamp: TimestampMs(time), value, ..Default::default() }).unwrap();
            }
            let mut zstd = ottla_records::Compressor::new(Compression::Zstd).unwrap();
            store(&web, partition as i32, Records::Bytes(batch.build_compressed(&mut zstd).unwrap()), None);
        }
        let times =
            |query| Vec::from_iter(lines(&web, "t", query).map(|it| it["timestamp"].as_i64().unwrap()));
        assert_eq!(times("format=jsonl"), Vec::from_iter(0..6000));
        assert_eq!(times("format=jsonl&order=newest&limit=5000"), Vec::from_iter((1000..6000).rev()));
        assert_eq!(paged(&web, "order=oldest&limit=900", "time"), Vec::from_iter(0..6000));
        assert_eq!(paged(&web, "order=newest&limit=900", "time"), Vec::from_iter((0..6000).rev()));
    }
}

#[test]
fn a_search_keeps_within_its_times_and_goes_on_after_its_last_page() {
    let web = Web::start(&[]);
    create(&web, "t", 1, json!({"retention.ms": -1}));
    for times in [&[10, 20][..], &[50, 15, 30], &[70, 40, 5]] {
        append(&web, 0, BatchBuilder::new(), None, times);
    }
    check(&web, "since=30", "time", [50, 30, 70, 40]);
    check(&web, "since=20&until=1970-01-01T00:00:00.04Z", "time", [20, 30, 40]);
    check(&web, "since=71", "time", []);
    assert_eq!(paged(&web, "time=30&order=oldest&limit=1", "time"), [50, 30, 70, 40]);
    for wrong in ["since=1700000000", "until=2026-03-01"] {
        assert_eq!(web.status(&format!("{TOPICS}/t/records?{wrong}")), 400);
    }
    let end = read(&web, "t", "order=oldest").1;
    append(&web, 0, BatchBuilder::new(), None, &[80]);
    let (later, _) = read(&web, "t", &format!("order=oldest&cursor={}", end["cursor"].as_str().unwrap()));
    assert_eq!(column(&later, "/time"), json!([80]));
}

#[test]
fn only_committed_records_show() {
    let web = Web::start(&[]);
    create(&web, "t", 1, json!({"retention.ms": -1}));
    let mut client = web.broker.client();
    let transactional_id = Some("x".into());
    let init = client.call(
        1,
        &InitProducerIdRequest { transactional_id, transaction_timeout_ms: 600_000, ..Default::default() },
    );
    let producer_id = init.producer_id;
    let mut producer_epoch = init.producer_epoch;
    for (time, outcome) in [(10, Some(false)), (20, Some(true)), (30, Some(false)), (40, None)] {
        let batch = BatchBuilder::new().transactional().producer(
            ProducerId(producer_id),
            ProducerEpoch(producer_epoch),
            Sequence(0),
        );
        append(&web, 0, batch, Some("x"), &[time, time + 1]);
        append(&web, 0, BatchBuilder::new(), None, &[time + 2]);
        if let Some(committed) = outcome {
            let end = EndTxnRequest {
                transactional_id: "x".into(),
                producer_id,
                producer_epoch,
                committed,
                ..Default::default()
            };
            producer_epoch = client.call(5, &end).producer_epoch;
        }
    }
    check(&web, "", "time", [12, 20, 21, 22, 32]);
    check(&web, "uncommitted=true", "time", (10..43).filter(|it| it % 10 < 3));

    let end = read(&web, "t", "value=42").1;
    assert!(
        end["hidden"] == 3 && end["warning"].as_str().unwrap().contains("open transactions hide"),
        "{end}"
    );
    let last = lines(&web, "t", "format=jsonl").last().unwrap();
    assert!(last["error"].as_str().unwrap().starts_with("the file is incomplete: open transactions hide"));
    let (records, end) = read(&web, "t", "uncommitted=true&order=oldest&grep=[12]$");
    let marks = json!(["aborted", null, null, null, "aborted", null, "pending", null]);
    assert_eq!((column(&records, "/transaction"), &end["warning"]), (marks, &Value::Null));
}

#[test]
fn gaps_of_compaction_are_crossed() {
    let web = Web::start(&["--set", "log.cleaner.backoff.ms=20"]);
    create(
        &web,
        "t",
        1,
        json!({"cleanup.policy": "compact", "segment.ms": 1, "min.cleanable.dirty.ratio": 0}),
    );
    for first in ["a", "same", "same", "b"] {
        send(
            &web,
            "t",
            (0..500).map(|at| json!({"key": if at == 7 { first } else { "same" }, "value": "old"})).collect(),
        );
    }
    assert!(eventually(|| {
        send(&web, "t", json!([{"key": "same", "value": "new".repeat(30_000)}]));
        read(&web, "t", "value=old&limit=3").0[2].is_null()
    }));
    check(&web, "value=old", "offset", [7, 1507]);
}

#[test]
fn matches_that_are_removed_during_a_search_do_not_count_towards_its_limit() {
    let web = Web::start(&[]);
    create(&web, "t", 1, json!({"retention.ms": -1}));
    // The search finds all records of this batch at once, but the socket has space for only some of them.
    let mut batch = BatchBuilder::new();
    let value = vec![b'x'; 200_000];
    for _ in 0..100 {
        batch
            .push(&NewRecord { timestamp: TimestampMs(1), value: Some(&value), ..Default::default() })
            .unwrap();
    }
    let mut zstd = ottla_records::Compressor::new(Compression::Zstd).unwrap();
    store(&web, 0, Records::Bytes(batch.build_compressed(&mut zstd).unwrap()), None);
    append(&web, 0, BatchBuilder::new(), None, &[2; 100]);
    let mut found = lines(&web, "t", "order=oldest&full=true&limit=100").filter(|it| it["type"] == "record");
    assert_eq!(found.next().unwrap()["offset"], 0);
    client(&web, "topic delete-records t --before 100 -p 0 --yes");
    assert_eq!(found.count(), 99);
}

/// Writes the keys 0 to 199. A socket has space for only some of their lines, so a download waits for its client.
fn write_large_table(web: &Web) {
    let value = vec![b'x'; 100_000];
    for keys in Vec::from_iter(0..200).chunks(10) {
        let mut batch = BatchBuilder::new();
        for key in keys.iter().map(i32::to_string) {
            let (key, value) = (Some(key.as_bytes()), Some(&value[..]));
            batch.push(&NewRecord { timestamp: TimestampMs(1), key, value, ..Default::default() }).unwrap();
        }
        let mut zstd = ottla_records::Compressor::new(Compression::Zstd).unwrap();
        store(web, 0, Records::Bytes(batch.build_compressed(&mut zstd).unwrap()), None);
    }
}

#[test]
fn a_reader_learns_that_deletion_has_overtaken_it() {
    let web = Web::start(&[]);
    create(&web, "t", 1, json!({"retention.ms": -1}));
    write_large_table(&web);
    let download = lines(&web, "t", "format=jsonl");
    let page = read(&web, "t", "order=oldest&limit=1").1;
    client(&web, "topic delete-records t --before 199 -p 0 --yes");

    let warning = "some records were deleted before the search reached them, the first in partition 0";
    assert_eq!(download.last().unwrap()["error"], format!("the file is incomplete: {warning}"));
    let (records, end) =
        read(&web, "t", &format!("order=oldest&cursor={}", page["cursor"].as_str().unwrap()));
    assert_eq!(json!([column(&records, "/offset"), end["warning"]]), json!([[199], warning]));
    assert_eq!(read(&web, "t", "order=oldest&offset=0").1["warning"], Value::Null);
}

#[test]
fn a_download_has_the_keys_that_compaction_moves_to_its_end() {
    let web = Web::start(&["--set", "log.cleaner.backoff.ms=20"]);
    create(&web, "t", 1, json!({"cleanup.policy": "compact", "max.compaction.lag.ms": 1}));
    write_large_table(&web);
    let download = lines(&web, "t", "format=jsonl");
    let backwards = lines(&web, "t", "format=jsonl&order=newest");
    send(&web, "t", (0..199).map(|key| json!({"key": key.to_string(), "value": "new"})).collect());
    assert!(eventually(|| read(&web, "t", "order=oldest&limit=1").0[0]["offset"] == 199));

    let keys = BTreeSet::from_iter(download.map(|it| it["key"].as_str().unwrap().parse::<i32>().unwrap()));
    assert_eq!(keys, BTreeSet::from_iter(0..200));
    assert!(backwards.last().unwrap()["error"].as_str().unwrap().ends_with("some keys may be missing"));
    // Gaps alone are no reason for a warning.
    assert!(lines(&web, "t", "format=jsonl&order=newest").all(|it| it["error"].is_null()));
}

#[test]
fn a_key_that_is_replaced_during_its_lookup_is_found() {
    let registry = TcpListener::bind("127.0.0.1:0").unwrap();
    let web =
        Web::start(&["--set", &format!("schema.registry.url=http://{}", registry.local_addr().unwrap())]);
    create(&web, "t", 1, json!({"cleanup.policy": "compact,delete"}));
    send(&web, "t", json!([{"key": "k", "value": "\0\0\0\0\x01\x54"}]));
    // This search waits a second for the silent registry, and the lookup waits for its turn.
    let _search = lines(&web, "t", "");
    let _request = registry.accept().unwrap();
    let mut lookup = web.request("GET", &format!("{TOPICS}/t/last?key=k"), &[], &[]);
    send(&web, "t", json!([{"key": "k", "value": "new"}]));
    client(&web, "topic delete-records t --before 1 -p 0 --yes");
    let answer = lookup.body_mut().read_to_string().unwrap();
    assert_eq!(answer.matches(r#""type":"record""#).count(), 1, "{answer}");
}

#[test]
fn a_late_timestamp_hides_no_earlier_one() {
    let web = Web::start(&[]);
    create(&web, "t", 1, json!({"retention.ms": -1}));
    append(&web, 0, BatchBuilder::new(), None, &[1, 99, 2, 3, 50, 4, 60]);
    assert_eq!(paged(&web, "time=4&limit=1", "time"), [4, 3, 2, 1]);
}

#[test]
fn a_search_finds_an_old_timestamp_behind_later_segments() {
    let web = Web::start(&[]);
    create(&web, "t", 1, json!({"retention.ms": -1, "segment.bytes": "1MiB"}));
    append(&web, 0, BatchBuilder::new(), None, &[1]);
    let mut times = (10..).step_by(10);
    assert!(eventually(|| {
        let mut batch = BatchBuilder::new();
        let timestamp = TimestampMs(times.next().unwrap());
        batch.push(&NewRecord { timestamp, value: Some(&vec![0; 900_000]), ..Default::default() }).unwrap();
        append(&web, 0, batch, None, &[]);
        let files = fs::read_dir(web.dir.path().join("ottla-data/logs/1")).into_iter().flatten().flatten();
        files.filter(|it| it.path().extension().is_some_and(|it| it == "log")).count() > 4
    }));
    append(&web, 0, BatchBuilder::new(), None, &[times.next().unwrap(), 2]);
    let (found, end) = read(&web, "t", "time=5");
    assert_eq!((column(&found, "/time"), &end["warning"]), (json!([2, 1]), &Value::Null));
    let file = super::search::text(&web, "t/records?time=5&order=newest&format=jsonl");
    let lines = Value::from_iter(file.lines().map(|it| it.parse::<Value>().unwrap()));
    assert_eq!(column(&lines, "/value"), json!(["2", "1"]));
}

#[test]
fn a_batch_that_is_too_large_to_decompress_is_skipped() {
    let web = Web::start(&["--memory", "32MiB"]);
    create(&web, "t", 1, json!({"retention.ms": -1}));
    append(&web, 0, BatchBuilder::new(), None, &[1]);
    let mut batch = BatchBuilder::new();
    let value = vec![b'x'; 9 << 20];
    batch.push(&NewRecord { timestamp: TimestampMs(2), value: Some(&value), ..Default::default() }).unwrap();
    let mut zstd = ottla_records::Compressor::new(Compression::Zstd).unwrap();
    store(&web, 0, Records::Bytes(batch.build_compressed(&mut zstd).unwrap()), None);
    append(&web, 0, BatchBuilder::new(), None, &[3]);
    let (found, end) = read(&web, "t", "");
    assert_eq!(column(&found, "/time"), json!([3, 1]));
    let error = "t-0: the record at offset 1 needs a memory.budget of at least 73 MiB";
    assert_eq!(end["warning"], format!("some records were skipped, the first in {error}"));
}

#[test]
fn a_line_that_is_too_long_is_cut_in_a_search_and_skipped_in_a_file() {
    let web = Web::start(&["--memory", "32MiB"]);
    create(&web, "t", 1, json!({"retention.ms": -1, "max.message.bytes": 8 << 20}));
    // Each byte of the first record has an escape of six bytes.
    for (key, byte, bytes) in [("a", 0, 7 << 19), ("b", b'x', 6 << 20), ("c", b'x', 1)] {
        let mut batch = BatchBuilder::new();
        let value = vec![byte; bytes];
        let (key, value) = (Some(key.as_bytes()), Some(&value[..]));
        batch.push(&NewRecord { timestamp: TimestampMs(1), key, value, ..Default::default() }).unwrap();
        store(&web, 0, Records::Bytes(batch.build().unwrap()), None);
    }
    let (found, end) = read(&web, "t", "full=true");
    assert_eq!(
        json!([column(&found, "/offset"), column(&found, "/value/cut")]),
        json!([[2, 1, 0], [null, null, true]])
    );
    assert_eq!(end["warning"], Value::Null);
    let file = Value::from_iter(lines(&web, "t", "format=jsonl"));
    assert_eq!(column(&file, "/key"), json!(["b", "c", null]));
    let error = "the first in t-0: the line for offset 0 needs a larger memory.budget";
    assert_eq!(file[2]["error"], format!("the file is incomplete: some records were skipped, {error}"));
}

#[test]
fn a_download_has_all_records_of_a_batch_up_to_the_limit() {
    let web = Web::start(&["--memory", "32MiB"]);
    create(&web, "t", 1, json!({"retention.ms": -1}));
    let [below, above] = [8_000_000, 9_000_000].map(|bytes| "x".repeat(bytes));
    append_values(&web, Compression::Lz4, &[&below, &above, &below, "x"]);
    let file = Value::from_iter(lines(&web, "t", "format=jsonl"));
    assert_eq!(column(&file, "/offset"), json!([0, 2, 3, null]));
    assert!(file[0]["value"] == below && file[1]["value"] == below);
    assert!(file[3]["error"].as_str().unwrap().contains("the record at offset 1 needs"), "{}", file[3]);
}

#[test]
fn followers_get_new_records_and_free_their_place() {
    let web = Web::start(&["--memory", "32MiB"]);
    create(&web, "t", 1, json!({}));
    send(&web, "t", json!([{"value": "x old"}]));
    let mut tail = lines(&web, "t", "follow=true&value=x").filter(|it| it["type"] != "progress");
    web.call("PATCH", "/api/v1/topics/t", &json!({"partitions": 2}));
    for partition in [0, 1] {
        send(&web, "t", json!([{"value": "y"}, {"value": "x new", "partition": partition}]));
        assert_eq!(tail.next().unwrap()["value"]["text"], "x new");
    }
    let others = Vec::from_iter((0..47).map(|_| lines(&web, "t", "follow=true")));
    assert_eq!(web.status("/api/v1/topics/t/records?format=csv"), 429);
    // Short searches and lookups wait for the remaining places.
    thread::scope(|scope| {
        let agent = &web.agent;
        let url = &web.url;
        for path in ["records?limit=1", "last?key=k"].into_iter().cycle().take(40) {
            scope.spawn(move || {
                let mut response = agent.get(format!("{url}{TOPICS}/t/{path}")).call().unwrap();
                let answer = response.body_mut().read_to_string().unwrap();
                assert!(answer.contains(r#""type":"end""#) && !answer.contains("error"), "{answer}");
            });
        }
    });
    drop(others);
    assert!(eventually(|| web.status("/api/v1/topics/t/records?format=csv") == 200));
    web.call("DELETE", "/api/v1/topics/t", &Value::Null);
    assert_eq!(tail.next().unwrap()["reason"], "error");
}
