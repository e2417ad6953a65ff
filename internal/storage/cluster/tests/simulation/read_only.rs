//! A database that its provider or its operator has made read-only.

use ottla_records::Offset;
use ottla_storage::{AppendError, Storage};
use tokio::time::sleep;

use super::broker::{Broker, LARGE, batch, cluster, options, seconds};

#[tokio::test(start_paused = true)]
async fn only_producers_stop_and_deleting_makes_room() {
    for has_bucket in [true, false] {
        let (cluster, topic) = cluster(1).await;
        let cluster = if has_bucket { cluster } else { cluster.without_bucket() };
        let first = Broker::start(&cluster, &topic, options(1)).await;
        let log = topic.logs[0];
        let pending = first.append(log, batch(1, LARGE));
        cluster.set_read_only(true);
        pending.await.unwrap();
        first.storage.close().await.unwrap();

        let broker = Broker::start(&cluster, &topic, options(2)).await;
        broker.await_conditions("database-read-only").await;
        assert_eq!(broker.write(log, batch(2, 10)).await, Err(AppendError::ReadOnly));
        assert_eq!(broker.numbers(log).await, [1]);
        broker.storage.delete_records(&broker.logs[&log], Offset(1)).await.unwrap();
        sleep(seconds(120)).await;
        assert_eq!(cluster.keys(), [""; 0]);

        cluster.set_read_only(false);
        broker.await_conditions("").await;
        assert_eq!(broker.write(log, batch(3, 10)).await.unwrap().base_offset, Offset(1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_from_the_read_only_time_is_not_behind() {
    for has_bucket in [true, false] {
        let (cluster, topic) = cluster(1).await;
        let cluster = if has_bucket { cluster } else { cluster.without_bucket() };
        let broker = Broker::start(&cluster, &topic, options(1)).await;
        let log = topic.logs[0];
        broker.write(log, batch(1, 10)).await.unwrap();
        let copy = cluster.backup();
        cluster.set_read_only(true);
        sleep(seconds(10)).await;
        cluster.restore(copy);
        sleep(seconds(60)).await;
        assert_eq!((broker.conditions(), broker.numbers(log).await), (String::new(), vec![1]));
    }
}
