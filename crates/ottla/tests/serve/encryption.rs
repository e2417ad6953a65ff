//! The commands of `docs/run/encryption.md`, with a folder as the bucket.

use rustix::process::Signal;

use super::{check_refused, process::Ottla};
use crate::cli::shell::Shell;

/// Prints the names and checksums of all objects.
const OBJECTS: &str = "find bucket -type f | sort | xargs cksum";
const RECORDS: &str = "customer-a\ncustomer-b\ncustomer-c\n";

/// A shell whose directory has the folder `bucket`, and the key files `key` and `other`.
struct Site {
    shell: Shell,
    bucket: String,
}

impl Site {
    fn new() -> Self {
        let shell = Shell::new("127.0.0.1:1");
        shell.check(
            "mkdir bucket; ottla storage new-key key > /dev/null; ottla storage new-key other > /dev/null",
            "",
        );
        Self { bucket: format!("--bucket=file://{}/bucket", shell.dir.path().display()), shell }
    }

    fn serve(&self, args: &[&str]) -> Ottla {
        let quick = ["--set=bucket.interval.ms=100", "--set=log.retention.check.interval.ms=100"];
        Ottla::start(self.shell.dir.path(), &[&[&*self.bucket], &quick[..], args].concat())
    }

    #[track_caller]
    fn check(&self, broker: &Ottla, script: &str, expected: &str) {
        self.shell.check(&format!("set -e; OTTLA_BOOTSTRAP={}\n{script}", broker.addresses[0]), expected);
    }

    #[track_caller]
    fn check_refused(&self, args: &[&str], code: i32, text: &str) {
        let args = [&["--listen=127.0.0.1:0", "--set=http.listen=off"], args].concat();
        check_refused(self.shell.dir.path(), &args, code, &[text]);
    }

    /// Leaves a backup in which the first segment of the topic `customers` is tiered.
    fn back_up(&self, args: &[&str]) {
        let broker = self.serve(args);
        let script =
            "ottla topic create customers --set remote.storage.enable=true --set segment.ms=1 > /dev/null
            for value in a b c; do echo customer-$value | ottla produce customers > /dev/null; done
            eventually 'ls ottla-data/logs/1/00000000000000000002.log'
            ottla config set --topic=customers local.retention.bytes=0 > /dev/null
            eventually '! ls ottla-data/logs/1/00000000000000000000.log'";
        self.check(&broker, script, "");
        broker.stop(Signal::TERM);
    }
}

#[test]
fn the_bucket_shows_nothing_and_the_key_reads_all() {
    let search = "grep -rlaE 'customer|SQLite format|single broker' bucket | wc -l";
    let plain = Site::new();
    plain.back_up(&[]);
    assert_ne!(plain.shell.run(search), "0\n");
    plain.check_refused(&[&plain.bucket, "--bucket-key=key"], 4, "not encrypted");

    let site = Site::new();
    site.back_up(&["--bucket-key=key"]);
    site.shell.check("cat other key > both", "");
    let broker = site.serve(&["--bucket-key=both"]);
    let script = "echo customer-d | ottla produce customers > /dev/null; ottla consume customers --until end";
    let all = format!("{RECORDS}customer-d\n");
    site.check(&broker, script, &all);
    let log = broker.stop_and_read();
    site.shell.check(&format!("{search} || true"), "0");
    let secret = site.shell.run("tail -1 key");
    assert!(!log.contains(secret.trim()), "{log}");
    site.shell.check("grep -rlaF $(tail -1 key) bucket ottla-data", "[exit 1]");

    // An object is bound only to its name below the prefix.
    let script = "set -e; cp -r bucket copy; rm -r bucket
        ottla storage check copy --bucket-key both > /dev/null
        OTTLA_SET_BUCKET_KEY_LOCATION=both ottla storage drill copy | tail -1
        ottla storage restore copy --bucket-key both --data independent > /dev/null
        mv copy bucket";
    site.shell.check(script, "Read 4 records: no problems.");
    let independent = Ottla::start(site.shell.dir.path(), &["--data=independent"]);
    site.check(&independent, "ottla consume customers --until end", &all);
    let restored = site.serve(&["--bucket-key=both", "--restore", "--data=restored"]);
    site.check(&restored, "ottla consume customers --until end", &all);
    restored.stop(Signal::TERM);

    let script = "for it in $(find bucket/data -type f); do printf damage | dd of=$it bs=1 seek=9 conv=notrunc status=none; done
        ottla storage check bucket --bucket-key both > /dev/null";
    site.shell.check(script, "[exit 6]");
}

