//! The commands and offsets of `docs/run/tiered-storage.md`, with a folder as the bucket.

use ottla_protocol::{
    ErrorCode,
    messages::{
        alter_configs::{AlterConfigsRequest, AlterConfigsResource, AlterableConfig},
        list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic},
    },
};
use ottla_testing_internal::eventually;

use super::process::{Ottla, dir};
use crate::cli::shell::Shell;

/// The offsets for `earliest`, `earliest-local`, `latest-tiered` and `earliest-pending-upload`.
fn offsets(broker: &Ottla) -> [i64; 4] {
    let mut client = broker.client();
    [-2, -4, -5, -6].map(|timestamp| {
        let partitions = vec![ListOffsetsPartition { timestamp, ..ListOffsetsPartition::default() }];
        let topics = vec![ListOffsetsTopic { name: "t".into(), partitions, ..ListOffsetsTopic::default() }];
        let request = ListOffsetsRequest { replica_id: -1, topics, ..ListOffsetsRequest::default() };
        client.call(11, &request).topics[0].partitions[0].offset
    })
}

/// Tries each way to delete the tiered records of the protected topic `t`, and then ends the protection.
fn check_protection(broker: &Ottla, shell: &Shell) {
    let check = |command: &str| {
        let output = shell.run(command);
        assert!(output.contains("'t' is protected against deletion"), "{command}: {output}");
    };
    let delete = "ottla config set --topic=t remote.storage.enable=false remote.log.delete.on.disable=true";
    check(delete);
    check(&format!("{delete} deletion.protection.enable=false"));
    shell.run("ottla config set --topic=t remote.log.delete.on.disable=true");
    check("ottla config unset --topic=t remote.storage.enable");
    for validate_only in [true, false] {
        let only = AlterableConfig {
            name: "remote.log.delete.on.disable".into(),
            value: Some("true".into()),
            ..Default::default()
        };
        let resources = vec![AlterConfigsResource {
            resource_type: 2,
            resource_name: "t".into(),
            configs: vec![only],
            ..Default::default()
        }];
        let replace_all = AlterConfigsRequest { resources, validate_only, ..Default::default() };
        assert_eq!(
            broker.client().call(2, &replace_all).responses[0].error_code,
            ErrorCode::POLICY_VIOLATION
        );
    }
    shell.run("ottla config set --topic=t deletion.protection.enable=false");
    check(&format!("{delete} deletion.protection.enable=true"));
}

#[test]
fn turning_tiering_off_downloads_or_deletes_the_evicted_records() {
    for (deletes, start, left) in [(false, 0, "a\nb\nc\n"), (true, 2, "c\n")] {
        let data = dir();
        let bucket = dir();
        let url = format!("--bucket=file://{}", bucket.path().display());
        let broker = Ottla::start(data.path(), &[&url, "--set=log.retention.check.interval.ms=100"]);
        let shell = Shell::new(broker.addresses[0]);
        let set = |settings: &str| shell.run(&format!("ottla config set --topic=t {settings}"));
        shell.run("ottla topic create t");
        assert_eq!(offsets(&broker), [0, 0, -1, -1]);
        set("remote.storage.enable=true segment.ms=1");
        assert_eq!(offsets(&broker), [0, 0, -1, 0]);
        shell.run("for value in a b c; do echo $value | ottla produce t; done");
        let last = data.path().join(broker.line("data").unwrap()).join("logs/1/00000000000000000002.log");
        assert!(eventually(|| last.exists()), "each record gets a segment");
        set("local.retention.bytes=0");
        assert!(eventually(|| offsets(&broker) == [0, 2, 1, 2]), "{:?}", offsets(&broker));
        assert_eq!(shell.run("ottla consume t --until end"), "a\nb\nc\n");

        assert!(set("remote.storage.enable=false").contains("only in the bucket"));
        set("deletion.protection.enable=true");
        if deletes {
            check_protection(&broker, &shell);
            assert_eq!(offsets(&broker), [0, 2, 1, 2]);
        }
        set(&format!("remote.storage.enable=false remote.log.delete.on.disable={deletes}"));
        assert!(eventually(|| offsets(&broker) == [start, start, -1, -1]), "{:?}", offsets(&broker));
        assert_eq!(shell.run("ottla consume t --until end"), left);
        let log = std::fs::read_to_string(data.path().join("log")).unwrap();
        let cause = r#"offset 2, because of remote.log.delete.on.disable in a request of "User:ANONYMOUS""#;
        assert_eq!(
            ["deleted the records", cause].map(|it| log.matches(it).count()),
            [usize::from(deletes); 2],
            "{log}"
        );
    }
}

#[test]
fn tiering_needs_a_bucket() {
    let data = dir();
    let broker = Ottla::start(data.path(), &[]);
    let output = Shell::new(broker.addresses[0]).run("ottla topic create t --set remote.storage.enable=true");
    assert!(output.contains("runs with --bucket"), "{output}");
}
