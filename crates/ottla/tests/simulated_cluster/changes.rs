//! Changes that come from other brokers.

use std::time::Duration;

use ottla_engine::{
    AlterError, TopicRequest, UserChange,
    diagnostics::metrics::Listed,
    rules::{Credential, ITERATIONS_MIN, Mechanism},
    settings::{Brokers, SettingChange, SettingChanges},
};
use ottla_kafka::{ListenerSecurity, SaslMechanism};
use ottla_operator::OperatorCall;
use ottla_protocol::{
    ErrorCode,
    messages::{
        api_versions::ApiVersionsRequest,
        describe_acls::DescribeAclsRequest,
        offset_commit::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic},
        offset_fetch::{OffsetFetchRequest, OffsetFetchRequestTopic},
        produce::{PartitionProduceData, ProduceRequest, TopicProduceData},
        sasl_authenticate::SaslAuthenticateRequest,
        sasl_handshake::SaslHandshakeRequest,
    },
};
use ottla_records::{BatchBuilder, NewRecord, ProducerEpoch, ProducerId, Sequence};
use ottla_simulator::simulate;
use ottla_storage::{
    AclRow, SecurityChange, SecurityStore, SettingStore, SettingsOwner, Shard, TopicStore, is_note,
};
use ottla_storage_cluster::Options;
use ottla_testing_internal::{
    Setup,
    schemas::{IDS, ORDER, OTHER, VALID},
};
use serde_json::json;

use super::site::{Member, Site, until};
use crate::cli::shell::Shell;

#[test]
fn a_broker_stops_if_it_cannot_read_a_permission() {
    simulate(1, |_| {
        let site = Site::new();
        let [member] = site.start();
        let prohibit = |operation: &str| {
            let row = AclRow {
                resource_type: "TOPIC".into(),
                pattern_type: "LITERAL".into(),
                resource_name: "a".into(),
                principal: "User:shop".into(),
                host: "*".into(),
                operation: operation.into(),
                permission: "DENY".into(),
            };
            site.runtime
                .block_on(site.cluster.stores().change_security(vec![SecurityChange::AddAcl(row)]))
                .unwrap();
        };
        prohibit("READ");
        site.runtime.block_on(member.kafka.broker().controller().catch_up()).unwrap();
        assert_eq!(member.host.stop_reason(), None);

        prohibit("OF_A_LATER_VERSION");
        until(|| member.host.stop_reason().is_some());
        let reason = member.host.stop_reason().unwrap();
        assert!(
            reason.contains("table acls has an invalid row") && reason.contains("OF_A_LATER_VERSION"),
            "{reason}"
        );
    });
}

#[test]
fn removing_a_user_ends_its_connections_to_other_brokers() {
    simulate(1, |_| {
        let site = Site::new();
        let members = site.start();
        let [one, other] = members.each_ref().map(|member| member.kafka.broker());
        let mechanism = Mechanism::ALL[0];
        let set = UserChange::Set(Credential::new(mechanism, "secret", b"salt".into(), ITERATIONS_MIN));
        site.runtime
            .block_on(one.controller().alter_users(vec![("alice".into(), set.clone()), ("bob".into(), set)]))
            .unwrap();
        site.runtime.block_on(other.controller().catch_up()).unwrap();
        let [alice, bob] = ["alice", "bob"].map(|user| log_in(&members[1], user));

        site.runtime
            .block_on(one.controller().alter_users(vec![("alice".into(), UserChange::Remove(mechanism))]))
            .unwrap();
        until(|| alice.is_revoked());
        assert!(!bob.is_revoked());
    });
}

/// Lists a connection of this user.
fn log_in(member: &Member, user: &str) -> Listed {
    let broker = member.kafka.broker();
    let peer = "127.0.0.1:1".parse().unwrap();
    let listed = broker.metrics().connections.add(peer, "kafka", "CLIENTS", broker.clock().wall());
    listed.claim(user);
    listed
}

