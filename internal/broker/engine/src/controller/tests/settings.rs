use std::time::Duration;

use ottla_storage_memory::MemoryLog;

use super::{broker, restart};
use crate::{
    AlterError, Broker, TopicRequest,
    settings::{Brokers, SettingChange, SettingChanges, Source},
};

fn set(name: &str, value: &str) -> SettingChanges {
    SettingChanges::Some(vec![(name.into(), SettingChange::Set(value.into()))])
}

fn reset(name: &str) -> SettingChanges {
    SettingChanges::Some(vec![(name.into(), SettingChange::Reset)])
}

#[tokio::test]
async fn new_defaults_of_the_broker_reach_topics_at_once_and_after_a_restart() {
    let broker = broker(&[]).await;
    for (name, settings) in [("a", vec![]), ("b", vec![("retention.ms".into(), Some("9000".into()))])] {
        let request = TopicRequest { name: name.into(), settings, ..TopicRequest::default() };
        broker.controller().create(request).await.unwrap();
    }
    let retention = |broker: &Broker, topic| {
        broker.topics().named(topic).unwrap().partitions[0]
            .clone()
            .downcast::<MemoryLog>()
            .settings()
            .retention_age
    };
    let seconds = |seconds| Some(Duration::from_secs(seconds));
    broker.controller().alter_broker(Brokers::All, set("log.retention.ms", "5000"), true).await.unwrap();
    assert_ne!(retention(&broker, "a"), seconds(5), "it was only a check");

    let mut changes = broker.catalog().topic_changes();
    broker.controller().alter_broker(Brokers::All, set("log.retention.ms", "5000"), false).await.unwrap();
    assert!(changes.has_changed().unwrap());
    changes.mark_unchanged();
    assert_eq!((retention(&broker, "a"), retention(&broker, "b")), (seconds(5), seconds(9)));
    broker.controller().alter_broker(Brokers::This, set("log.retention.ms", "7000"), false).await.unwrap();
    assert_eq!(retention(&broker, "a"), seconds(7), "the value of this broker is stronger");

    let next = restart(&broker, &[]).await;
    assert_eq!(retention(&next, "a"), seconds(7));
    let sources: Vec<_> = next.settings().sources("log.retention.ms").map(|(source, _)| source).collect();
    assert_eq!(sources, [Source::DynamicBrokerConfig, Source::DynamicDefaultBrokerConfig]);
    next.controller().alter_broker(Brokers::This, reset("log.retention.ms"), false).await.unwrap();
    assert_eq!(retention(&next, "a"), seconds(5));
    next.controller().alter_broker(Brokers::All, set("log.retention.paused", "true"), false).await.unwrap();
    assert_eq!((retention(&next, "a"), retention(&next, "b")), (None, None));
    next.controller().alter_broker(Brokers::All, SettingChanges::All(vec![]), false).await.unwrap();
    assert_eq!(retention(&next, "a"), seconds(7 * 24 * 3600));
}

#[tokio::test]
async fn settings_stay_when_the_id_of_the_broker_changes() {
    let broker = broker(&[]).await;
    broker.controller().alter_broker(Brokers::This, set("log.retention.ms", "-1"), false).await.unwrap();
    let next = restart(&broker, &[("node.id", "5")]).await;
    assert_eq!(next.settings().given("log.retention.ms").unwrap().to_string(), "-1");
    next.controller().alter_broker(Brokers::This, reset("log.retention.ms"), false).await.unwrap();
    let last = restart(&next, &[]).await;
    assert_eq!(last.settings().given("log.retention.ms"), None, "a deleted setting stays deleted");
}

