//! Queues on a file system that has no free byte.

use std::{fs, io, path::PathBuf};

use ottla_records::BatchBuilder;
use ottla_testing_internal::eventually;
use serde_json::json;

use super::{
    queues::{ACCEPT, REJECT, RELEASE, client, waiting, work},
    traffic::{produce, scrape},
    web::{Web, on_small_disk},
};

const JOBS: usize = 2000;

#[test]
#[ignore = "needs root with mount namespaces: run .ci/check-ignored"]
fn a_queue_with_bad_jobs_drains_a_full_disk() {
    let (web, _) = fill("retention.ms=1");
    work(&web, JOBS + JOBS / 40, |offset| match offset % 40 {
        0 => REJECT,
        20 => RELEASE,
        _ => ACCEPT,
    });
    check_drains(&web, JOBS / 20);
}

#[test]
#[ignore = "needs root with mount namespaces: run .ci/check-ignored"]
fn letters_that_find_no_space_wait_and_fail_no_other_job() {
    let (web, other) = fill("retention.ms=-1");
    work(&web, JOBS, |offset| if offset % 2 == 0 { REJECT } else { ACCEPT });
    let outcomes = web.get("/api/v1/groups/q")["outcomes"].take();
    assert!(outcomes["dead"].as_u64().unwrap() < JOBS as u64 / 2 && outcomes["retried"] == 0, "{outcomes}");
    fs::remove_file(other).unwrap();
    check_drains(&web, JOBS / 2);
}

/// A queue with 40 MB of jobs, and the file that takes the rest of the disk.
fn fill(retention: &str) -> (Web, PathBuf) {
    let (web, disk) = on_small_disk(&["--set=log.retention.check.interval.ms=100"]);
    let retries = "--set share.delivery.count.limit=2 --set share.retry.backoff.ms=0";
    client(
        &web,
        &format!("queue create q -t t -p 1 --set segment.bytes=1048576 --set {retention} {retries}"),
    );
    client(&web, "topic create other -p 1");
    let mut producer = web.broker.client();
    let mut send = |topic| producer.call(9, &produce(topic, BatchBuilder::new(), 10, &[b'x'; 20_000]).0);
    (0..JOBS / 10).for_each(|_| _ = send("t"));
    let other = disk.join("other");
    io::copy(&mut io::repeat(0), &mut fs::File::create(&other).unwrap()).unwrap_err();
    while scrape(&web)["ottla_disk_full"] == 0.0 {
        send("other");
    }
    (web, other)
}

fn check_drains(web: &Web, letters: usize) {
    let group = || web.get("/api/v1/groups/q");
    assert!(eventually(|| group()["lag"] == 0 && waiting(web) == json!([])), "{} {}", group(), waiting(web));
    let outcomes = group()["outcomes"].take();
    assert_eq!([&outcomes["accepted"], &outcomes["dead"]], [JOBS - letters, letters]);
    assert_eq!(web.get("/api/v1/topics/dlq.q/partitions")["items"][0]["end"], letters);
}
