//! `ottla storage`, and brokers that cannot use their data directory: the output and the exit codes. The
//! tests use the reference data directory of the storage crate.

use std::{
    fs,
    path::Path,
    process::{Command, Output},
};

use ottla_client::{Kafka, Record, admin::NewTopic, block_on, consumer::StartAt};
use ottla_testing_internal::TestBroker;
use tempfile::TempDir;

use crate::serve::process::binary;

/// A copy of the reference data directory.
fn data() -> TempDir {
    fn copy(from: &Path, to: &Path) {
        for entry in fs::read_dir(from).unwrap() {
            let path = entry.unwrap().path();
            let target = to.join(path.file_name().unwrap());
            if path.is_dir() {
                fs::create_dir(&target).unwrap();
                copy(&path, &target);
            } else {
                fs::copy(&path, &target).unwrap();
            }
        }
    }
    let dir = tempfile::tempdir().unwrap();
    copy(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join("../../internal/storage/local/tests/golden/v1"),
        dir.path(),
    );
    dir
}

fn ottla(arguments: &[&str], dir: &Path) -> Output {
    binary().args(arguments).arg(dir).output().unwrap()
}

fn serve(dir: &Path) -> Output {
    ottla(&["serve", "--listen", "127.0.0.1:0", "--data"], dir)
}

/// Checks the exit code, and that the output contains these parts.
fn expect(output: &Output, code: i32, parts: &[&str]) {
    let text =
        format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert_eq!(output.status.code(), Some(code), "{text}");
    for part in parts {
        assert!(text.contains(part), "{part:?} is missing in {text}");
    }
}

/// Changes a file in the data directory.
fn change(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

#[test]
fn an_intact_directory_has_no_problems() {
    let dir = data();
    expect(&ottla(&["storage", "check"], dir.path()), 0, &["read 1 topics, ", ": all is well\n"]);
    expect(&ottla(&["storage", "dump"], dir.path()), 0, &["topic name=\"orders\"", "crc=ok"]);
}

#[test]
fn a_damaged_segment_is_reported() {
    let dir = data();
    let path = dir.path().join("logs/1/00000000000000000026.log");
    change(&path, |bytes| bytes[200] ^= 1);
    let shown = path.display().to_string();
    let parts = [
        "problem: ",
        &shown,
        " at byte 0: the batch with offsets 26 to 27 does not match its CRC; the broker starts and answers \
         CORRUPT_MESSAGE there",
        "1 problem; the broker starts\n",
    ];
    expect(&ottla(&["storage", "check"], dir.path()), 6, &parts);
    expect(&ottla(&["storage", "dump"], &path), 0, &["position=0 base_offset=26 ", "crc=bad\n"]);
}

#[test]
fn a_check_says_that_a_missing_index_needs_no_repair() {
    let dir = data();
    fs::remove_file(dir.path().join("logs/1/00000000000000000000.index")).unwrap();
    change(&dir.path().join("logs/1/00000000000000000026.log"), |bytes| bytes[200] ^= 1);
    expect(&ottla(&["storage", "check"], dir.path()), 6, &["2 problems"]);
    expect(&ottla(&["storage", "repair", "--yes"], dir.path()), 0, &["Repaired "]);
    expect(
        &ottla(&["storage", "check"], dir.path()),
        6,
        &[".index: it is missing", "there is nothing to do"],
    );
}

#[test]
fn a_directory_without_data_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    expect(&ottla(&["storage", "check"], dir.path()), 4, &["is not a data directory"]);
    expect(&ottla(&["storage", "dump"], &dir.path().join("none")), 4, &["cannot read", "none: No such file"]);
}

#[test]
fn a_directory_in_use_is_refused() {
    let dir = data();
    let lock = fs::File::open(dir.path().join("lock")).unwrap();
    lock.lock().unwrap();
    let shown = dir.path().display().to_string();
    let parts = [&shown, "in use by another process: stop that process, or use another directory"];
    expect(&serve(dir.path()), 4, &parts);
    expect(&ottla(&["storage", "check"], dir.path()), 4, &[&shown, "in use", "stop it first"]);
    expect(&ottla(&["storage", "dump"], dir.path()), 0, &["in use by a broker"]);
}

#[test]
fn newer_versions_and_damage_are_refused() {
    type Damage = fn(&mut Vec<u8>);
    let damages: [(&str, Damage, i32, &str); 5] = [
        (
            "checkpoint/0000000001.checkpoint",
            |bytes| bytes[8] = 9,
            4,
            "written by a newer version of ottla (format 9",
        ),
        // The `user_version` in the header of an SQLite file. A newer version would have a matching checksum.
        ("state.db", |bytes| bytes[63] = 9, 6, "a page has a wrong checksum"),
        (
            "checkpoint/0000000001.checkpoint",
            |bytes| bytes[40] ^= 1,
            6,
            "restore the data directory from a backup",
        ),
        ("state.db", |bytes| bytes[5000..].fill(7), 6, "backup"),
        ("wal/0000000002.wal", |bytes| bytes[5000..].fill(7), 6, "restore the data directory from a backup"),
    ];
    for (file, damage, check, what) in damages {
        let dir = data();
        let path = dir.path().join(file);
        change(&path, damage);
        let shown = path.parent().unwrap().display().to_string();
        expect(&ottla(&["storage", "check"], dir.path()), check, &[&shown, what]);
        expect(&serve(dir.path()), 4, &[&shown, what]);
    }
}

