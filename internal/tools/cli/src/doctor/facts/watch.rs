//! `--watch`: counts rebalances by describing the groups again and again.
//!
//! Brokers do not report the generation of a classic group. Its rebalances show in its state, members and
//! assignments, so the counts are lower bounds.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    time::{Duration, Instant},
};

use ottla_client::{Admin, admin::GroupDescription};
use tokio::time::sleep;

use super::{Partial, group_ids};
use crate::{failure::Result, interrupt::Interrupt, terminal};

/// The pause between two descriptions of the groups.
const PAUSE: Duration = Duration::from_millis(200);
/// The pause between two searches for new groups.
const LIST_PAUSE: Duration = Duration::from_secs(1);

/// The outcome of a watch.
#[derive(Default)]
pub struct Watch {
    /// How long it lasted.
    pub duration: Duration,
    /// How often the groups were described.
    pub samples: usize,
    /// Every group that was seen.
    pub groups: BTreeMap<String, History>,
    /// The reasons from the last sample that was incomplete.
    pub gaps: Vec<String>,
}

/// The changes of one group.
pub struct History {
    /// The number of rebalances that began, apart from those that made the group larger than ever.
    pub rebalances: usize,
    /// How long the group had been rebalancing at the last sample.
    pub unsettled: Duration,
    members_max: usize,
    settled_at: Instant,
    last: GroupDescription,
}

impl Watch {
    /// Watches for this long, or until Ctrl-C.
    pub async fn run(admin: &Admin, duration: Duration) -> Result<Self> {
        let interrupt = Interrupt::listen()?;
        terminal::take_over_progress();
        // Share groups go on reading while their assignments change.
        let ids = RefCell::new(group_ids(admin).await.0);
        let mut watch = Self::default();
        let start = Instant::now();
        // Listing waits for dead brokers, and must not delay the samples.
        let listing = async {
            loop {
                sleep(LIST_PAUSE).await;
                ids.replace(group_ids(admin).await.0);
            }
        };
        let sampling = async {
            loop {
                let now = start.elapsed().as_secs();
                let total = duration.as_secs();
                terminal::progress(&format!("Watching the groups: {now} of {total} s"));
                let asked = Vec::from_iter(ids.borrow().known.iter().map(|it| it.id.clone()));
                let mut sample = Partial::of(admin.describe_groups(asked).await);
                sample.gaps.extend_from_slice(&ids.borrow().gaps);
                watch.add(sample);
                sleep(PAUSE).await;
            }
        };
        tokio::select! {
            () = listing => {}
            () = sampling => {}
            () = sleep(duration) => {}
            () = interrupt.arrived() => {}
        }
        Ok(Self { duration: start.elapsed().min(duration), ..watch })
    }

    fn add(&mut self, sample: Partial<(String, GroupDescription)>) {
        self.samples += 1;
        if !sample.gaps.is_empty() {
            self.gaps = sample.gaps;
        }
        let now = Instant::now();
        for (id, group) in sample.known {
            let new = || History {
                rebalances: 0,
                members_max: 0,
                unsettled: Duration::ZERO,
                settled_at: now,
                last: group.clone(),
            };
            let history = self.groups.entry(id).or_insert_with(new);
            let has_changed = !is_settled(&group) || group.members != history.last.members;
            let has_begun = group.epoch != history.last.epoch || (is_settled(&history.last) && has_changed);
            // Members that start one after the other are no fault.
            let is_growing = group.members.len() > history.members_max;
            history.members_max = history.members_max.max(group.members.len());
            history.rebalances += usize::from(has_begun && !is_growing);
            if is_settled(&group) {
                history.settled_at = now;
            }
            history.unsettled = now - history.settled_at;
            history.last = group;
        }
    }
}

fn is_settled(group: &GroupDescription) -> bool {
    matches!(&*group.state, "Stable" | "Empty")
}
