//! Controlling and inspecting groups from a test.

use tokio::time::Instant;

use crate::{Cluster, groups::GroupMember, state::ClusterState};

/// Consumer groups. A group that no client has used counts as empty.
impl Cluster {
    /// The coordinator of a group. It starts as the first live node. `None` if all nodes are fenced.
    pub fn coordinator(&self, group: &str) -> Option<i32> {
        self.shared.state.lock().coordinator(group)
    }

    /// Makes a node the coordinator of a group. Members and offsets stay, and sessions start again. Requests that wait
    /// for a rebalance get NOT_COORDINATOR.
    #[track_caller]
    pub fn move_coordinator(&self, group: &str, to: i32) {
        let mut state = self.shared.state.lock();
        assert!(state.live_nodes().any(|node| node.id == to), "node {to} is fenced or does not exist");
        state.group(group).move_to(Some(to), Instant::now());
    }

    /// The members of a group, sorted by id.
    pub fn group_members(&self, group: &str) -> Vec<GroupMember> {
        let mut state = self.shared.state.lock();
        let group = state.group(group);
        group.advance(Instant::now());
        group.classic.members().chain(group.consumer.members()).collect()
    }

    /// Removes a member as if its session had expired. Returns whether it was in the group.
    pub fn expel(&self, group: &str, member_id: &str) -> bool {
        let mut state = self.shared.state.lock();
        let group = state.group(group);
        group.classic.leave(member_id, None, Instant::now()).is_ok() || group.consumer.remove(member_id)
    }

    /// The offset that a group has committed for a partition, if there is one.
    pub fn committed(&self, group: &str, topic: &str, partition: i32) -> Option<i64> {
        committed(&self.shared.state.lock(), group, topic, partition)
    }

    /// Waits until a group has committed this offset or a later one.
    ///
    /// # Panics
    /// After 30 s.
    #[track_caller]
    pub fn wait_for_committed(&self, group: &str, topic: &str, partition: i32, offset: i64) {
        let mut last = None;
        let reached = self.shared.wait_until(|state| {
            last = committed(state, group, topic, partition);
            last >= Some(offset)
        });
        assert!(reached, "group '{group}' has committed {last:?} for '{topic}' {partition}, not {offset}");
    }
}

fn committed(state: &ClusterState, group: &str, topic: &str, partition: i32) -> Option<i64> {
    Some(state.groups.get(group)?.offsets.get(&state.partition_id(topic, partition)?)?.offset)
}