#[test]
fn revoked_access_ends_on_all_brokers_or_the_silent_one_is_named() {
    simulate(1, |_| {
        let site = Site::new();
        let [one, other] = site.start();
        let add = || one.call("POST", "/api/v1/users", &json!({"name": "ann", "password": "a"}));
        for (method, path, body) in [
            ("PATCH", "/api/v1/users/ann", json!({"password": "b"})),
            ("DELETE", "/api/v1/users/ann/connections", json!(null)),
            ("DELETE", "/api/v1/users/ann", json!(null)),
        ] {
            add();
            let [ann, bob] = ["ann", "bob"].map(|user| log_in(&other, user));
            assert_eq!(one.call(method, path, &body).0, 200);
            assert_eq!([ann.is_revoked(), bob.is_revoked()], [true, false], "{path}");

            add();
            other.host.set_loses_calls(true);
            let (status, text) = one.call(method, path, &body);
            assert!(status == 503 && text.contains("broker 2 does not answer"), "{path}: {text}");
            other.host.set_loses_calls(false);
            site.runtime.block_on(other.kafka.broker().controller().catch_up()).unwrap();

            // The cluster has dropped this broker, and a removed name is in use again before it returns.
            add();
            let ann = log_in(&other, "ann");
            other.host.set_frozen(true);
            until(|| one.cluster().view().nodes.len() == 1);
            if path.ends_with("connections") {
                until(|| !one.kafka.broker().conditions().cases("broker-lost").is_empty());
                let (status, text) = one.call(method, path, &body);
                assert!(status == 503 && text.contains("broker 2 does not answer"), "{text}");
            } else {
                assert_eq!(one.call(method, path, &body).0, 200);
            }
            add();
            other.host.set_frozen(false);
            until(|| ann.is_revoked());
            assert!(!bob.is_revoked());
            until(|| {
                [&one, &other]
                    .iter()
                    .all(|it| it.cluster().view().nodes.len() == 2 && it.get("/readyz").0 == 200)
            });
        }
    });
}

const AUTHORIZER: &str = "authorizer.class.name=kafka.security.authorizer.AclAuthorizer";

#[test]
fn a_dropped_broker_serves_no_revoked_connection_before_it_notices_the_drop() {
    let site = Site::new();
    let [one, other] = [1, 2].map(|id| {
        let security =
            ListenerSecurity { mechanisms: vec![SaslMechanism::Plain], ..ListenerSecurity::default() };
        let setup = Setup { security, settings: &[AUTHORIZER], users: &[("ann", "p")], ..Setup::default() };
        site.join_with(id, setup, Options::new)
    });
    until(|| one.cluster().view().nodes.len() == 2);
    let mut ann = other.kafka.client();
    ann.call(1, &SaslHandshakeRequest { mechanism: "PLAIN".into(), ..Default::default() });
    ann.call(2, &SaslAuthenticateRequest { auth_bytes: b"\0ann\0p".to_vec().into(), ..Default::default() });
    let request = DescribeAclsRequest::default();
    assert!(ann.try_call(3, &request).is_ok());

    // Only the storage stands still. So the connection finds the broker as it is just after a long pause.
    other.host.set_frozen(true);
    until(|| one.cluster().view().nodes.len() == 1);
    site.runtime
        .block_on(one.kafka.broker().operator().operate(OperatorCall::RemoveUser("ann".into())))
        .unwrap();
    assert!(other.kafka.broker().ownership().is_in_touch());
    let sent = ann.send(3, &request);
    // This broker answers ApiVersions at once, so it has had the time for the other request too.
    other.kafka.client().call(0, &ApiVersionsRequest::default());
    other.host.set_frozen(false);
    assert!(ann.try_receive(sent).is_err());
}

#[test]
fn the_command_to_disconnect_names_a_dropped_broker_until_it_is_back() {
    let site = Site::new();
    let [one, other] = site.start();
    let shell = Shell::new(one.kafka.address());
    let is_lost = || !one.kafka.broker().conditions().cases("broker-lost").is_empty();
    let ann = log_in(&other, "ann");
    other.host.set_frozen(true);
    until(|| is_lost() && one.cluster().view().nodes.len() == 1);
    let output = shell.run("ottla user disconnect ann 2>&1 || echo failed");
    assert!(output.contains("broker 2 does not answer") && output.contains("failed"), "{output}");
    other.host.set_frozen(false);
    until(|| ann.is_revoked() && !is_lost());
}

