//! The commands of `docs/run/backup.md`, with a folder as the bucket.

use std::{
    fs,
    sync::atomic::{AtomicUsize, Ordering::SeqCst},
    thread,
};

use ottla_testing_internal::eventually;
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{
    check_refused,
    process::{Ottla, dir},
};
use crate::{alert_receiver::Receiver, cli::shell::Shell, http::web::Web};

const LISTEN: &str = "--listen=127.0.0.1:0";
/// Prints the names and checksums of all objects.
const OBJECTS: &str = "find bucket -type f | sort | xargs cksum";

/// A shell whose directory has the folder `bucket`.
struct Site {
    shell: Shell,
    url: String,
}

impl Site {
    fn new() -> Self {
        let shell = Shell::new("127.0.0.1:1");
        let folder = shell.dir.path().join("bucket");
        fs::create_dir(&folder).unwrap();
        Self { shell, url: format!("file://{}", folder.display()) }
    }

    /// Starts a broker with a new data directory.
    fn serve(&self, args: &[&str]) -> Web {
        Web::start(&[&["--bucket", &self.url, "--set=bucket.interval.ms=100"], args].concat())
    }

    /// Starts a broker, and returns when the bucket has two records and an offset.
    fn with_orders(&self) -> Web {
        let web = self.serve(&[]);
        let script = r"ottla topic create orders && ottla config set --topic orders retention.bytes=123456789 &&
            printf 'tea\ncake\n' | ottla produce orders && ottla consume orders --group billing -n 1";
        self.run(&web.broker, script);
        wait_for_copy(&web);
        web
    }

    /// Runs a script that must succeed.
    #[track_caller]
    fn run(&self, broker: &Ottla, script: &str) -> String {
        let output = self.shell.run(&format!("set -e; OTTLA_BOOTSTRAP={}\n{script}", broker.addresses[0]));
        assert!(!output.contains("[exit "), "{script}\n{output}");
        output
    }

    #[track_caller]
    fn check_orders(&self, broker: &Ottla) {
        let script = "ottla consume orders --until end; ottla consume orders --group billing -n 1";
        assert_eq!(self.run(broker, script), "tea\ncake\ncake\n");
        check_has(&self.run(broker, "ottla topic describe orders -o json"), &["123456789"]);
    }

    fn check_refused(&self, args: &[&str], code: i32, text: &str) {
        check_refused(
            self.shell.dir.path(),
            &[&[LISTEN, "--set=http.listen=off"], args].concat(),
            code,
            &[text],
        );
    }
}

fn status(web: &Web) -> Value {
    web.get("/api/v1/findings")["backup"].take()
}

/// Returns the moment of the copy, as a value for `--at`.
fn wait_for_copy(web: &Web) -> String {
    assert!(eventually(|| status(web)["lag_ms"] == 0), "{}", web.get("/api/v1/findings"));
    format!("@{}", status(web)["copied_at_ms"])
}

#[track_caller]
fn check_has(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{parts:?}: {text}");
}

#[test]
fn only_a_restore_takes_over_and_the_replaced_broker_stops() {
    let site = Site::new();
    let old = site.with_orders();
    assert_eq!(old.broker.line("backup"), Some(&*format!("{} (every 100ms)", site.url)));
    site.check_refused(&["--bucket", &site.url], 4, "--restore");

    // The refused start has left nothing that hinders the restore.
    let restore = || Ottla::start(site.shell.dir.path(), &["--bucket", &site.url, "--restore"]);
    // A restore waits while the owner answers.
    old.broker.signal(Signal::STOP);
    let new = restore();
    old.broker.signal(Signal::CONT);
    site.check_orders(&new);
    assert_eq!(old.broker.exit_code(), Some(5));
    assert!(!new.stop_and_read().contains("has done nothing"));
    check_has(&restore().stop_and_read(), &["--restore has done nothing"]);
}

