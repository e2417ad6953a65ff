//! The state changes of groups and members that the module's documentation shows.
//!
//! The tests check that no step makes another change, and that each of these changes occurs.

use super::{group::GroupState, stored::MemberState};

/// A state of a group and the next state.
pub(super) type GroupChange = (GroupState, GroupState);
/// A state of a member and the next state. `None` is before the member joins.
pub(super) type MemberChange = (Option<MemberState>, MemberState);

/// All state changes of a group that one step can make.
pub(super) const GROUP: [GroupChange; 11] = {
    use GroupState::{Assigning, Dead, Empty, Reconciling, Stable};
    [
        (Empty, Stable),
        (Empty, Dead),
        (Stable, Reconciling),
        (Stable, Assigning),
        (Stable, Empty),
        (Assigning, Reconciling),
        (Assigning, Stable),
        (Assigning, Empty),
        (Reconciling, Stable),
        (Reconciling, Assigning),
        (Reconciling, Empty),
    ]
};

/// All state changes of a member that one step can make.
pub(super) const MEMBER: [MemberChange; 8] = {
    use MemberState::{Stable, UnreleasedPartitions, UnrevokedPartitions};
    [
        (None, Stable),
        (None, UnreleasedPartitions),
        (Some(Stable), UnrevokedPartitions),
        (Some(Stable), UnreleasedPartitions),
        (Some(UnrevokedPartitions), Stable),
        (Some(UnrevokedPartitions), UnreleasedPartitions),
        (Some(UnreleasedPartitions), Stable),
        (Some(UnreleasedPartitions), UnrevokedPartitions),
    ]
};

#[test]
fn the_diagram_in_the_documentation_is_up_to_date() {
    let group = GROUP.map(|(from, to)| (from.to_string(), to.to_string()));
    let state = |state: Option<MemberState>| state.map_or("Joining".into(), |state| format!("{state:?}"));
    let member = MEMBER.map(|(from, to)| (state(from), state(Some(to))));
    let expected: Vec<_> = group.into_iter().chain(member).collect();

    let line = |line: &str| {
        let (change, _) = line.strip_prefix("//! ")?.split_once(" : ")?;
        let (from, to) = change.split_once(" -> ")?;
        Some((from.trim().to_string(), to.trim().to_string()))
    };
    let shown: Vec<_> = include_str!("mod.rs").lines().filter_map(line).collect();
    assert_eq!(shown, expected);
}
