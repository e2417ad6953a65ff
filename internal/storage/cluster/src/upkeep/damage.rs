//! Confirms the damage that reads and merges meet, and notices its end. One failed read proves nothing, because a merge,
//! retention or a handover can remove an object at any time.

use std::{convert::Infallible, mem, sync::Arc, time::Duration};

use ottla_lean::{SortedMap, boxed};
use ottla_records::{LogId, Offset};
use ottla_storage::{Log, ReadError, ReadRequest, conditions::Case};
use tokio::time::{Instant, sleep};

use crate::{conditions::causes::OBJECTS_DAMAGED, log::ClusterLog, shared::Shared};

/// The pause between two rounds. Each round reads one of the known locations again, which limits the downloads.
const PAUSE: Duration = Duration::from_secs(1);
/// The shortest time until a known location is read again.
const RECHECK_AFTER: Duration = Duration::from_secs(10);

/// The first damage that was confirmed in a log.
struct Confirmed {
    offset: Offset,
    case: Case,
    read_at: Instant,
}

pub(super) async fn keep_confirming(shared: &Arc<Shared>) -> Infallible {
    let mut known = SortedMap::<LogId, Confirmed>::new();
    loop {
        shared.conditions.set(&OBJECTS_DAMAGED, known.values().map(|it| it.case.clone()).collect());
        if known.is_empty() {
            shared.suspects.added.notified().await;
        }
        sleep(PAUSE).await;
        let suspects = mem::take(&mut *shared.suspects.locations.lock());
        for (log, offset) in suspects {
            if !known.contains_key(&log) {
                examine(shared, log, offset, &mut known).await;
            }
        }
        // Damage often ends in many logs at once.
        while let Some((read_at, log, offset)) =
            known.iter().map(|(log, it)| (it.read_at, *log, it.offset)).min()
            && read_at.elapsed() >= RECHECK_AFTER
        {
            examine(shared, log, offset, &mut known).await;
            if known.contains_key(&log) {
                break;
            }
        }
    }
}

/// Reads at an offset, and updates the log's entry.
#[boxed]
async fn examine(shared: &Arc<Shared>, id: LogId, offset: Offset, known: &mut SortedMap<LogId, Confirmed>) {
    let earlier = known.remove(&id);
    let opened = {
        let state = shared.state.lock();
        // A follower that fails sends its readers to the leader, which then meets the damage.
        if !state.logs.contains_key(&id) {
            return;
        }
        state.opened.get(&id).cloned()
    };
    // After a start, merges begin before the engine has opened the logs.
    let Some(opened) = opened else { return shared.suspects.add(id, offset) };
    let log = ClusterLog { shared: shared.clone(), opened };
    let case = match log.read_stored(ReadRequest::new(offset, 1)).await {
        Err(ReadError::Damaged { detail, .. }) => {
            Some(shared.with_check(Case::of_log(&log.name(), &format_args!("at offset {offset}, {detail}"))))
        }
        // An outage of the bucket ends no damage.
        Err(ReadError::Failed(_)) => earlier.map(|it| it.case),
        Ok(_) => {
            let state = &mut *shared.state.lock();
            for placed in
                state.logs.get(&id).into_iter().flat_map(|it| &it.runs).filter(|_| earlier.is_some())
            {
                state.damaged_runs.remove(&(placed.object, placed.run.at));
            }
            None
        }
        Err(_) => None,
    };
    known.extend(case.map(|case| (id, Confirmed { offset, case, read_at: Instant::now() })));
}