/// A data directory with the values 0 to 9 in a topic. The record with the value 4 is damaged.
fn damaged() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    {
        let broker = TestBroker::in_directory(dir.path(), &[]);
        let kafka = Kafka::builder([broker.address().to_string()]).build().unwrap();
        block_on(kafka.admin().create_topics([NewTopic::new("events")])).unwrap().remove(0).1.unwrap();
        let producer = kafka.producer().build().unwrap();
        for number in 0..10 {
            block_on(producer.send(Record::new("events").value(format!("value {number}")))).unwrap();
        }
    }
    for entry in fs::read_dir(dir.path().join("wal")).unwrap() {
        change(&entry.unwrap().path(), |bytes| {
            let found = bytes.windows(7).position(|window| window == b"value 4");
            found.into_iter().for_each(|at| bytes[at] ^= 1);
        });
    }
    expect(&serve(dir.path()), 4, &["the write-ahead log is damaged"]);
    dir
}

const LOST: &str = "events-0: offset 4 is lost (1)\n";

#[test]
fn a_repair_needs_a_confirmation() {
    let dir = damaged();
    expect(&ottla(&["storage", "repair"], dir.path()), 6, &[LOST, "Nothing was changed", "add --yes"]);
    expect(&serve(dir.path()), 4, &["is damaged"]);
}

/// Only a terminal can answer the question. `script` provides one.
#[test]
#[ignore = "needs util-linux's script: run .ci/check-ignored"]
fn a_terminal_can_confirm_a_repair() {
    let dir = damaged();
    let path = dir.path().to_str().unwrap();
    let answer = |answer: &str| {
        let command = format!("{} storage repair {path}", env!("CARGO_BIN_EXE_ottla"));
        let script = format!("printf '{answer}\\n' | script -qec '{command}' /dev/null");
        Command::new("sh").args(["-c", &script]).output().unwrap()
    };
    let question = format!("Repair {path}? [y/N] ");
    expect(&answer("n"), 6, &[LOST.trim_end(), &question, "Nothing was changed."]);
    expect(&serve(dir.path()), 4, &["is damaged"]);
    expect(&answer("y"), 0, &[LOST.trim_end(), &question, "Repaired "]);
    expect(&ottla(&["storage", "check"], dir.path()), 0, &["all is well"]);
}

/// Consumers skip the empty batch that takes the place of lost records.
#[test]
fn clients_read_past_lost_records() {
    let dir = damaged();
    expect(&ottla(&["storage", "repair", "--yes"], dir.path()), 0, &[LOST, "Repaired "]);
    expect(&ottla(&["storage", "repair"], dir.path()), 0, &["There is nothing to repair"]);
    let broker = TestBroker::in_directory(dir.path(), &[]);
    let kafka = Kafka::builder([broker.address().to_string()]).build().unwrap();
    let mut consumer = kafka.consumer().build().unwrap();
    consumer.assign([("events", 0, StartAt::Earliest)]);
    let offsets: Vec<i64> = (0..9).map(|_| block_on(consumer.recv()).unwrap().offset()).collect();
    assert_eq!(offsets, [0, 1, 2, 3, 5, 6, 7, 8, 9]);
}

/// Runs a script in its own mount namespace, which disappears with the process. `$0` is the binary, and `$1` the
/// data directory.
fn mounting(mount: &str, command: &str, dir: &Path) -> Output {
    let script = format!("{mount} && {command}");
    let bin = env!("CARGO_BIN_EXE_ottla");
    Command::new("unshare").args(["-m", "sh", "-c", &script, bin]).arg(dir).output().unwrap()
}

/// A repair renames files, which does not work between file systems.
#[test]
#[ignore = "needs root with mount namespaces: run .ci/check-ignored"]
fn a_part_on_another_file_system_cannot_be_repaired() {
    let dir = damaged();
    let repair = "exec \"$0\" storage repair --yes \"$1\"";
    let output = mounting("mount --bind \"$1/wal\" \"$1/wal\"", repair, dir.path());
    expect(&output, 4, &["wal lies on another file system", "repair the copy"]);
    expect(&serve(dir.path()), 4, &["is damaged"]);
}