#[test]
fn a_user_changes_its_own_password_through_any_broker() {
    let site = Site::new();
    let members = [1, 2].map(|id| {
        let mechanisms = vec![SaslMechanism::Scram(Mechanism::Sha256)];
        let security = ListenerSecurity { mechanisms, ..ListenerSecurity::default() };
        let settings = &[AUTHORIZER, "super.users=User:ann;User:CN=bob"];
        let users = &[("ann", "p0")];
        site.join_with(id, Setup { security, settings, users, ..Setup::default() }, Options::new)
    });
    until(|| members.iter().all(|it| it.cluster().view().nodes.len() == 2));
    site.runtime.block_on(members[0].kafka.broker().controller().catch_up()).unwrap();
    let commands = [
        "ottla user add ann --topic t < p",
        "ottla apply f --yes",
        "ottla user disconnect ann; ottla user add ann < p",
        "ottla user remove ann --yes",
    ];
    for (turn, command) in commands.into_iter().enumerate() {
        let shell = Shell::new(members[turn % 2].kafka.address());
        let old = members.each_ref().map(|it| log_in(it, "ann"));
        let login = format!(
            "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=SCRAM-SHA-256 -X sasl.username=ann -X sasl.password=p{turn}"
        );
        shell.run(&format!(r#"printf '[users.ann]\npassword.file = "p"' > f; echo p{} > p"#, turn + 1));
        let script = format!(r#"ottla() {{ command ottla "$@" {login} || echo failed; }}; {command}"#);
        let output = shell.run(&script);
        assert!(!output.contains("failed") && old.iter().all(|it| it.is_revoked()), "{command}: {output}");
    }
}

#[test]
fn a_lagging_broker_loses_no_offset_of_a_topic_that_was_created_again() {
    simulate(1, |_| {
        let site = Site::new();
        let [one, other] = &site.start();
        let (slow, quick) =
            if one.cluster().epoch(Shard::of_name("g")).is_some() { (one, other) } else { (other, one) };
        let commit = |name: &'static str| {
            let partitions = vec![OffsetCommitRequestPartition { committed_offset: 7, ..Default::default() }];
            let topics =
                vec![OffsetCommitRequestTopic { name: name.into(), partitions, ..Default::default() }];
            let request = OffsetCommitRequest {
                group_id: "g".into(),
                generation_id_or_member_epoch: -1,
                topics,
                ..Default::default()
            };
            slow.kafka.client().call(8, &request).topics[0].partitions[0].error_code
        };
        let fetch = || {
            let topic = OffsetFetchRequestTopic {
                name: "a".into(),
                partition_indexes: vec![0],
                ..Default::default()
            };
            slow.kafka.client().call(
                7,
                &OffsetFetchRequest { group_id: "g".into(), topics: Some(vec![topic]), ..Default::default() },
            )
        };
        let controller = quick.kafka.broker().controller();
        let create = |name| site.runtime.block_on(controller.get_or_create(name)).unwrap();
        let [old, _] = ["a", "b"].map(create);
        until(|| commit("b") == ErrorCode::NONE);

        let lag = slow.lag();
        site.runtime.block_on(controller.delete(old.id)).unwrap();
        create("a");
        assert_eq!([commit("a"), fetch().error_code], [ErrorCode::COORDINATOR_LOAD_IN_PROGRESS; 2]);
        assert_eq!(commit("b"), ErrorCode::NONE);

        drop(lag);
        until(|| commit("a") == ErrorCode::NONE);
        assert_eq!(fetch().topics[0].partitions[0].committed_offset, 7);
    });
}

#[test]
fn two_brokers_change_one_topic_at_once() {
    simulate(1, |_| {
        let site = Site::new();
        let members @ [one, other] = &site.start();
        site.runtime.block_on(async {
            one.kafka
                .broker()
                .controller()
                .create(TopicRequest { name: "a".into(), ..TopicRequest::default() })
                .await
                .unwrap();
            for member in members {
                member.kafka.broker().controller().catch_up().await.unwrap();
                // Both read the version before either writes.
                member.host.set_answer_delay(Duration::from_millis(100));
            }
            tokio::try_join!(set(one, "a", "retention.ms"), set(other, "a", "retention.bytes")).unwrap();

            let stored = site.cluster.stores().load().await.unwrap().remove(0).settings;
            assert_eq!(Vec::from_iter(stored.keys()), ["retention.bytes", "retention.ms"]);
            for member in members {
                member.kafka.broker().controller().catch_up().await.unwrap();
                assert_eq!(member.kafka.broker().topics().named("a").unwrap().given.to_stored(), stored);
            }
            let refused = set(one, "__consumer_offsets", "retention.ms").await;
            assert!(matches!(refused, Err(AlterError::Internal)), "{refused:?}");
        });
    });
}

#[test]
fn two_brokers_change_the_settings_of_brokers_of_a_group_and_of_metrics_at_once() {
    simulate(1, |_| {
        let site = Site::new();
        let members @ [one, other] = &site.start();
        // Both read the version before either writes.
        members.iter().for_each(|member| member.host.set_answer_delay(Duration::from_millis(100)));
        let (one, other) = (one.kafka.broker(), other.kafka.broker());
        site.runtime.block_on(async {
            tokio::try_join!(
                one.controller().alter_broker(Brokers::All, change("log.retention.ms", "7000"), false),
                other.controller().alter_broker(Brokers::All, change("log.retention.bytes", "7000"), false),
            )
            .unwrap();
            tokio::try_join!(
                one.controller().alter_group("g", change("consumer.session.timeout.ms", "50000"), false),
                other.controller().alter_group("g", change("consumer.heartbeat.interval.ms", "7000"), false),
            )
            .unwrap();
            tokio::try_join!(
                one.controller().alter_client_metrics("m", change("interval.ms", "7000"), false),
                other.controller().alter_client_metrics("m", change("metrics", "org"), false),
            )
            .unwrap();
            let mut stored = site.cluster.stores().load_settings().await.unwrap();
            stored.retain(|owner, _| !matches!(owner, SettingsOwner::Configuration(_)) && !is_note(owner));
            assert_eq!(Vec::from_iter(stored.values().map(|it| it.len())), [2, 2, 2], "{stored:?}");
        });
    });
}

fn change(name: &str, value: &str) -> SettingChanges {
    SettingChanges::Some(vec![(name.into(), SettingChange::Set(value.into()))])
}

async fn set(member: &Member, topic: &str, name: &str) -> Result<(), AlterError> {
    member.kafka.broker().controller().alter_topic(topic, change(name, "5000000"), false).await
}

#[test]
fn validation_asks_the_database_before_it_calls_a_schema_unknown() {
    simulate(1, |_| {
        let site = Site::new();
        let [leader, other] = site.start();
        let topic = json!({"name": "t", "partitions": 32, "settings": {IDS.0: true}});
        assert_eq!(leader.call("POST", "/api/v1/topics", &topic).0, 201);
        let broker = leader.kafka.broker();
        let index = broker
            .topics()
            .named("t")
            .unwrap()
            .partitions
            .iter()
            .position(|it| broker.ownership().leads(it))
            .unwrap() as i32;
        let request = |value: &str, mut batch: BatchBuilder| {
            batch.push(&NewRecord { value: Some(value.as_bytes()), ..Default::default() }).unwrap();
            let partition_data = vec![PartitionProduceData {
                index,
                records: batch.build().unwrap().into(),
                ..Default::default()
            }];
            let topic_data =
                vec![TopicProduceData { name: "t".into(), partition_data, ..Default::default() }];
            ProduceRequest { acks: -1, topic_data, ..Default::default() }
        };
        let code = |value| {
            leader.kafka.client().call(9, &request(value, BatchBuilder::new())).responses[0]
                .partition_responses[0]
                .error_code
        };

        leader.host.set_answer_delay(Duration::from_millis(100));
        assert_eq!(
            other.call("POST", "/registry/subjects/t-value/versions", &json!({"schema": ORDER})).0,
            200
        );
        assert!(!broker.registry().is_in_subject(1, "t-value"));
        assert_eq!([code(VALID), code(OTHER)], [ErrorCode::NONE, ErrorCode::INVALID_RECORD]);

        leader.host.set_reaches_database(false);
        let mut idempotent = leader.kafka.client();
        let _sent = idempotent.send(
            9,
            &request(OTHER, BatchBuilder::new().producer(ProducerId(1), ProducerEpoch(0), Sequence(0))),
        );
        assert_eq!(code(OTHER), ErrorCode::REQUEST_TIMED_OUT);
        idempotent.expect_close();
    });
}