#[test]
fn a_restore_has_each_confirmed_revocation_of_access() {
    let site = Site::new();
    let args = [
        "--bucket",
        &site.url,
        "--set=bucket.interval.ms=3600000",
        "--listen=SASL_PLAINTEXT://127.0.0.1:0",
        "--set=admin.password=the-secret",
    ];
    site.shell.run(
        r"for user in admin shop; do
            printf 'security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\nsasl.username=%s\nsasl.password=the-secret\n' $user > $user
        done",
    );
    let mut web = Web::start_in(dir(), &args);
    web.log_in("admin", "the-secret");
    assert!(eventually(|| status(&web)["copied_at_ms"].is_number()));
    let shows_access = "ottla user list -F admin -o plain; ottla acl list -F admin -o plain; \
                        if ottla topic list -F shop >/dev/null 2>&1; then echo the first password works; fi";
    site.run(&web.broker, "echo the-secret | ottla user add shop -t orders -t prices -F admin");
    for revocation in [
        "ottla acl remove --user shop --topic prices --yes -F admin",
        "ottla acl add --user shop --deny --operation write --topic orders -F admin",
        "echo another-secret | ottla user add shop --yes -F admin",
        "ottla user remove shop --yes -F admin",
    ] {
        let before = site.run(&web.broker, shows_access);
        site.run(&web.broker, revocation);
        let after = site.run(&web.broker, shows_access);
        assert_ne!(after, before, "{revocation}");
        web.broker.kill();
        web = Web::start_in(dir(), &[&args[..], &["--restore"]].concat());
        assert_eq!(site.run(&web.broker, shows_access), after, "{revocation}");
    }
}

#[test]
fn an_undelete_has_each_record_that_a_busy_topic_has_acknowledged() {
    let site = Site::new();
    let web = site.serve(&[]);
    site.run(&web.broker, "ottla topic create orders");
    wait_for_copy(&web);
    let (agent, url) = (&web.agent, format!("{}/api/v1/topics/orders/records", web.url));
    let next = AtomicUsize::new(0);
    let produce = || {
        let is_stored = |number: &usize| {
            let body = json!({ "records": [{ "value": number.to_string() }] }).to_string();
            agent.post(&url).content_type("application/json").send(body).unwrap().status() == 200
        };
        Vec::from_iter((0..10_000).map(|_| next.fetch_add(1, SeqCst)).take_while(is_stored))
    };
    let acknowledged = thread::scope(|scope| {
        let producers = [(); 4].map(|()| scope.spawn(produce));
        assert!(eventually(|| next.load(SeqCst) > 40));
        assert_eq!(web.call("DELETE", "/api/v1/topics/orders", &Value::Null), (200, json!({})));
        producers.map(|it| it.join().unwrap()).concat()
    });
    wait_for_copy(&web);
    site.run(&web.broker, "ottla storage undelete bucket orders");
    let restored = site.run(&web.broker, "ottla consume orders --until end");
    let restored = Vec::from_iter(restored.lines().map(|it| it.parse::<usize>().unwrap()));
    assert_eq!(Vec::from_iter(acknowledged.into_iter().filter(|it| !restored.contains(it))), [0usize; 0]);
}

