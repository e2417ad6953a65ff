//! A follower reads while the leader compacts.

use ottla_records::{Offset, Outcome};
use ottla_storage::{ReadRequest, Storage};
use tokio::time::sleep;

use super::{EAGER, begin, compact, offsets, write};
use crate::simulation::{
    broker::{Step, coordinate, millis, options, tiny},
    followers::{Pair, pair},
};

#[tokio::test(start_paused = true)]
async fn a_follower_never_reads_aborted_records_from_places_that_it_remembers() {
    for (options, follows_early) in
        [(tiny as fn(_) -> _, false), (tiny, true), (options, false), (options, true)]
    {
        let Pair { cluster, topic, log, leader, follower, .. } = pair(1, options).await;
        let _early = if follows_early { Some(follower.cluster().follow(log).await.unwrap()) } else { None };
        let producer = begin(&cluster, &topic, &leader, 100).await;
        write(&leader, log, 0..40).await;
        coordinate(&cluster, &topic, producer, Step::End(Outcome::Abort)).await;
        sleep(millis(1000)).await;
        write(&leader, log, 40..80).await;
        let _held = follower.cluster().follow(log).await.unwrap();
        leader.host.set_answer_delay(millis(30));
        [&leader, &follower].into_iter().for_each(|broker| compact(broker, EAGER));
        for _ in 0..20 {
            follower.read(log, ReadRequest::new(Offset(0), 1)).await.unwrap();
            sleep(millis(150)).await;
            assert_eq!(offsets(&follower, log).await, Vec::from_iter((1..41).chain(42..82)));
        }
        assert!(leader.storage.metrics().compaction_removed_bytes > 0);
        assert_eq!(follower.storage.metrics().compacted_bytes, 0);
    }
}
