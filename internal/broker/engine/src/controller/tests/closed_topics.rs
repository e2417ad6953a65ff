use ottla_storage::{AppendError, Ticket};

use super::{broker, request};
use crate::topics::restore_points::ClosedTopics;

#[tokio::test]
async fn a_closed_topic_acknowledges_nothing_until_each_deletion_has_given_up() {
    let broker = broker(&[]).await;
    let topic = broker.controller().create(request("orders", 1)).await.unwrap();
    let ticket = || Ticket::nothing_appended().unless_closed(topic.partitions[0].clone());
    let close = || ClosedTopics::new(vec![topic.clone()]);

    let in_flight = ticket();
    let (first, second) = (close(), close());
    assert!(matches!(in_flight.await, Err(AppendError::Closed)));
    drop(first);
    assert!(matches!(ticket().now(), Some(Err(AppendError::Closed))));
    drop(second);
    ticket().await.unwrap();

    let (in_flight, closed) = (ticket(), close());
    broker.controller().delete(topic.id).await.unwrap();
    drop(closed);
    assert!(matches!(in_flight.await, Err(AppendError::Closed)));
}
