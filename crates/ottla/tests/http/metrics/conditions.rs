//! The broker's conditions in `ottla doctor`, the findings and the metrics: each is caused, seen, and seen to end.

use std::{fs, os::unix::fs::FileExt};

use ottla_records::BatchBuilder;
use ottla_testing_internal::eventually;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::{
    cli::shell::Shell,
    http::{
        traffic::{self, produce, scrape},
        web::{Web, on_small_disk},
    },
    serve::process::dir,
};

/// A shell needs quotes for this name.
const DATA: &str = "it's data";
/// The second segment of partition 1 of `orders`.
const SEGMENT: &str = "logs/2/00000000000000000003.log";
const SCRUB: &str = "--set scrub.interval.ms=100";
const NO_SCRUB: &str = "--set scrub.interval.ms=-1";
const DAMAGED: &str = "storage-damaged";
const FINISHED: &str = "ottla_scrub_finished_timestamp_seconds";

#[test]
fn damage_that_a_read_finds_shows_until_the_suggested_repair() {
    let web = with_damage(NO_SCRUB);
    check(&web, DAMAGED, "");
    let samples = scrape(&web);
    assert_eq!([samples.get(FINISHED), samples.get("ottla_scrub_interval_seconds")], [None; 2]);
    assert!(shell(&web).run("ottla consume orders --from beginning -n 9 >/dev/null").contains("[exit "));

    let parent = web.dir.path().canonicalize().unwrap();
    let repair = format!(r"ottla storage repair '{}/it'\''s data'", parent.display());
    let case = format!("topic orders, partition 1, offsets 3-5|in {SEGMENT}: [..]|{repair}");
    // The read knows only where the damage begins. The scrubber then finds its end.
    assert!(eventually(|| scrape(&web).keys().any(|it| it.contains(r#"offsets="3-5""#))));
    check(&web, DAMAGED, &case);
    let web = restart(web, NO_SCRUB, || ());
    let [finding] = &check(&web, DAMAGED, &case)[..] else { panic!("expected one finding") };
    assert_eq!(
        json!([finding["severity"], finding["title"], finding["command"]]),
        json!(["error", "Stored data is damaged: topic orders, partition 1, offsets 3-5", repair])
    );
    assert!(finding["detail"].as_str().unwrap().contains(SEGMENT), "{finding}");
    let labels = format!(r#"topic="orders",partition="1",offsets="3-5",file="{SEGMENT}""#);
    let command = repair.replace('\\', r"\\");
    let end = format!(r#"{labels},command="{command}"}}"#);
    assert!(scrape(&web).keys().any(|it| it.starts_with("ottla_condition_info") && it.ends_with(&end)));
    shell(&web).check("ottla doctor | grep ^problem:", "problem: Stored data is damaged.\n[exit 6]");

    let terminal = shell(&web);
    let web = restart(web, SCRUB, || terminal.check(&format!("{repair} --yes >/dev/null 2>&1"), ""));
    assert!(eventually(|| scrape(&web).contains_key(FINISHED)));
    check(&web, DAMAGED, "");
}

#[test]
fn damage_that_the_scrubber_finds_shows_until_its_records_are_deleted() {
    for deletion in ["topic delete orders --yes", "config set --topic=orders retention.bytes=0 --yes"] {
        let web = with_damage(&format!("{SCRUB} --set log.retention.check.interval.ms=50"));
        check(&web, DAMAGED, "topic orders, partition 1, offsets 3-5|[..]");
        assert!(eventually(|| scrape(&web).contains_key(FINISHED)));
        let samples = scrape(&web);
        assert!(samples["ottla_scrub_bytes_total"] >= 1_800_000.0);
        assert_eq!(samples["ottla_scrub_interval_seconds"], 0.1);
        shell(&web).check(&format!("ottla {deletion} >/dev/null 2>&1"), "");
        check(&web, DAMAGED, "");
    }
}

#[test]
fn damage_in_a_hidden_topic_shows_without_its_name() {
    let mut web = with_damage(&format!(
        "{SCRUB} --listen SASL_PLAINTEXT://127.0.0.1:0 --set sasl.enabled.mechanisms=PLAIN \
         --set admin.password=secret --set super.users=User:ANONYMOUS"
    ));
    let shell = shell(&web);
    let doctor = format!(
        "ottla doctor -b {} -X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=PLAIN -X sasl.username=eve \
         -X sasl.password=secret",
        web.broker.addresses[1]
    );
    shell.run("echo secret | ottla user add eve");
    shell.check(&format!("{doctor} | grep ' disks '"), "skipped  disks [..]");

    // This user may not read the broker's settings.
    shell.run("ottla acl add --user eve --cluster --operation describe");
    web.log_in("eve", "secret");
    let findings = check(&web, DAMAGED, "topic orders, [..]");
    for text in [shell.run(&doctor), json!(findings).to_string()] {
        assert!(text.contains("1 hidden case") && !text.contains("topic orders"), "{text}");
    }
    shell.run("ottla acl add --user eve --topic orders --operation describe");
    assert!(shell.run(&doctor).contains("topic orders, partition 1, offsets 3-5"));
}

#[test]
#[ignore = "needs root with mount namespaces: run .ci/check-ignored"]
fn a_lack_of_inodes_gets_its_own_advice() {
    let (web, disk) = on_small_disk(&[]);
    check(&web, "inodes-low", "");
    let others = disk.join("others");
    let samples = scrape(&web);
    assert_eq!(samples["ottla_disk_inodes"], 1000.0);
    fs::create_dir(&others).unwrap();
    let create = |number: usize| fs::write(others.join(number.to_string()), "");
    (50..samples["ottla_disk_free_inodes"] as usize).try_for_each(create).unwrap();
    check(&web, "inodes-low", "/[..]|[..] of 1000 inodes are free|df -i /[..]");

    (0..1000).try_for_each(create).unwrap_err();
    shell(&web).run("ottla topic create orders");
    // The first record makes the broker prepare another WAL file.
    web.broker.client().call(9, &produce("orders", BatchBuilder::new(), 1, b"first").0);
    check(&web, "inodes-exhausted", "[..]|[..]|df -i /[..]");
    assert!(!shell(&web).run("ottla doctor -o plain").contains("disk-full"));
    assert_eq!(web.get("/api/v1/findings")["items"].as_array().unwrap().len(), 1);

    fs::remove_dir_all(others).unwrap();
    check(&web, "inodes-exhausted", "");
    check(&web, "inodes-low", "");
}

#[test]
#[ignore = "needs root with mount namespaces: run .ci/check-ignored"]
fn a_disk_limit_that_other_files_exceed_shows() {
    let (web, disk) = on_small_disk(&["--set=log.retention.disk.percent=50"]);
    check(&web, "disk-limit-exceeded", "");
    fs::write(disk.join("other"), vec![0; 128 << 20]).unwrap();
    check(
        &web,
        "disk-limit-exceeded",
        "[..]|the disk is [..] MiB above its limit of 50 %, because other [..]|du -h -d 1 /[..]",
    );
    let mounts = web.broker.proc("ns/mnt");
    let inside = web.dir.path().join("disk");
    let ottla = format!("nsenter --mount={mounts} {:?}", env!("CARGO_BIN_EXE_ottla"));
    let output =
        shell(&web).run(&format!("{ottla} storage backup {inside:?}/copy --data {inside:?}/data 2>&1"));
    assert!(output.starts_with("warning: ") && output.contains("log.retention.disk.percent=50"), "{output}");
    fs::remove_file(disk.join("other")).unwrap();
    check(&web, "disk-limit-exceeded", "");
}

#[test]
#[ignore = "needs root with mount namespaces: run .ci/check-ignored"]
fn a_disk_that_is_almost_full_shows_once() {
    let (web, disk) = on_small_disk(&[]);
    let cases = || traffic::cases(&web, "disk-almost-full");
    fs::write(disk.join("other"), vec![0; scrape(&web)["ottla_disk_free_bytes"] as usize - (25 << 20)])
        .unwrap();
    assert_eq!(
        (cases(), &web.get("/api/v1/findings")["items"][0]["kind"]),
        (1.0, &json!("disk_almost_full"))
    );
    shell(&web).check(
        "ottla doctor -o plain | grep finding | cut -f1,3,5,6",
        "disks\tdisk-full\t[..] of 256 MiB are free, and topics hold 0 MiB\tdf -h /[..]\n[exit 6]",
    );
    fs::remove_file(disk.join("other")).unwrap();
    assert_eq!(cases(), 0.0);
}

#[test]
#[cfg(target_os = "linux")]
fn open_files_near_their_limit_show() {
    use rustix::process::{Pid, Resource, Rlimit, prlimit};

    let web = Web::start(&[]);
    let clients = [(); 250].map(|()| web.broker.client());
    assert!(eventually(|| scrape(&web)["ottla_connections_opened_total"] == 250.0));
    let limit = Some(scrape(&web)["process_open_fds"] as u64 + 20);
    let pid = web.broker.proc("").trim_matches(|it: char| !it.is_ascii_digit()).parse().unwrap();
    prlimit(Pid::from_raw(pid), Resource::Nofile, Rlimit { current: limit, maximum: limit }).unwrap();
    check(&web, "open-files", "broker 0|[..] of [..] are open|");
    let info = r#"ottla_condition_info{code="open-files",severity="warning",what="#;
    assert_eq!(scrape(&web).keys().filter(|it| it.starts_with(info)).count(), 1);
    drop(clients);
    check(&web, "open-files", "");
}

/// Waits for the cases of a condition, each a line `subject|detail|command` of the doctor. Returns their findings.
#[track_caller]
fn check(web: &Web, code: &str, cases: &str) -> Vec<Value> {
    let count = cases.lines().count();
    assert!(eventually(|| traffic::cases(web, code) == count as f64), "{}", web.get("/api/v1/findings"));
    let columns = format!(r#"awk -F '\t' -v OFS='|' '$3 == "{code}" {{ print $4, $5, $6 }}'"#);
    shell(web).check(&format!("ottla doctor -o plain --timeout 50s >report; {columns} report"), cases);
    let mut findings = web.get("/api/v1/findings")["items"].as_array().unwrap().clone();
    findings.retain(|it| it["kind"] == code.replace('-', "_"));
    assert_eq!(findings.len(), count);
    findings
}

fn shell(web: &Web) -> Shell {
    Shell::new(web.broker.addresses[0])
}

fn arguments(flags: &str) -> Vec<&str> {
    ["--listen", "PLAINTEXT://127.0.0.1:0", "--data", DATA].into_iter().chain(flags.split(' ')).collect()
}

fn restart(web: Web, flags: &str, meanwhile: impl FnOnce()) -> Web {
    web.broker.stop(Signal::TERM);
    meanwhile();
    Web::start_in(web.dir, &arguments(flags))
}

/// A broker with three segments of three records each, of which [`SEGMENT`] is damaged.
fn with_damage(flags: &str) -> Web {
    let web = Web::start_in(dir(), &arguments(NO_SCRUB));
    shell(&web).run("ottla topic create orders -p 2 --set segment.bytes=1048576 --set retention.ms=-1");
    let (mut request, _) = produce("orders", BatchBuilder::new(), 3, &vec![7; 300_000]);
    request.topic_data[0].partition_data[0].index = 1;
    for _ in 0..3 {
        web.broker.client().call(9, &request);
    }
    let segment = web.dir.path().join(DATA).join(SEGMENT);
    // A stop leaves unflushed records in the WAL.
    assert!(eventually(|| fs::metadata(&segment).is_ok_and(|it| it.len() >= 900_000)));
    restart(web, flags, || {
        fs::File::options().write(true).open(segment).unwrap().write_all_at(b"damage", 1000).unwrap();
    })
}