#[test]
fn while_the_backup_fails_a_deletion_needs_consent_and_a_revocation_warns() {
    const ORDERS: &str = "/api/v1/topics/orders";
    const LACKS: &str = "an undelete would lack the newest records";
    const UNDOES: &str = "would give revoked access back";
    let site = Site::new();
    let web = site.with_orders();
    site.run(&web.broker, "ottla topic create prices; echo the-secret | ottla user add shop");
    wait_for_copy(&web);
    site.run(
        &web.broker,
        "mv bucket/.ottla-uploads away; echo 3 | ottla produce prices; echo pie | ottla produce orders",
    );

    for path in [ORDERS, "/api/v1/topics/orders/records"] {
        let (status, answer) = web.call("DELETE", path, &Value::Null);
        assert_eq!(status, 409, "{answer}");
        check_has(&answer.to_string(), &[LACKS]);
    }
    let refused = site.run(&web.broker, "ottla topic delete orders </dev/null 2>&1 || echo refused $?");
    check_has(&refused, &[LACKS, "refused 6"]);
    let script = "echo jam | ottla produce orders -q; ottla consume orders --until end";
    assert_eq!(site.run(&web.broker, script), "tea\ncake\npie\njam\n");

    let plan = web.get("/api/v1/topics/orders/deletion");
    check_has(&plan["warnings"].to_string(), &[LACKS]);
    assert_eq!(web.call("DELETE", ORDERS, &json!({ "confirm": plan["confirm"] })), (200, json!({})));
    check_has(&site.run(&web.broker, "ottla topic delete prices --yes 2>&1"), &[LACKS, "Deleted"]);

    let (status, answer) = web.call("PATCH", "/api/v1/users/shop", &json!({ "password": "another-secret" }));
    assert_eq!(status, 200, "{answer}");
    check_has(&answer["backup_warning"].to_string(), &[UNDOES]);
    for revocation in ["echo a-third-secret | ottla user add shop --yes", "ottla user remove shop --yes"] {
        check_has(&site.run(&web.broker, &format!("{revocation} 2>&1")), &[UNDOES]);
    }
    assert_eq!(web.get("/api/v1/users")["total"], 0);
}

#[test]
fn a_broker_that_stops_by_itself_sends_an_alert() {
    let site = Site::new();
    let receiver = Receiver::start();
    let [url, heartbeat] = receiver.settings();
    let old = site.serve(&["--set", &url, "--set", &heartbeat]);
    wait_for_copy(&old);
    old.broker.signal(Signal::STOP);
    let _new = Ottla::start(site.shell.dir.path(), &["--bucket", &site.url, "--restore"]);
    old.broker.signal(Signal::CONT);
    assert_eq!(old.broker.exit_code(), Some(5));
    let messages = receiver.take();
    let mut last_alerts = messages.last().expect("the broker sent no message").split(", ");
    assert!(last_alerts.any(|it| it.split(' ').eq(["begun", "broker-stopped", "bucket"])), "{messages:?}");
    check_has(&receiver.log.lock().unwrap().last_text, &["ottla storage take-bucket --data /"]);
    // A broker that lives for less than a minute must not look alive.
    assert_eq!(receiver.log.lock().unwrap().heartbeats, 0);
}

#[test]
fn a_broker_that_lost_its_bucket_while_stopped_sends_one_alert_whose_command_takes_it_back() {
    let site = Site::new();
    let receiver = Receiver::start();
    let dir = site.shell.dir.path();
    let [alerts, _] = receiver.settings();
    let args = ["--bucket", &site.url, "--set=bucket.interval.ms=100", "--set", &alerts];
    let original = Ottla::start(dir, &args);
    site.run(&original, "ottla topic create orders; echo tea | ottla produce orders");
    original.stop(Signal::TERM);
    // A moved directory needs nobody.
    site.shell.check("mv ottla-data moved", "");
    let args = [&args[..], &["--data=moved"]].concat();
    Ottla::start(dir, &args).stop(Signal::TERM);
    site.shell.check("cp -a moved clone; ottla storage keep-bucket clone > /dev/null", "");
    let clone = site.serve(&[&format!("--data={}/clone", dir.display())]);
    site.run(&clone.broker, "ottla topic delete orders --yes");
    wait_for_copy(&clone);

    receiver.take();
    (0..2).for_each(|_| site.check_refused(&args, 4, "ottla storage take-bucket"));
    let messages = receiver.take();
    assert!(matches!(&messages[..], [one] if one.contains("begun broker-stopped bucket")), "{messages:?}");
    let text = receiver.log.lock().unwrap().last_text.clone();
    let command = text.lines().find(|line| line.starts_with("ottla storage take-bucket")).expect(&text);
    check_has(&site.shell.run(command), &["nothing was changed", "[exit 6]"]);
    site.check_refused(&args, 4, "ottla storage take-bucket");
    check_has(&site.shell.run(&format!("{command} --yes")), &[&site.url]);
    let original = Ottla::start(dir, &args);
    assert_eq!(clone.broker.exit_code(), Some(5));
    site.run(&original, "echo cake | ottla produce orders");
    original.stop(Signal::TERM);
    let restored = site.serve(&["--restore"]);
    assert_eq!(site.run(&restored.broker, "ottla consume orders --until end"), "tea\ncake\n");
}

