//! Rule 4: a stopped group keeps its offsets.

use super::*;

#[test]
fn a_stopped_group_keeps_its_offsets_by_default() {
    let mut site = Site::new();
    commit_one(&mut site.admin, GROUP, &site.orders, 0, 0);
    // The sweep comes to this group later, and its client has asked for a retention.
    let request = members::committing(2, "short-lived", &site.orders, vec![members::offset(0, 0)]);
    members::commit(&mut site.admin, 2, &OffsetCommitRequest { retention_time_ms: 1000, ..request });
    site.wait(30 * 86_400);
    assert!(eventually(|| committed(&mut site.admin, "short-lived", &site.orders, 0) == NO_OFFSET));
    assert_eq!(site.offset(0), 0);
}

#[test]
fn a_set_retention_of_offsets_waits_while_a_stopped_group_has_unread_records() {
    let mut site = Site::with(&["offsets.retention.minutes=1"]);
    site.write(0, 5);
    commit_one(&mut site.admin, GROUP, &site.orders, 0, 4);
    // The sweep comes to this group later.
    commit_one(&mut site.admin, "finished", &site.orders, 0, 5);
    site.wait(3600);
    assert!(eventually(|| committed(&mut site.admin, "finished", &site.orders, 0) == NO_OFFSET));
    assert_eq!(site.offset(0), 4);

    delete_records::delete(&mut site.admin, 2, "orders", &[(0, 5)]);
    assert!(eventually(|| {
        site.wait(600);
        committed(&mut site.admin, GROUP, &site.orders, 0) == NO_OFFSET
    }));
}