#[tokio::test]
async fn values_cannot_grow_without_limit() {
    let broker = broker(&[]).await;
    broker.controller().create(TopicRequest { name: "a".into(), ..TopicRequest::default() }).await.unwrap();
    let name = "leader.replication.throttled.replicas";
    let append = |from: usize| {
        let replicas: Vec<String> = (from..from + 2000).map(|number| format!("{number}:1")).collect();
        SettingChanges::Some(vec![(name.into(), SettingChange::Append(replicas.join(",")))])
    };
    broker.controller().alter_topic("a", append(0), false).await.unwrap();
    let refused = broker.controller().alter_topic("a", append(10_000), false).await.unwrap_err();
    assert!(refused.to_string().contains("must have at most 20000 bytes"), "{refused}");
}

#[tokio::test]
async fn some_settings_need_a_restart() {
    let broker = broker(&[]).await;
    let refused = broker
        .controller()
        .alter_broker(Brokers::This, set("memory.budget", "1GiB"), false)
        .await
        .unwrap_err();
    assert_eq!(
        refused.to_string(),
        "memory.budget cannot change while the broker runs: set it in the configuration file or with --set, \
         and restart the broker",
    );
    assert_eq!(broker.settings().memory_budget, 256 << 20);
}

#[tokio::test]
async fn the_budget_limits_subscriptions() {
    let broker = broker(&[("memory.budget", "32MiB")]).await;
    let metrics = Vec::from_iter((100..1000).map(|it| it.to_string())).join(",");
    for index in 0..46 {
        let outcome = broker
            .controller()
            .alter_client_metrics(&index.to_string(), set("metrics", &metrics), false)
            .await;
        assert_eq!(matches!(outcome, Err(AlterError::Limit(_))), index == 45, "{index}");
    }
}

#[tokio::test]
async fn groups_and_subscriptions_keep_their_settings() {
    let broker = broker(&[]).await;
    let version = broker.live_settings().settings_version();
    broker.controller().alter_group("g", set("consumer.session.timeout.ms", "50000"), false).await.unwrap();
    broker.controller().alter_client_metrics("m", set("metrics", "a,b"), false).await.unwrap();
    assert!(broker.live_settings().settings_version() > version);
    let next = restart(&broker, &[]).await;
    assert_eq!(next.live_settings().groups_with_settings(), ["g".into()]);
    let own = next.live_settings().group_settings("g");
    assert_eq!(own.given("consumer.session.timeout.ms").unwrap().to_string(), "50000");
    assert_eq!(next.live_settings().client_metrics_names(), ["m".into()]);

    next.controller().alter_group("g", reset("consumer.session.timeout.ms"), false).await.unwrap();
    next.controller().alter_client_metrics("m", SettingChanges::All(vec![]), false).await.unwrap();
    assert_eq!(
        next.live_settings().groups_with_settings().len() + next.live_settings().client_metrics_names().len(),
        0
    );
    let long = next
        .controller()
        .alter_group(&"x".repeat(1001), set("share.session.timeout.ms", "50000"), false)
        .await;
    assert!(matches!(long, Err(AlterError::Limit(_))));
}

#[tokio::test]
async fn a_view_keeps_as_much_as_its_topic_under_new_defaults() {
    let name = "log.retention.bytes";
    for restarts in [false, true] {
        let mut broker = broker(&[]).await;
        for view in ["all", "short"] {
            let settings = vec![("order.view".into(), Some(view.into()))];
            let name = format!("of-{view}");
            broker
                .controller()
                .create(TopicRequest { name, partitions: Some(3), settings, ..TopicRequest::default() })
                .await
                .unwrap();
        }
        broker.controller().alter_topic("short", set("retention.bytes", "5"), false).await.unwrap();
        for (default, expected) in [("100", Some(300)), ("200", Some(600)), ("50", Some(600)), ("-1", None)] {
            if restarts {
                broker = restart(&broker, &[(name, default)]).await;
            } else {
                broker.controller().alter_broker(Brokers::All, set(name, default), false).await.unwrap();
            }
            let kept = ["all", "short"].map(|it| broker.topics().named(it).unwrap().settings.retention_bytes);
            assert_eq!(kept, [expected, Some(5)], "{default} {restarts}");
        }
    }
}
