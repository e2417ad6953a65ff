//! The rules that all copies of a data directory share: their permissions, and the members of their groups.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    path::Path,
    process::Command,
};

use ottla_protocol::{
    ErrorCode,
    messages::{
        consumer_group_heartbeat::ConsumerGroupHeartbeatRequest,
        heartbeat::HeartbeatRequest,
        join_group::{JoinGroupRequest, JoinGroupRequestProtocol},
        offset_commit::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic},
        offset_fetch::{OffsetFetchRequest, OffsetFetchRequestTopic},
        sync_group::SyncGroupRequest,
    },
};
use ottla_storage::{Clock, SystemClock};
use ottla_storage_state::{GroupPart, ReadOnlyStateDb, StateError};
use ottla_testing_internal::{TestClient, eventually};
use rustix::process::Signal;

use super::{
    check_produced, create,
    process::{Ottla, dir},
};

/// Runs a script with the usual umask, in which `$ottla` is the binary. Returns its output.
#[track_caller]
fn run(dir: &Path, script: &str) -> String {
    let mut shell = Command::new("sh");
    shell.args(["-ec", &format!("umask 022; {script}")]).env("ottla", env!("CARGO_BIN_EXE_ottla"));
    let output = shell.current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// The flag for a new folder `bucket`.
fn new_bucket(dir: &Path) -> String {
    run(dir, "mkdir bucket");
    format!("--bucket=file://{}/bucket", dir.display())
}

/// Stops the broker when its bucket has a copy.
fn stop_with_copy(dir: &Path, broker: Ottla) {
    assert!(eventually(|| fs::read_to_string(dir.join("log"))
        .unwrap()
        .contains("has a complete restore point")));
    broker.stop(Signal::TERM);
}

/// The permissions that any file with content below `path` has.
fn file_modes(path: &Path) -> u32 {
    let about = fs::metadata(path).unwrap();
    match about.is_dir() {
        true => fs::read_dir(path).unwrap().fold(0, |all, it| all | file_modes(&it.unwrap().path())),
        false if about.len() == 0 => 0,
        false => about.permissions().mode() & 0o777,
    }
}

#[test]
fn no_copy_has_more_readers_than_its_original() {
    for (original, expected) in [(0o755, 0o640), (0o700, 0o600)] {
        let dir = dir();
        let dir = dir.path();
        let broker = Ottla::start(dir, &[&new_bucket(dir)]);
        create(&mut broker.client(), "t");
        check_produced(&mut broker.client(), "t", &["secret"], 0);
        run(
            dir,
            &format!(
                "chmod {original:o} ottla-data; chmod 640 ottla-data/state.db; $ottla storage backup running"
            ),
        );
        stop_with_copy(dir, broker);
        fs::set_permissions(dir.join("bucket"), Permissions::from_mode(original)).unwrap();
        run(
            dir,
            "$ottla storage backup stopped
             $ottla storage restore stopped --data restored
             $ottla storage restore file://$PWD/bucket --data downloaded
             $ottla storage export exported
             $ottla storage import exported --data imported
             cp -a stopped repaired; for file in repaired/checkpoint/* repaired/state.db; do echo rot > $file; done
             $ottla storage repair repaired --yes",
        );
        for copy in ["running", "stopped", "restored", "downloaded", "exported", "imported", "repaired"] {
            assert_eq!(file_modes(&dir.join(copy)), expected, "{copy} of {original:o}");
        }
        assert_eq!(file_modes(&dir.join("bucket")) & 0o007, 0);
    }
}

#[test]
fn a_secret_in_the_url_of_a_bucket_is_refused_and_not_repeated() {
    let dir = dir();
    for url in ["s3://key:hunter2@b/p", "az://c/p?sig=hunter2", "file://user:hunter2@host/p"] {
        for command in [
            "serve --show-config --bucket",
            "serve --show-config --cluster postgres://u@127.0.0.1/d --bucket",
            "storage restore",
            "storage check",
        ] {
            let output = run(dir.path(), &format!("$ottla {command} '{url}' 2>&1 || echo code $?"));
            assert!(output.contains("cannot have a user") && output.ends_with("code 2\n"), "{output}");
            assert!(!output.contains("hunter2"), "{output}");
        }
    }
    assert!(run(dir.path(), "$ottla serve --show-config --bucket file:///a@b").contains("file:///a@b"));
}

/// The only member of a group, which is named after its kind.
pub(super) struct Member {
    group: &'static str,
    id: String,
    epoch: i32,
}

pub(super) const GROUPS: [&str; 3] = ["classic", "static", "consumer"];

fn instance(group: &str) -> Option<&'static str> {
    (group == "static").then_some("instance")
}

fn consumer_heartbeat(member_epoch: i32) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: "consumer".into(),
        member_id: "one".into(),
        member_epoch,
        rebalance_timeout_ms: 1000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(vec![]),
        ..Default::default()
    }
}

impl Member {
    pub(super) fn join(client: &mut TestClient, group: &'static str) -> Self {
        if group == "consumer" {
            return Self {
                group,
                id: "one".into(),
                epoch: client.call(1, &consumer_heartbeat(0)).member_epoch,
            };
        }
        let join = JoinGroupRequest {
            group_id: group.into(),
            group_instance_id: instance(group).map(Into::into),
            session_timeout_ms: 600_000,
            rebalance_timeout_ms: 600_000,
            protocol_type: "test".into(),
            protocols: vec![JoinGroupRequestProtocol { name: "p".into(), ..Default::default() }],
            ..Default::default()
        };
        let joined = client.call(if group == "static" { 5 } else { 3 }, &join);
        let sync = SyncGroupRequest {
            group_id: group.into(),
            generation_id: joined.generation_id,
            member_id: joined.member_id.clone(),
            ..Default::default()
        };
        assert_eq!(client.call(2, &sync).error_code, ErrorCode::NONE);
        Self { group, id: joined.member_id.to_string(), epoch: joined.generation_id }
    }

    pub(super) fn heartbeat(&self, client: &mut TestClient) -> ErrorCode {
        if self.group == "consumer" {
            return client.call(1, &consumer_heartbeat(self.epoch)).error_code;
        }
        let request = HeartbeatRequest {
            group_id: self.group.into(),
            generation_id: self.epoch,
            member_id: self.id.clone().into(),
            group_instance_id: instance(self.group).map(Into::into),
            ..Default::default()
        };
        client.call(3, &request).error_code
    }

    pub(super) fn commit(&self, client: &mut TestClient, committed_offset: i64) -> ErrorCode {
        let partitions = vec![OffsetCommitRequestPartition { committed_offset, ..Default::default() }];
        let request = OffsetCommitRequest {
            group_id: self.group.into(),
            generation_id_or_member_epoch: self.epoch,
            member_id: self.id.clone().into(),
            group_instance_id: instance(self.group).map(Into::into),
            topics: vec![OffsetCommitRequestTopic { name: "t".into(), partitions, ..Default::default() }],
            ..Default::default()
        };
        client.call(9, &request).topics[0].partitions[0].error_code
    }
}

fn committed(client: &mut TestClient, group: &'static str) -> i64 {
    let topic =
        OffsetFetchRequestTopic { name: "t".into(), partition_indexes: vec![0], ..Default::default() };
    let request =
        OffsetFetchRequest { group_id: group.into(), topics: Some(vec![topic]), ..Default::default() };
    client.call(5, &request).topics[0].partitions[0].committed_offset
}

#[test]
fn after_a_restore_members_join_again_and_cannot_commit_their_old_positions() {
    let dir = dir();
    let dir = dir.path();
    let bucket = new_bucket(dir);
    let broker = Ottla::start(dir, &[&bucket]);
    let client = &mut broker.client();
    create(client, "t");
    check_produced(client, "t", &["read", "unread"], 0);
    let members = GROUPS.map(|group| Member::join(client, group));
    members.iter().for_each(|member| assert_eq!(member.commit(client, 1), ErrorCode::NONE));
    run(dir, "$ottla storage backup backup");
    stop_with_copy(dir, broker);

    let before = SystemClock::new().wall();
    run(
        dir,
        "cp -a ottla-data snapshot; cp -a ottla-data in-place; cp -a ottla-data moved
         $ottla storage restore snapshot --data from-snapshot
         $ottla storage restore backup --data from-backup
         $ottla storage restore bucket --data from-bucket",
    );
    for data in ["from-snapshot", "from-backup", "from-bucket"] {
        let mut kept = 0;
        let db = ReadOnlyStateDb::open(&dir.join(data).join("state.db")).unwrap();
        db.groups::<StateError>(|part| {
            kept +=
                i32::from(matches!(part, GroupPart::Group(_, Some(row)) if row.empty_since >= Some(before)));
            Ok(())
        })
        .unwrap();
        assert_eq!(kept, 3, "the retention of the offsets in {data} begins at the restore");
    }

    for args in [
        &["--data=from-snapshot"][..],
        &["--data=from-backup"],
        &["--data=from-bucket"],
        &["--data=backup"],
        &["--data=in-place", "--from-snapshot"],
        &["--data=snapshot"],
        &["--data=taken-over", "--restore", &bucket],
    ] {
        let broker = Ottla::start(dir, args);
        let client = &mut broker.client();
        for old in &members {
            let case = format!("{} {args:?}", old.group);
            assert_eq!(
                [old.commit(client, 9), old.heartbeat(client)],
                [ErrorCode::UNKNOWN_MEMBER_ID; 2],
                "{case}"
            );
            let new = Member::join(client, old.group);
            assert_ne!(old.commit(client, 9), ErrorCode::NONE, "{case}");
            assert_eq!(committed(client, old.group), 1, "{case}");
            assert_eq!(new.commit(client, 2), ErrorCode::NONE, "{case}");
        }
    }

    // A mere restart keeps the members. Without this file, the copy counts as moved.
    fs::remove_file(dir.join("moved/running")).unwrap();
    let broker = Ottla::start(dir, &["--data=moved"]);
    members.iter().for_each(|member| assert_eq!(member.heartbeat(&mut broker.client()), ErrorCode::NONE));
}