#[test]
#[ignore = "needs root with mount namespaces: run .ci/check-ignored"]
fn a_read_only_file_system_can_only_be_inspected() {
    let dir = data();
    let mount = "mount --bind \"$1\" \"$1\" && mount -o remount,bind,ro \"$1\"";
    let run = |command: &str| mounting(mount, command, dir.path());
    let refused = run("exec \"$0\" serve --listen 127.0.0.1:0 --data \"$1\"");
    let shown = dir.path().display().to_string();
    expect(&refused, 4, &["cannot write to the data directory", &shown, "Read-only file system"]);
    expect(&run("exec \"$0\" storage check \"$1\""), 0, &["all is well"]);
    expect(&run("exec \"$0\" storage dump \"$1\""), 0, &["topic name=\"orders\""]);
}

#[test]
fn an_interrupted_restore_is_named_when_it_is_repeated() {
    let source = data();
    let target = tempfile::tempdir().unwrap();
    fs::write(target.path().join("state.db.incomplete"), "").unwrap();
    let output = ottla(&["storage", "restore", source.path().to_str().unwrap(), "--data"], target.path());
    expect(&output, 4, &["has an incomplete copy: delete it, and repeat the backup or the restore"]);
}

#[test]
fn a_backup_and_a_restore_succeed_if_nobody_reads_their_output() {
    let source = data();
    let copies = tempfile::tempdir().unwrap();
    let [backup, restored] = ["backup", "restored"].map(|name| copies.path().join(name));
    for (command, data) in [("backup", source.path()), ("restore", &restored)] {
        let (_, closed) = std::io::pipe().unwrap();
        let mut ottla = binary();
        ottla.args(["storage", command]).arg(&backup).arg("--data").arg(data);
        expect(&ottla.stdout(closed).output().unwrap(), 0, &[]);
    }
}

#[test]
#[ignore = "needs root: run .ci/check-ignored"]
fn files_that_root_writes_belong_to_the_owner_of_the_directory() {
    const OWNER: u32 = 12345;
    let dir = damaged();
    let others = tempfile::tempdir().unwrap();
    expect(&Command::new("chown").args(["-R", &OWNER.to_string()]).arg(dir.path()).output().unwrap(), 0, &[]);
    let foreign = |dir: &Path| {
        let found =
            Command::new("find").current_dir(dir).args([".", "!", "-uid", &OWNER.to_string()]).output();
        String::from_utf8(found.unwrap().stdout).unwrap()
    };
    fs::write(dir.path().join("wallet.key"), "").unwrap();
    expect(&ottla(&["storage", "repair", "--yes"], dir.path()), 0, &["Repaired ", "belong to its owner"]);
    assert_eq!(foreign(dir.path()), "./wallet.key\n");

    let kafka = others.path().join("kafka");
    let source = dir.path().to_str().unwrap();
    let kafka = kafka.to_str().unwrap();
    expect(&ottla(&["storage", "export", kafka, "--data"], dir.path()), 0, &[]);
    for (command, source) in [("restore", source), ("import", kafka)] {
        let data = others.path().join(command);
        fs::create_dir(&data).unwrap();
        std::os::unix::fs::chown(&data, Some(OWNER), None).unwrap();
        expect(&ottla(&["storage", command, source, "--data"], &data), 0, &[]);
        assert_eq!(foreign(&data), "", "{command}");
    }

    let owned = |name: &str| {
        let data = others.path().join(name);
        fs::create_dir(&data).unwrap();
        std::os::unix::fs::chown(&data, Some(OWNER), None).unwrap();
        data
    };
    // The input has no password.
    let data = owned("failed");
    expect(&ottla(&["user", "add", "alice", "--data"], &data), 2, &["belong to its owner"]);
    assert_eq!(foreign(&data), "");

    // The files of a running broker keep their owner.
    let lock = fs::File::open(data.join(ottla_storage_files::file_names::LOCK_FILE)).unwrap();
    lock.lock().unwrap();
    fs::write(data.join("repair.new"), "").unwrap();
    assert!(!ottla(&["storage", "import", kafka, "--data"], &data).status.success());
    assert_eq!(foreign(&data), "./repair.new\n");
    drop(lock);
    assert!(!ottla(&["storage", "import", "/missing", "--data"], &data).status.success());
    assert_eq!(foreign(&data), "");

    let data = owned("beyond-repair");
    fs::create_dir(data.join("state.db")).unwrap();
    expect(&ottla(&["storage", "repair", "--yes"], &data), 4, &["belong to its owner"]);
    assert_eq!(foreign(&data), "");

    let data = owned("linked");
    std::os::unix::fs::symlink(owned("disk"), data.join("logs")).unwrap();
    expect(&ottla(&["storage", "restore", source, "--data"], &data), 0, &["logs is a symbolic link"]);

    let data = owned("other");
    fs::create_dir(data.join("logs")).unwrap();
    assert!(!ottla(&["user", "list", "--data"], &data).status.success());
    assert_eq!(foreign(&data), "./logs\n");
}
