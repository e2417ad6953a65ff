//! The order of requests to one group, and the thread on which they run.

use std::{pin::pin, sync::mpsc};

use futures_util::FutureExt;

use super::*;

#[tokio::test]
async fn a_heartbeat_runs_at_once_but_overtakes_no_request_to_its_group() {
    let fixture = Fixture::new().await;
    let member = fixture.alone().await;
    let mut other_group = pin!(fixture.groups.describe("other"));
    assert!((&mut other_group).now_or_never().is_none());
    fixture.groups.heartbeat(GROUP, member.clone()).now_or_never().unwrap().unwrap();

    let (_, late) =
        tokio::join!(biased; fixture.leave(member.clone()), fixture.groups.heartbeat(GROUP, member));
    assert!(matches!(late, Err(GroupError::Classic(Refusal::UnknownMember))), "{late:?}");
}

#[tokio::test]
async fn a_long_step_blocks_no_other_thread() {
    let fixture = Fixture::new().await;
    let member = fixture.alone().await;
    let shard = ottla_storage::Shard::of_name;
    let neighbour = (0..).map(|number| format!("g{number}")).find(|id| shard(id) == shard(GROUP)).unwrap();
    let groups = fixture.groups.clone();
    let id = neighbour.clone();
    let step = fixture.groups.run(&neighbour, move |_, _| {
        let (done, outcome) = mpsc::channel();
        std::thread::spawn(move || {
            let is_served = |id| groups.heartbeat(id, member.clone()).now_or_never().is_some();
            done.send((is_served(GROUP), is_served(&id))).unwrap();
        });
        Ok(outcome.recv_timeout(Duration::from_secs(60)))
    });
    // Another group of the shard is served. A request to the busy group is queued.
    assert_eq!(step.await.unwrap(), Ok((true, false)));
}

#[tokio::test]
async fn no_request_waits_for_an_owner_that_has_ended() {
    let fixture = Fixture::new().await;
    let mut queued = pin!(fixture.groups.describe(GROUP));
    assert!((&mut queued).now_or_never().is_none());
    fixture.running.abort();
    assert!(matches!(queued.await, Err(GroupError::Stopping)));
    assert!(matches!(fixture.groups.describe(GROUP).await, Err(GroupError::Stopping)));
    assert!(!fixture.groups.ping().await);
}
