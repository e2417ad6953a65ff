//! The requirements for idempotent producers.

use std::sync::Arc;

use ottla_records::{Offset, ProducerEpoch, Sequence};
use ottla_storage::{AppendError, Appended, Log, Storage};

use super::harness::{User, batch, batch_of, batches};

pub(super) async fn idempotence(store: &dyn Storage, user: &mut User, log: &Arc<dyn Log>) {
    the_last_five_batches_are_known(user, log).await;
    gaps_are_refused(user, log).await;
    a_new_epoch_fences_the_old_one(user, log).await;
    batches_in_flight_are_known_too(user, log).await;
    producers_are_listed(store, log).await;
    let mut next = Offset(0);
    for stored in batches(log, 0).await {
        assert_eq!(stored.header().base_offset, next, "a refused batch left a gap");
        next = stored.header().next_offset();
    }
    assert_eq!(log.bounds().high_watermark, next);
}

/// The producers of the tests above are listed with their last state, sorted by id.
async fn producers_are_listed(store: &dyn Storage, log: &Arc<dyn Log>) {
    let listed = store.producers(log).await;
    let ids: Vec<i64> = listed.iter().map(|producer| producer.producer_id.0).collect();
    assert!(ids.len() > 3 && ids.is_sorted(), "{ids:?}");
    let third = listed.iter().find(|producer| producer.producer_id.0 == 3).unwrap();
    let last = third.batches.last().unwrap().last_sequence;
    assert_eq!((third.producer_epoch, last), (ProducerEpoch(5), Sequence(1)));
}

/// Producer 1 starts with an arbitrary sequence number. It writes six batches of two records, and then sends
/// each again.
async fn the_last_five_batches_are_known(user: &mut User, log: &Arc<dyn Log>) {
    const FIRST: i32 = 40;
    for i in 0..6 {
        let appended = user.append(log, batch_of((1, 0), FIRST + 2 * i, 2)).await.unwrap();
        assert_eq!((appended.base_offset, appended.duplicate), (Offset(2 * i64::from(i)), false));
    }
    for i in 1..6 {
        let again = user.append(log, batch_of((1, 0), FIRST + 2 * i, 2)).await.unwrap();
        assert_eq!((again.base_offset, again.duplicate), (Offset(2 * i64::from(i)), true));
    }
    assert_out_of_order(user.append(log, batch_of((1, 0), FIRST, 2)).await, FIRST + 12);
    assert_eq!(log.bounds().high_watermark, Offset(12));
    user.append(log, batch_of((1, 0), FIRST + 12, 1)).await.unwrap();
}

async fn gaps_are_refused(user: &mut User, log: &Arc<dyn Log>) {
    user.append(log, batch_of((2, 0), 0, 3)).await.unwrap();
    assert_out_of_order(user.append(log, batch_of((2, 0), 4, 1)).await, 3);
    assert_out_of_order(user.append(log, batch_of((2, 0), 1, 3)).await, 3);
    user.append(log, batch("plain producers have no sequence", 1)).await.unwrap();
    let end = log.bounds().high_watermark;
    assert_eq!(user.append(log, batch_of((2, 0), 3, 1)).await.unwrap().base_offset, end);
}

async fn a_new_epoch_fences_the_old_one(user: &mut User, log: &Arc<dyn Log>) {
    user.append(log, batch_of((3, 4), 0, 1)).await.unwrap();
    assert_out_of_order(user.append(log, batch_of((3, 5), 1, 1)).await, 0);
    user.append(log, batch_of((3, 5), 0, 1)).await.unwrap();
    let stale =
        AppendError::StaleProducerEpoch { producer: 3, current: ProducerEpoch(5), got: ProducerEpoch(4) };
    assert_eq!(user.append(log, batch_of((3, 4), 1, 1)).await, Err(stale));
    user.append(log, batch_of((3, 5), 1, 1)).await.unwrap();
}

async fn batches_in_flight_are_known_too(user: &mut User, log: &Arc<dyn Log>) {
    let end = log.bounds().high_watermark;
    let tickets: Vec<_> =
        [0, 0, 1, 3, 2].map(|sequence| user.start(log, batch_of((4, 0), sequence, 1))).into();
    let mut answers = Vec::new();
    for ticket in tickets {
        answers.push(user.finish(ticket).await);
    }
    let place = |answer: &Result<Appended, AppendError>| {
        answer.as_ref().ok().map(|appended| (appended.base_offset.0 - end.0, appended.duplicate))
    };
    let places: Vec<_> = answers.iter().map(place).collect();
    assert_eq!(
        places,
        [Some((0, false)), Some((0, true)), Some((1, false)), None, Some((2, false))],
        "{answers:?}"
    );
}

pub(super) fn assert_out_of_order(answer: Result<Appended, AppendError>, wanted: i32) {
    match answer {
        Err(AppendError::OutOfOrderSequence { expected, .. }) => assert_eq!(expected, Sequence(wanted)),
        other => panic!("{other:?} where sequence {wanted} was expected"),
    }
}
