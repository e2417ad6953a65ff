//! The check finds what would fail during the pause, and a finished move stays finished.

use std::{
    fs::{self, Permissions},
    os::unix::fs::{PermissionsExt, chown},
    path::Path,
    process::Command,
};

use ottla_client::{Record, admin::NewTopic, block_on};
use ottla_storage_bucket::moved::{MOVED_MARK, mark_directory};
use ottla_storage_files::file_names::RUNNING_FILE;
use ottla_testing_internal::Signal;

use super::{
    check::{expect_all, text},
    site::{Site, connect},
};
use crate::serve::process::{Ottla, binary, command, dir};

const SERVE: [&str; 2] = ["--listen=127.0.0.1:0", "--set=http.listen=off"];

fn start(dir: &Path) -> Ottla {
    Ottla::start_on(dir, &SERVE)
}

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").arg(from).arg(to).status().unwrap().success());
}

/// The service runs in its data directory, and the cluster's file has no `data`. So the default lies inside the moved directory.
#[test]
fn a_broker_refuses_a_new_data_directory_inside_a_moved_one() {
    let moved = dir();
    mark_directory(moved.path()).unwrap();
    let inner = moved.path().join("ottla-data");
    for flags in [&[][..], &["--data", text(&inner)]] {
        assert_eq!(command(moved.path(), &[&SERVE, flags].concat()).status().unwrap().code(), Some(4));
        assert!(!inner.exists());
    }
    assert_eq!(
        fs::read_to_string(moved.path().join("log"))
            .unwrap()
            .lines()
            .filter(|it| it.contains(MOVED_MARK))
            .count(),
        2
    );
    fs::remove_file(moved.path().join(MOVED_MARK)).unwrap();
    start(moved.path());
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn the_check_finds_a_variable_that_a_cluster_refuses_or_lacks() {
    let site = Site::new();
    let dir = dir();
    let _broker = start(dir.path());
    fs::write(dir.path().join("ottla.toml"), "").unwrap();
    let mut import = binary();
    site.aim(
        import
            .args(["cluster", "import", "ottla-data", "--config=ottla.toml", "--dry-run"])
            .current_dir(&dir),
    );
    let printed = fs::File::create(dir.path().join("cluster.toml")).unwrap();
    printed.set_permissions(Permissions::from_mode(0o644)).unwrap();
    assert!(import.stdout(printed.try_clone().unwrap()).output().unwrap().status.success());
    assert_eq!(printed.metadata().unwrap().permissions().mode() & 0o777, 0o640);
    let output =
        import.env("OTTLA_SET_RESTORE_FROM_SNAPSHOT", "true").env_remove("PGPASSWORD").output().unwrap();
    assert_eq!(output.status.code(), Some(4));
    expect_all(
        &String::from_utf8(output.stderr).unwrap(),
        &["does not fit", "lack the database's password", "OTTLA_SET_RESTORE_FROM_SNAPSHOT"],
    );
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn the_check_finds_a_key_that_only_root_can_read() {
    const USER: u32 = 54_321;
    if !rustix::process::geteuid().is_root() {
        return;
    }
    let site = Site::new();
    let dir = dir();
    let _broker = start(dir.path());
    let data = dir.path().join("ottla-data");
    chown(data.join(RUNNING_FILE), Some(USER), Some(USER)).unwrap();
    let key = dir.path().join("key");
    fs::write(&key, "1".repeat(64)).unwrap();
    fs::set_permissions(&key, Permissions::from_mode(0o600)).unwrap();
    for (owner, mode_of_dir, code) in [(0, 0o755, 4), (USER, 0o700, 4), (USER, 0o755, 0)] {
        chown(&key, Some(owner), None).unwrap();
        fs::set_permissions(&dir, Permissions::from_mode(mode_of_dir)).unwrap();
        let output =
            site.run(&["cluster", "import", text(&data), "--bucket-key", text(&key), "--dry-run"], code);
        assert_eq!(output.contains("user cannot read a file"), code == 4, "{output}");
    }
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn the_check_finds_exactly_the_ids_that_the_last_run_would_refuse() {
    for (bytes, code) in [(2048, 0), (2049, 4)] {
        let site = Site::new();
        let dir = dir();
        let broker = start(dir.path());
        let kafka = connect(&broker);
        block_on(async {
            let admin = kafka.admin();
            admin.create_topics([NewTopic::new("orders")]).await.unwrap().remove(0).1.unwrap();
            admin
                .alter_group_offsets(&"g".repeat(bytes), [("orders", 0, 0)])
                .await
                .unwrap()
                .remove(0)
                .2
                .unwrap();
            let builder = kafka.producer().transactional_id("t".repeat(bytes));
            let mut producer = builder.build_transactional().await.unwrap();
            let transaction = producer.begin().await.unwrap();
            transaction.send(Record::new("orders").value("tea")).await.unwrap();
            transaction.commit().await.unwrap();
        });
        drop(kafka);
        let data = dir.path().join("ottla-data");
        let output = site.run(&["cluster", "import", text(&data), "--dry-run"], code);
        for id in ["group \"ggg", "transactional id \"ttt"] {
            assert_eq!(output.contains(id), code == 4, "{output}");
        }
        broker.stop(Signal::TERM);
        site.run(&["cluster", "import", text(&data)], code);
    }
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn an_older_copy_is_refused_without_a_backup() {
    let site = Site::new();
    let dir = dir();
    let data = dir.path().join("ottla-data");
    let older = dir.path().join("older");
    start(dir.path()).stop(Signal::TERM);
    copy(&data, &older);
    let broker = start(dir.path());
    let configured = format!("--set=data={}", text(&data));
    let check_refused = |flags: &[&str], sign| {
        for mode in [&["--dry-run"][..], &[]] {
            let output = site.run(&[&["cluster", "import", text(&older)], flags, mode].concat(), 4);
            let words = Vec::from_iter(output.split_whitespace()).join(" ");
            expect_all(&words, &["may be an older copy", sign]);
        }
    };
    check_refused(&[&configured], "the broker is running on");
    expect_all(&site.run(&["cluster", "import", text(&data)], 4), &["the move is not finished"]);
    broker.stop(Signal::TERM);
    check_refused(&[&configured], "has a later state");
    check_refused(&[], "an earlier run has seen");

    let newest = dir.path().join("newest");
    copy(&data, &newest);
    site.run(&["cluster", "import", text(&newest), &configured], 0);
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn a_last_run_without_its_mark_can_be_repeated_unless_the_old_broker_has_run_since() {
    let site = Site::new();
    let dir = dir();
    let config = dir.path().join("ottla.toml");
    fs::write(&config, "[topics.orders]\n").unwrap();
    let serve = || Ottla::start_on(dir.path(), &[&SERVE[..], &["--config", text(&config)]].concat());
    serve().stop(Signal::TERM);
    let data = dir.path().join("ottla-data");
    let import = ["cluster", "import", text(&data), "--config", text(&config)];
    let mark = data.join(MOVED_MARK);
    site.run(&import, 0);

    let check_repeated = || {
        // A kill just after the commit leaves this state.
        fs::remove_file(&mark).unwrap();
        expect_all(&site.run(&[&import[..], &["--dry-run"]].concat(), 0), &["[topics.orders]"]);
        assert!(!mark.exists());
        expect_all(&site.run(&import, 0), &["An earlier run has imported", "The old disk"]);
        assert!(mark.exists());
    };
    check_repeated();
    let [web] = site.start();
    check_repeated();
    web.broker.kill();
    site.await_no_connections();

    fs::remove_file(&mark).unwrap();
    serve().stop(Signal::TERM);
    expect_all(&site.run(&import, 4), &["this cluster is not empty"]);
    assert!(!mark.exists());
}
