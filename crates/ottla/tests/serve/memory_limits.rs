//! Runs the broker under a limit of the address space, where a failed allocation ends the process.

use std::{fs, thread};

use ottla_protocol::{
    ErrorCode,
    messages::{
        create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest},
        describe_configs::{DescribeConfigsRequest, DescribeConfigsResource},
    },
};
use rustix::process::Signal;

use super::process::{ONE_THREAD, Ottla, binary, dir, limited};

/// 256 MiB, which leave 64 MiB for the budget and 64 MiB for topics.
const LIMIT: &str = "ulimit -v 262144";

/// Returns the outcome of the last topic.
fn create(broker: &Ottla, names: &[String], num_partitions: i32) -> ErrorCode {
    let topic = |name: &String| CreatableTopic {
        name: name.clone().into(),
        num_partitions,
        replication_factor: 1,
        ..CreatableTopic::default()
    };
    let request = CreateTopicsRequest {
        topics: names.iter().map(topic).collect(),
        timeout_ms: 60_000,
        ..Default::default()
    };
    broker.client().call(5, &request).topics.last().unwrap().error_code
}

#[test]
fn a_budget_that_does_not_fit_is_reported_and_the_default_fits() {
    for (args, mib, origin, is_raised) in [
        (&["--memory", "65MiB"][..], 65, "--memory", true),
        (&[], 64, "default, because the address space is limited to 256 MiB by ulimit -v", false),
    ] {
        let dir = dir();
        let broker = Ottla::start_limited(dir.path(), LIMIT, &[args, &ONE_THREAD].concat());
        let line = format!("{mib} MiB ({origin}); plan {} MiB for the whole process", 2 * mib);
        assert_eq!(broker.line("memory"), Some(&*line));
        broker.stop(Signal::TERM);
        let log = fs::read_to_string(dir.path().join("log")).unwrap();
        assert_eq!(log.contains("budget-too-large"), is_raised, "{log}");
        let shown = limited(dir.path(), LIMIT).args(["serve", "--show-config"]).args(args).output().unwrap();
        let shown = String::from_utf8(shown.stdout).unwrap();
        assert_eq!(shown.contains("# warning: memory.budget is 65 MiB, but the address space"), is_raised);
        assert_eq!(shown.contains("# default, because the address space"), !is_raised);
    }
}

#[test]
fn a_stopped_broker_loses_all_named_topics_with_their_views_or_none() {
    let dir = dir();
    let broker = Ottla::start(dir.path(), &[]);
    let topic = |(name, setting, value): (&str, &str, &str)| CreatableTopic {
        name: name.to_owned().into(),
        num_partitions: 2,
        replication_factor: 1,
        configs: vec![CreatableTopicConfig {
            name: setting.to_owned().into(),
            value: Some(value.to_owned().into()),
            ..Default::default()
        }],
        ..CreatableTopic::default()
    };
    let topics = [
        ("ordered", "order.view", "view"),
        ("safe", "deletion.protection.enable", "true"),
        ("plain", "retention.ms", "-1"),
    ];
    let request =
        CreateTopicsRequest { topics: topics.map(topic).into(), timeout_ms: 60_000, ..Default::default() };
    assert!(broker.client().call(5, &request).topics.iter().all(|it| it.error_code == ErrorCode::NONE));
    let check = |args: &str, code, expected: &str| {
        let mut command = binary();
        let output = command
            .current_dir(dir.path())
            .args(["storage", "delete-topics"])
            .args(args.split(' '))
            .output()
            .unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(
            output.status.code() == Some(code) && text.contains(expected),
            "{args}: {:?}: {text}",
            output.status
        );
    };
    check("plain --yes", 4, "nothing was deleted");
    broker.stop(Signal::TERM);
    check("plain", 6, "would delete plain (partitions: 2)");
    check("plain typo --yes", 8, "no topic 'typo'");
    check("plain safe --yes", 1, "'safe' is protected");
    check("plain view --yes", 1, "view of the ordered topic 'ordered'");
    check("plain ordered --yes", 0, "deleted ordered (partitions: 2)\ndeleted view (partitions: 1)");
    let broker = Ottla::start(dir.path(), &[]);
    let exists = |name: &str| create(&broker, &[name.into()], 1) == ErrorCode::TOPIC_ALREADY_EXISTS;
    assert_eq!(["plain", "ordered", "view", "safe"].map(exists), [false, false, false, true]);
}

#[test]
fn data_with_too_many_partitions_opens_but_cannot_grow() {
    let dir = dir();
    let broker = Ottla::start(dir.path(), &[]);
    for name in ["a", "b", "c"] {
        assert_eq!(create(&broker, &[name.into()], 9000), ErrorCode::NONE);
    }
    broker.kill();
    let broker = Ottla::start_limited(dir.path(), LIMIT, &ONE_THREAD);
    assert_eq!(create(&broker, &["d".into()], 1), ErrorCode::INVALID_PARTITIONS);
    broker.stop(Signal::TERM);
    let log = fs::read_to_string(dir.path().join("log")).unwrap();
    assert!(log.contains("27000 partitions may need 66 MiB, and the limit is 64 MiB"), "{log}");
}

#[test]
fn a_configuration_that_needs_too_much_memory_is_refused() {
    let dir = dir();
    let topics = Vec::from_iter((0..150_000).map(|n| format!("[topics.t{n}]\npartitions = 1\n"))).concat();
    for (name, text) in [("a.toml", topics), ("a.properties", "a\n".repeat(2 << 20))] {
        fs::write(dir.path().join(name), text).unwrap();
        let output =
            limited(dir.path(), LIMIT).args(["serve", "--show-config", "--config", name]).output().unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{error}");
        assert!(error.contains("it may need more than 128 MiB of memory"), "{error}");
    }
}

#[test]
fn large_descriptions_of_settings_wait_for_memory_and_are_complete() {
    let dir = dir();
    let broker = Ottla::start_limited(dir.path(), LIMIT, &[ONE_THREAD, ["--memory", "32MiB"]].concat());
    // Each response has over 2 MiB, so only one fits at a time.
    let names = Vec::from_iter((0..350).map(|n| format!("t{n}")));
    assert_eq!(create(&broker, &names, 1), ErrorCode::NONE);
    let resource = |name: String| DescribeConfigsResource {
        resource_type: 2,
        resource_name: name.into(),
        ..Default::default()
    };
    let request = &DescribeConfigsRequest {
        resources: names.into_iter().map(resource).collect(),
        include_synonyms: true,
        include_documentation: true,
        ..Default::default()
    };
    thread::scope(|scope| {
        for mut client in (0..3).map(|_| broker.client()) {
            scope.spawn(move || {
                let results = client.call(4, request).results;
                assert_eq!(results.iter().filter(|it| !it.configs.is_empty()).count(), 350);
            });
        }
    });
}