#[test]
fn a_snapshot_that_takes_the_bucket_back_reports_the_newer_data() {
    let site = Site::new();
    let dir = site.shell.dir.path();
    let args = ["--bucket", &site.url, "--set=bucket.interval.ms=100"];
    for (topic, after) in
        [("old", "cp -a ottla-data snapshot"), ("new", "rm -r ottla-data; mv snapshot ottla-data")]
    {
        let broker = Ottla::start(dir, &args);
        site.run(&broker, &format!("ottla topic create {topic}"));
        broker.stop(Signal::TERM);
        site.shell.check(after, "");
    }
    site.shell.check("ottla storage take-bucket --data ottla-data --yes > /dev/null", "");
    let output = Ottla::start(dir, &[&args[..], &["--from-snapshot"]].concat()).stop_and_read();
    check_has(&output, &["newer data existed: a broker has continued the backup"]);
}

#[test]
fn a_missing_folder_ends_a_restore_at_once() {
    let site = Site::new();
    for command in ["check", "drill", "restore --data new"] {
        let output = site.shell.run(&format!("timeout 60 ottla storage {command} {}/missing", site.url));
        check_has(&output, &["check that the folder exists", "[exit 4]"]);
    }
}

#[test]
fn a_restore_says_how_old_its_data_is_and_that_newer_data_existed() {
    let site = Site::new();
    let old = site.with_orders();
    let before = wait_for_copy(&old);
    site.run(&old.broker, "echo scone | ottla produce orders");
    old.broker.stop(Signal::TERM);
    let restore = |flags: &str| site.shell.run(&format!("ottla storage restore {} {flags}", site.url));
    let age = " old at the restore";
    let newer = "newer data existed: the backup has later restore points";
    check_has(&restore(&format!("--data early --at {before}")), &[age, newer]);
    let output = restore("--data newest");
    assert!(output.contains(age) && !output.contains("newer data"), "{output}");

    let start = |args: &[&str]| Ottla::start(site.shell.dir.path(), args);
    let output = start(&["--data=newest"]).stop_and_read();
    assert!(output.contains(age) && !output.contains("newer data"), "{output}");
    // A restart keeps both findings.
    for flags in [&["--restore", "--at", &before][..], &[]] {
        let new = start(&[&["--bucket", &site.url], flags].concat());
        check_has(
            &site.run(&new, "ottla doctor -o json || true"),
            &["data-restored", "newer-data-existed", age],
        );
        check_has(&new.stop_and_read(), &[age, newer]);
    }
}

