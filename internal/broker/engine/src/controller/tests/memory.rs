use std::sync::Arc;

use super::{broker, request};
use crate::{
    AddPartitionsError, AlterError, Broker, CreateError, MQTT_STATE_TOPIC, settings::SettingChanges,
};

async fn with_memory(budget: &str, spare: usize) -> Arc<Broker> {
    let broker = broker(&[("memory.budget", budget)]).await;
    broker.set_spare_memory(spare);
    broker
}

#[tokio::test]
async fn the_budget_and_the_host_limit_the_partitions() {
    for (budget, spare, fitting, remedy) in [
        ("32MiB", usize::MAX, 50_000, "128 MiB: delete topics, or raise memory.budget"),
        ("256MiB", 64 << 20, 25_000, "64 MiB: delete topics, or let the broker's process have more"),
    ] {
        let broker = with_memory(budget, spare).await;
        let mut check = broker.catalog().creation_checker();
        check(&request("a", fitting)).unwrap();
        let refused = check(&request("b", 3000)).unwrap_err().to_string();
        assert!(refused.contains(remedy), "{refused}");
        check(&request("c", 1)).unwrap();
    }
}

#[tokio::test]
async fn the_segments_of_tiered_topics_cause_the_warning_but_refuse_nothing() {
    let broker = with_memory("32MiB", 16 << 20).await;
    let cases = || broker.conditions().cases("too-many-partitions");
    broker.catalog().report_tiered_memory(20 << 20);
    broker.controller().get_or_create("a").await.unwrap();
    assert!(cases()[0].detail.contains("the segments of tiered topics need 20 MiB"));
    broker.catalog().measure_tiered_memory();
    assert!(cases().is_empty());
}

#[tokio::test]
async fn above_the_limit_only_growth_is_refused() {
    let broker = with_memory("32MiB", 1 << 20).await;
    let cases = || broker.conditions().cases("too-many-partitions").len();
    let declared = broker.controller().create_all(vec![request("a", 500), request("b", 14_000)]).await;
    assert!(matches!(declared, Err((1, CreateError::Partitions(_)))));
    assert_eq!(cases(), 0);
    broker.controller().create_all(vec![request("a", 500)]).await.unwrap();
    assert_eq!(cases(), 1);

    assert!(matches!(broker.controller().get_or_create("b").await, Err(CreateError::Partitions(_))));
    assert!(matches!(
        broker.controller().add_partitions("a", 501, false).await,
        Err(AddPartitionsError::Count(_))
    ));
    let set = |name: &str, value| {
        broker.controller().alter_topic("a", SettingChanges::All(vec![(name.into(), Some(value))]), false)
    };
    let replicas = Vec::from_iter((0..100).map(|index| format!("{index}:1"))).join(",");
    assert!(matches!(
        set("leader.replication.throttled.replicas", replicas).await,
        Err(AlterError::Limit(_))
    ));
    set("retention.ms", "1000".into()).await.unwrap();
    broker.controller().own_topic(MQTT_STATE_TOPIC, &[]).await.unwrap();

    broker.controller().delete(broker.controller().get_or_create("a").await.unwrap().id).await.unwrap();
    assert_eq!(cases(), 0);
    broker.controller().get_or_create("b").await.unwrap();
}