#[test]
fn a_wrong_or_missing_key_is_refused_and_changes_nothing() {
    let site = Site::new();
    site.back_up(&["--bucket-key=key"]);
    let before = site.shell.run(OBJECTS);
    for (key, text) in
        [(None, "the bucket is encrypted. Name"), (Some("--bucket-key=other"), "the key file lacks")]
    {
        for args in [&[][..], &["--data=new"], &["--data=new", "--restore"]] {
            site.check_refused(&[&[&*site.bucket], key.as_slice(), args].concat(), 4, text);
        }
        for command in ["check bucket", "drill bucket", "undelete bucket", "restore bucket --data=copy"] {
            let script = format!("ottla storage {command} {}", key.unwrap_or_default());
            site.shell.check(&script, &format!("ottla: [..]{text}[..]\n[exit 4]"));
        }
        let report = site.shell.run(&format!("ottla doctor {} {}", site.bucket, key.unwrap_or_default()));
        assert!(report.contains("the bucket is encrypted") && !report.contains("delete a topic"), "{report}");
    }
    assert_eq!(site.shell.run(OBJECTS), before);

    // The folder's disk is not mounted at the start.
    site.shell.check("mv bucket away; mkdir bucket", "");
    let broker = site.serve(&[]);
    site.shell.check("mv -T away bucket", "");
    assert_eq!(broker.exit_code(), Some(5));
    assert_eq!(site.shell.run(OBJECTS), before);
    site.check(&site.serve(&["--bucket-key=key"]), "ottla consume customers --until end", RECORDS);
}

#[test]
fn a_key_is_never_ignored_or_overwritten() {
    let site = Site::new();
    let script = "ottla storage new-key new | tail -1; stat -c %a new; cp new before; ottla storage new-key new; cmp new before";
    site.shell.check(script, "Without the key, the backup is lost[..]\n600\nottla: new exists[..]");
    site.check_refused(&["--bucket-key=key"], 2, "encrypts only a bucket");
    site.check_refused(
        &["--set=cluster.bucket.key.location=key", "--cluster=postgres://me@127.0.0.1:1/db"],
        2,
        "encrypts only a bucket",
    );
    site.check_refused(
        &[&site.bucket, "--bucket-key=missing"],
        2,
        "--bucket-key: bucket.key.location: missing: cannot read",
    );
    site.shell.check("cp key bucket/key", "");
    site.check_refused(&[&site.bucket, "--bucket-key=bucket/key"], 2, "in the backup's folder");
    let output = site.shell.run("ottla serve --show-config --bucket-key $(tail -1 key)");
    assert!(
        output.contains("not its content") && !output.contains(site.shell.run("tail -1 key").trim()),
        "{output}"
    );

    site.serve(&["--bucket-key=key"]).stop(Signal::TERM);
    let script = "ottla storage backup copy; export OTTLA_SET_BUCKET_KEY_LOCATION=key
        ottla storage backup copy; test ! -e copy && OTTLA_SET_BUCKET_KEY_LOCATION=off ottla storage backup copy";
    site.shell.check(
        script,
        "ottla: [..]cannot be encrypted[..]\nottla: [..]cannot be encrypted[..]\ncopied [..]\nnote: this copy is in clear text[..]",
    );
}