#[test]
fn a_planned_move_causes_a_note_and_a_takeover_a_warning() {
    let site = Site::new();
    site.with_orders().broker.stop(Signal::TERM);
    let findings = |web: &Web| site.run(&web.broker, "ottla doctor -o json || true");
    let moved = site.serve(&["--restore"]);
    let text = findings(&moved);
    assert!(text.contains("every change up to") && !text.contains("data-restored"), "{text}");
    let metrics = moved.request("GET", "/metrics", &[], &[]).body_mut().read_to_string().unwrap();
    check_has(&metrics, &[r#"ottla_condition_cases{code="data-moved"} 1"#]);
    wait_for_copy(&moved);
    moved.broker.kill();
    let text = findings(&site.serve(&["--restore"]));
    assert!(text.contains("data-restored") && !text.contains("every change up to"), "{text}");
}

#[test]
fn a_copied_directory_keeps_or_leaves_the_bucket() {
    let site = Site::new();
    let start = |args: &[&str]| Ottla::start(site.shell.dir.path(), args);
    start(&["--bucket", &site.url]).stop(Signal::TERM);
    site.shell.run("cp -a ottla-data moved");
    let moved = ["--data=moved", "--bucket", &site.url];
    site.check_refused(&moved, 4, "ottla storage keep-bucket");
    check_has(&site.shell.run("ottla storage keep-bucket --data moved"), &[&site.url]);
    start(&moved).stop(Signal::TERM);

    check_has(&site.shell.run("ottla storage leave-bucket --data ottla-data"), &["has no bucket now"]);
    site.check_refused(&["--bucket", &site.url], 4, "another data directory");
    check_has(&site.shell.run("ottla storage keep-bucket ottla-data"), &["[exit 4]"]);
}

#[test]
fn a_restore_goes_back_to_before_a_deletion() {
    let site = Site::new();
    let old = site.with_orders();
    let before = wait_for_copy(&old);
    site.run(&old.broker, "ottla topic delete orders --yes");
    old.broker.stop(Signal::TERM);

    let new = site.serve(&["--restore", "--at", &before]);
    site.check_orders(&new.broker);
    let is_paused = || new.get("/api/v1/findings").to_string().contains("retention_paused");
    assert!(is_paused());
    site.run(&new.broker, "ottla config unset --all-brokers log.retention.paused --yes");
    assert!(!is_paused());
}

#[test]
fn going_back_does_not_create_admin_with_its_first_password() {
    let site = Site::new();
    let first = "--set=admin.password=first";
    let old = site.with_orders();
    let before = wait_for_copy(&old);
    old.broker.stop(Signal::TERM);
    let old = site.serve(&["--restore", first]);
    site.run(&old.broker, "ottla user remove admin --yes");
    old.broker.stop(Signal::TERM);

    let new = site.serve(&["--restore", "--at", &before, first]);
    assert_eq!(site.run(&new.broker, "ottla user list -o json"), "[]\n");
}

#[test]
fn a_mirror_brings_back_one_topic_from_a_restored_copy() {
    let site = Site::new();
    let real = site.with_orders();
    // The mirror compares the ids of the first topic.
    site.run(&real.broker, "ottla topic create audit");
    let before = wait_for_copy(&real);
    site.run(&real.broker, "ottla topic delete orders --yes");
    wait_for_copy(&real);

    site.run(&real.broker, &format!("ottla storage restore {} --data rescue --at {before}", site.url));
    let rescue = Ottla::start_on(site.shell.dir.path(), &["--data=rescue", LISTEN, "--set=http.listen=off"]);
    let mirror = "ottla mirror run --to $OTTLA_BOOTSTRAP --topics orders --no-acls --until-equal";
    site.run(&real.broker, &format!("{mirror} --from {}", rescue.addresses[0]));
    site.check_orders(&real.broker);
}

#[test]
fn a_stop_fails_if_the_bucket_lacks_the_last_changes() {
    let site = Site::new();
    let web = site.serve(&["--set=bucket.stop.timeout.ms=1000"]);
    wait_for_copy(&web);
    site.run(&web.broker, "mv bucket unmounted; ottla topic create orders");
    web.broker.signal(Signal::TERM);
    assert_eq!(web.broker.exit_code(), Some(5));
}

#[test]
fn a_restore_changes_no_object_and_a_check_finds_damage() {
    let site = Site::new();
    let web = site.with_orders();
    web.broker.stop(Signal::TERM);
    let Site { shell, url } = &site;
    let objects = site.shell.run(OBJECTS);
    let check = format!("ottla storage check {url}");
    let output = shell.run(&format!("{check} && ottla storage restore {url} --data drill"));
    assert!(output.contains("to drill: 1 topic") && !output.contains("[exit"), "{output}");
    site.check_refused(&["--data=drill", "--bucket", url], 4, "--restore");
    site.check_orders(&Ottla::start(shell.dir.path(), &["--data=drill"]));
    assert_eq!(shell.run(OBJECTS), objects);

    check_has(&shell.run(&format!("ottla storage restore {url} --data drill")), &["not empty", "[exit 4]"]);
    check_has(&shell.run("ottla storage restore drill --at 1h"), &["needs the URL", "[exit 2]"]);
    check_has(&shell.run("ottla storage check bucket"), &["no problems"]);
    shell.check("find bucket/state -type f | xargs truncate -s -1", "");
    check_has(&shell.run(&check), &["problem: ", "[exit 6]"]);
}

#[test]
fn a_restore_that_would_open_secured_data_does_not_take_over() {
    let site = Site::new();
    let secured = ["--bucket", &site.url, "--listen=SASL_PLAINTEXT://127.0.0.1:0"];
    let start = |args: &[&str]| Ottla::start_on(site.shell.dir.path(), &[&secured, args].concat());
    start(&["--data=old", "--set=admin.password=secret", "--set=bucket.history.ms=7d"]).stop(Signal::TERM);
    let objects = site.shell.run(OBJECTS);
    site.check_refused(&["--bucket", &site.url, "--restore"], 2, "the data is secured");
    assert_eq!(site.shell.run(OBJECTS), objects);
    check_has(&start(&["--restore"]).stop_and_read(), &["bucket.history.ms=604800000 from an earlier start"]);
}

#[test]
fn doctor_and_the_metrics_show_the_age_of_the_copy() {
    let site = Site::new();
    let web = site.with_orders();
    let doctor = |broker: &Ottla| site.run(broker, "ottla doctor -o json || true");
    assert!(eventually(|| doctor(&web.broker).contains("the backup is up to date")));
    check_has(&doctor(&web.broker), &["backup-on-same-disk"]);
    check_has(
        &site.run(&web.broker, &format!("ottla debug memory --url {}", web.url)),
        &["64.0 MiB  running uploads"],
    );

    site.run(&web.broker, "mv bucket away; echo scone | ottla produce orders");
    assert!(eventually(|| status(&web)["lag_ms"].as_u64() > Some(1000)));
    check_has(&doctor(&web.broker), &[" s behind"]);
    let metrics = web.request("GET", "/metrics", &[], &[]).body_mut().read_to_string().unwrap();
    let value = |name| metrics.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<f64>().ok());
    for name in [
        "ottla_backup_lag_seconds",
        "ottla_backup_lag_bytes",
        r#"ottla_bucket_requests_total{operation="put"}"#,
    ] {
        assert!(value(name) > Some(1.0), "{name}: {metrics}");
    }
    for line in metrics.lines().filter_map(|line| line.strip_prefix("# HELP ottla_backup_")) {
        check_has(
            include_str!("../../../../docs/reference/metrics.md"),
            &[&line.replacen(' ', "` | gauge | ", 1)],
        );
    }
    site.run(&web.broker, "mv -T away bucket");
    wait_for_copy(&web);

    web.broker.stop(Signal::TERM);
    check_has(&doctor(&Ottla::start(web.dir.path(), &[])), &["backup-off", &site.url]);
    assert!(!doctor(&Ottla::start(web.dir.path(), &["--bucket", &site.url])).contains("backup-off"));
}

#[test]
fn contradicting_settings_create_no_data() {
    let site = Site::new();
    let cluster = "--cluster=postgres://me@127.0.0.1:1/db";
    for (args, text) in [
        (&["--restore"][..], "add --bucket"),
        (&["--bucket=/mnt/backup"], "file://"),
        (&["--bucket", &site.url, "--set=bucket.restore.at=1"], "needs --restore"),
        (&["--bucket", &site.url, "--set=bucket.max.lag.ms=5000"], "at least twice"),
        (&[cluster, "--restore"], "restore its database"),
        (&[cluster, "--from-snapshot"], "of a single broker"),
        (&["--bucket", &site.url, "--restore", "--from-snapshot"], "leave out one"),
        (&[cluster, "--set=bucket.url=s3://backups/events"], "for a single broker"),
    ] {
        site.check_refused(args, 2, text);
    }
    site.check_refused(&["--from-snapshot"], 4, "is not a data directory");
    assert!(!site.shell.dir.path().join("ottla-data").exists());
}
