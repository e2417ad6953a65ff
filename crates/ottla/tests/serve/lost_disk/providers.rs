//! A backup and its restore on a mock with the habits of each provider in `docs/reference/buckets.md`.

use std::{fs, process::Stdio};

use ottla_testing_internal::{
    Process, Signal, eventually, refusing_address,
    servers::{Habits, ListOrder, S3Mock, Support},
};

use crate::{
    cli::shell::Shell,
    http::web::Web,
    serve::process::{Ottla, binary, command, dir},
};

const FLAGS: [&str; 5] = [
    "--listen=127.0.0.1:0",
    "--set=http.listen=127.0.0.1:0",
    "--set=bucket.interval.ms=100",
    "--bucket",
    S3Mock::URL,
];
const UNFENCED: &str = "--set=bucket.unfenced=true";

/// The expected outcome of the start and of doctor.
#[derive(Clone, Copy, PartialEq)]
enum Verdict {
    Works,
    NeedsUnfenced,
    Refused(&'static str),
}

fn providers() -> Vec<(&'static str, Habits, Verdict)> {
    use Support::{Ignored, Refused};
    use Verdict::{NeedsUnfenced, Works};
    // Short pages make even a new bucket need several.
    let plain = Habits { page_keys: Some(2), ..Habits::default() };
    let versioned = Habits { keeps_versions: true, ..plain };
    let by_hash = Habits { order: ListOrder::Hash, ..plain };
    let by_time = Habits { order: ListOrder::Time, starts_only_after_objects: true, ..plain };
    vec![
        ("Amazon with Object Lock", Habits { locks_versions: true, conflicts: 2, ..versioned }, Works),
        ("S3 Express", Habits { start_after: Refused, ..by_hash }, Works),
        ("R2", Habits { limits_writes: true, crc32c: Refused, ..plain }, Works),
        ("R2 with a lock", Habits { locks_objects: true, ..plain }, Verdict::Refused("ObjectLocked")),
        ("B2", Habits { conditions: Refused, locks_versions: true, ..versioned }, NeedsUnfenced),
        (
            "Wasabi or Ceph, with only an MD5",
            Habits { crc32c: Ignored, locks_versions: true, ..versioned },
            Works,
        ),
        ("Garage", Habits { conditions: Ignored, ..plain }, NeedsUnfenced),
        ("Storj", by_hash, Works),
        (
            "rclone",
            Habits { conditions: Ignored, crc32c: Ignored, sends_ranges_as_ok: true, ..by_time },
            NeedsUnfenced,
        ),
        (
            "a store that refuses all uploads",
            Habits { upload_error: Some((400, "InvalidRequest")), ..plain },
            Verdict::Refused("InvalidRequest"),
        ),
        ("another region", Habits { upload_error: Some((301, "")), ..plain }, Verdict::Refused("AWS_REGION")),
    ]
}

#[test]
fn each_provider_restores_a_backup_or_is_refused_for_the_true_reason() {
    for (name, habits, verdict) in providers() {
        println!("{name}");
        let store = S3Mock::start(habits);
        let check = doctor(&store);
        match verdict {
            Verdict::Works => {
                assert_eq!(check["status"], "ok", "{check}");
                assert_eq!(
                    check.to_string().contains("keeps old versions"),
                    habits.keeps_versions,
                    "{check}"
                );
                back_up_and_restore(&store, &[]);
            }
            Verdict::NeedsUnfenced => {
                assert!(check.to_string().contains("bucket-lacks-conditional-writes"), "{check}");
                check_refused(&store, "has no conditional writes");
                back_up_and_restore(&store, &[UNFENCED]);
                assert_eq!(doctor(&store)["status"], "ok");
            }
            Verdict::Refused(reason) => {
                assert!(check["status"] == "problem" && check.to_string().contains(reason), "{check}");
                // The first refusal must leave nothing that lets the second start pass.
                (0..2).for_each(|_| check_refused(&store, reason));
            }
        }
    }
}

/// The broker starts twice, so that the newest base has the first key, but not the first time.
fn back_up_and_restore(store: &S3Mock, flags: &[&str]) {
    let start = |home: tempfile::TempDir, more: &[&str]| {
        let mut serve = command(home.path(), &[&FLAGS[..], flags, more].concat());
        Web::of(Ottla::spawn(home.path(), serve.envs(store.variables())), home)
    };
    let mut home = dir();
    for script in ["ottla topic create orders >log && echo tea", "echo cake"] {
        let web = start(home, &[]);
        Shell::new(web.broker.addresses[0]).check(&format!("{script} | ottla produce -q orders"), "");
        let findings = || web.get("/api/v1/findings");
        assert!(eventually(|| findings()["backup"]["lag_ms"] == 0), "{}", findings());
        web.broker.stop(Signal::TERM);
        home = web.dir;
    }
    let output = binary().args(["storage", "check", S3Mock::URL]).envs(store.variables()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let restored = start(dir(), &["--restore"]);
    Shell::new(restored.broker.addresses[0]).check("ottla consume orders --until end", "tea\ncake");
}

fn check_refused(store: &S3Mock, reason: &str) {
    let home = dir();
    let mut serve = command(home.path(), &FLAGS);
    let mut broker = Process::spawn(serve.envs(store.variables()).stdout(Stdio::piped())).unwrap();
    assert!(broker.read_until(&|line| line.starts_with("topics ")).is_err(), "the broker has started");
    assert!(!broker.wait().unwrap().success());
    let log = fs::read_to_string(home.path().join("log")).unwrap();
    assert!(log.lines().any(|line| line.starts_with("ottla: ") && line.contains(reason)), "{log}");
}

/// The check of the bucket. Doctor finds no broker.
fn doctor(store: &S3Mock) -> serde_json::Value {
    let address = refusing_address().to_string();
    let arguments = ["doctor", "-o", "json", "-b", &address, "--bucket", S3Mock::URL];
    let output = binary().args(arguments).envs(store.variables()).output().unwrap();
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    report["checks"].as_array().unwrap().iter().find(|it| it["name"] == "bucket").unwrap().clone()
}
