//! The `range` assignor divides the partitions of each topic into ranges, one for each subscriber.
//!
//! All topics use the same order of members. So if members have the same subscription and topics have equally
//! many partitions, a member gets the same partition indexes of each topic. Static members come first,
//! ordered by instance id, and so keep their ranges over restarts. Previous assignments do not matter. This
//! is Kafka's `RangeAssignor`.

use ottla_records::PartitionIndex;

use super::{AssignedGroup, AssignedMember, Assignment, TopicPartition};

/// How much of a topic has been assigned.
#[derive(Clone, Default)]
struct TopicProgress {
    subscribers: usize,
    /// The first partition of the next range.
    next: usize,
    /// How many subscribers already have their range.
    served: usize,
}

pub(super) fn assign(group: &AssignedGroup<'_>) -> Vec<Assignment> {
    let mut order: Vec<_> = (0..group.members.len()).collect();
    order.sort_by_key(|member| rank(&group.members[*member]));

    let mut progress = vec![TopicProgress::default(); group.topics.len()];
    for member in &order {
        group.subscription(*member).iter().for_each(|topic| progress[*topic].subscribers += 1);
    }
    let mut targets = vec![Assignment::new(); group.members.len()];
    for member in order {
        let mut partitions = Vec::new();
        for topic in group.subscription(member) {
            let of = group.topics[*topic];
            let range = progress[*topic].range(of.partitions as usize);
            partitions.extend(range.map(|index| TopicPartition::new(of.id, PartitionIndex(index as i32))));
        }
        targets[member] = partitions.into_iter().collect();
    }
    targets
}

impl TopicProgress {
    /// The range of the next subscriber. If the partitions do not divide evenly, the first subscribers get
    /// one more.
    fn range(&mut self, partitions: usize) -> std::ops::Range<usize> {
        let more = usize::from(self.served < partitions % self.subscribers);
        let from = self.next;
        self.next += partitions / self.subscribers + more;
        self.served += 1;
        from..self.next
    }
}

/// Sorts static members by instance id, then the other members by member id.
fn rank<'a>(member: &AssignedMember<'a>) -> (bool, &'a str) {
    match member.instance_id {
        Some(instance) => (false, instance.as_str()),
        None => (true, member.id.as_str()),
    }
}