#[test]
fn a_backup_in_clear_text_follows_an_encrypted_one_only_on_request() {
    let site = Site::new();
    site.serve(&["--bucket-key=key"]).stop(Signal::TERM);
    let script = "set -e; ottla storage restore bucket --bucket-key key --data restored > /dev/null
        OTTLA_SET_BUCKET_KEY_LOCATION=off ottla storage backup copy > /dev/null; ottla storage restore copy --data copied > /dev/null
        ottla storage leave-bucket --data ottla-data | tail -1; rm -r bucket; mkdir bucket";
    site.shell.check(script, "note: its backup was encrypted[..]");
    for data in ["--data=ottla-data", "--data=restored", "--data=copied"] {
        site.check_refused(&[&site.bucket, data], 4, "start once with --bucket-key off");
    }
    site.shell.check("find bucket -type f", "");

    site.serve(&["--bucket-key=off"]).stop(Signal::TERM);
    assert!(!site.shell.run("ottla storage backup clear").contains("encrypted"));
    site.shell.check(
        "ottla storage leave-bucket --data ottla-data; rm -r bucket; mkdir bucket",
        "[..]no bucket now[..]",
    );
    site.serve(&[]).stop(Signal::TERM);
}

#[test]
fn a_misnamed_or_empty_key_is_refused() {
    let site = Site::new();
    let serve = format!("timeout 20 ottla serve --listen=127.0.0.1:0 --set=http.listen=off {}", site.bucket);
    for name in
        ["OTTLA_BUCKET_KEY", "OTTLA_BUKCET_KEY_LOCATION", "KAFKA_BUCKET_KEY_LOCATION", "OTTLA_SET_BUCKET_KEY"]
    {
        site.shell.check(&format!("{name}=key {serve}"), &format!("ottla: {name}: [..]\n[exit 2]"));
    }
    site.shell.check(&format!("OTTLA_SET_BUCKET_KEY_LOCATION= {serve}"), "ottla: [..]is empty[..]\n[exit 2]");
    for (file, line, text) in [
        ("a.properties", "bucket.key.file=key", "did you mean bucket.key.location"),
        ("a.properties", "buket.key.location=key", "did you mean bucket.key.location"),
        ("a.properties", "bucket.key.location=", "is empty"),
        ("a.toml", r#""bucket.key.location" = """#, "is empty"),
        ("a.toml", r#""bucket.key" = "key""#, "bucket.key"),
    ] {
        std::fs::write(site.shell.dir.path().join(file), line).unwrap();
        site.check_refused(&[&site.bucket, "--config", file], 2, text);
    }
    site.shell.check("find bucket -type f", "");
}

#[test]
fn the_start_doctor_and_check_tell_whether_the_backup_is_encrypted() {
    for (key, state) in [("--bucket-key=key", "encrypted"), ("--bucket-key=off", "not encrypted")] {
        let site = Site::new();
        let broker = site.serve(&[key]);
        let script = format!(
            "{{ ottla doctor {} {key} || true; }} | grep -cE '(the backup is|ms;) {state}'",
            site.bucket
        );
        site.check(&broker, &script, "2");
        let id = site.shell.run("head -1 key | cut -d' ' -f5");
        let line = if state == "encrypted" {
            format!("  encrypted with the key {}", id.trim())
        } else {
            state.into()
        };
        assert!(broker.block.contains(&line), "{}", broker.block);
        broker.stop(Signal::TERM);
        site.shell.check(
            &format!("ottla storage check bucket {key} | tail -1"),
            &format!("[..]({state}): no problems"),
        );
    }
}

#[test]
fn a_key_file_that_loses_its_key_is_reported() {
    let site = Site::new();
    let broker = site.serve(&["--bucket-key=key"]);
    let script =
        "mv key saved; cp other key; eventually '{ ottla doctor || true; } | grep \"key file.*is gone\"'
        cat other saved > key; eventually '! { ottla doctor || true; } | grep \"key file\"'";
    site.check(&broker, script, "");
}

#[test]
fn check_finds_a_damaged_token_or_claim() {
    let site = Site::new();
    site.serve(&["--bucket-key=key"]).stop(Signal::TERM);
    let script = "for it in bucket/cluster bucket/claims/*; do printf 000000 | dd of=$it bs=1 seek=90 conv=notrunc status=none; done
        ottla storage check bucket --bucket-key key";
    let problems =
        "problem: the object cluster [..]\nproblem: the object claims/[..]\n[..]\n[..]2 problems\n[exit 6]";
    site.shell.check(script, problems);
    site.shell.check("rm bucket/cluster", "");
    site.serve(&["--bucket-key=key"]).stop(Signal::TERM);
    site.shell.check("ottla storage check bucket --bucket-key key > /dev/null", "");
}
