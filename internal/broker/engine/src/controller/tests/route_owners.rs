use std::sync::Arc;

use ottla_records::TimestampMs;
use ottla_storage::{Destination, PendingRecord, QueueChange, Route};

use super::{broker, request, restart};
use crate::{Broker, Requester, RouteOwner, alter_topic, settings::SettingChanges};

/// The owner is old enough to be deleted.
async fn schedule(broker: &Arc<Broker>, user: Option<&str>, target: &str) -> bool {
    let since = TimestampMs(broker.env().clock.wall().0 - 3_600_000);
    let user = user.map(|it| RouteOwner { principal: it.into(), host: "::1".into(), since });
    let changes = SettingChanges::All(vec![("schedule.target".into(), Some(target.into()))]);
    alter_topic(broker.controller(), Requester::program(), user, "later", changes, false).await.is_ok()
}

fn owners(broker: &Broker) -> Vec<String> {
    let owners = broker.live_settings().route_owners.read();
    owners.iter().map(|(key, it)| format!("{} {} {}", key.target, it.principal, it.host)).collect()
}

#[tokio::test]
async fn an_owner_stays_while_a_setting_or_a_record_needs_it() {
    let broker = broker(&[]).await;
    broker.controller().create(request("later", 1)).await.unwrap();
    let route =
        Route { source: "later".into(), destination: Destination::Unpartitioned { topic: "a".into() } };
    let add =
        QueueChange::Add(route.to_row(), vec![PendingRecord { due: TimestampMs(0), batch: "x".into() }]);
    broker.storage().groups().change_queues(vec![add]).await.unwrap();
    for (user, target) in [("ann", "a"), ("ann", "b"), ("ann", "c"), ("ann", "d"), ("bob", "d")] {
        assert!(schedule(&broker, Some(user), target).await);
    }
    assert!(!schedule(&broker, Some("eve"), "later").await);
    let erased = broker.controller().alter_group(
        "__route_owner false d later",
        SettingChanges::All(Vec::new()),
        false,
    );
    assert_eq!(erased.await.unwrap_err().to_string(), "the broker reserves this group id");

    let broker = restart(&broker, &[]).await;
    assert_eq!(owners(&broker), ["a ann ::1", "c ann ::1", "d bob ::1"]);
    assert!(broker.live_settings().groups_with_settings().is_empty());
    assert!(schedule(&broker, None, "d").await);
    assert_eq!(owners(&broker), ["a ann ::1", "c ann ::1"]);
}

#[tokio::test]
async fn no_name_that_a_client_chooses_imitates_an_owner_or_a_route() {
    let broker = broker(&[]).await;
    broker.controller().create(request("later", 1)).await.unwrap();
    let set_letters = |group, topic: &str| {
        let setting = ("errors.deadletterqueue.topic.name".into(), Some(topic.into()));
        broker.controller().alter_group(group, SettingChanges::All(vec![setting]), false)
    };
    for name in [">1.0", "#1", "a b"] {
        assert!(broker.controller().create(request(name, 1)).await.is_err(), "{name}");
        assert!(!schedule(&broker, Some("eve"), name).await, "{name}");
        assert!(set_letters("q", &format!("dlq.{name}")).await.is_err(), "{name}");
    }
    assert!(schedule(&broker, Some("ann"), "a").await);
    assert!(set_letters("__route_owner true dlq.q q", "dlq.q").await.is_err());
    set_letters("__route_owner False a later", "dlq.q").await.unwrap();

    let broker = restart(&broker, &[]).await;
    assert_eq!(owners(&broker), ["a ann ::1"]);
    assert_eq!(
        broker.live_settings().groups_with_settings(),
        [Arc::<str>::from("__route_owner False a later")]
    );
}
