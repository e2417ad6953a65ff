//! Restarts.

use super::*;

#[test]
fn members_continue_after_a_restart_without_a_rebalance() {
    let mut fixture = Fixture::new();
    fixture.join_all(vec![new("a"), new_static("s", "i")]);
    fixture.sync_all(&["a", "s"]);
    let before = fixture.group.describe();
    let mut fixture = fixture.restart();
    assert_eq!(fixture.group.describe(), before);
    assert_eq!(fixture.stored, []);
    fixture.pass(SESSION - secs(1));
    for id in ["a", "s"] {
        assert_eq!(fixture.heartbeat(id), Ok(()));
        let token = fixture.sync(id, &[]);
        assert_eq!(fixture.synced(token).assignment, text(&format!("for {id}")));
    }
    let s = fixture.join(Joining {
        instance_id: Some("i".into()),
        protocols: protocols(&[("range", "i")]),
        ..known("s")
    });
    assert_eq!(fixture.joined(s).generation, Generation(1), "its join repeats its earlier metadata");
    fixture.pass(SESSION);
    assert_eq!(fixture.group.state(), GroupState::Empty);
}

#[test]
fn a_restart_loses_a_rebalance_in_progress() {
    let mut fixture = Fixture::stable(&["a", "b"]);
    let tokens = ["a", "b"].map(|id| fixture.join(known(id)));
    assert_eq!(tokens.map(|token| fixture.joined(token).generation), [Generation(2); 2]);
    let mut fixture = fixture.restart();
    let newer = Claim { generation: Generation(2), ..fixture.claim("a") };
    assert_eq!(fixture.group.heartbeat(&newer, fixture.now), Err(Refusal::IllegalGeneration));
    let sync =
        fixture.sync_as(Syncing { claim: newer, protocol_type: None, protocol: None, assignments: &[] }, &[]);
    assert_eq!(fixture.refused(sync), Refusal::IllegalGeneration);
    assert_eq!(fixture.group.may_commit(&newer, false, fixture.now), Err(Refusal::IllegalGeneration));
    let a = fixture.join(known("a"));
    let b = fixture.join(known("b"));
    assert_eq!((fixture.joined(a).generation, fixture.joined(b).leader), (Generation(2), Some("a".into())));
}

#[test]
fn an_empty_group_keeps_its_generation_and_protocol_type() {
    let mut fixture = Fixture::stable(&["a"]);
    fixture.leave(&["a"]);
    let mut fixture = fixture.restart();
    assert_eq!((fixture.group.state(), fixture.group.generation()), (GroupState::Empty, Generation(2)));
    assert_eq!(fixture.group.protocol_type(), Some("consumer"));
    assert!(!fixture.group.is_blank());
    let b = fixture.join(new("b"));
    fixture.pass(DELAY);
    assert_eq!(fixture.joined(b).generation, Generation(3));
}

#[test]
fn all_protocols_of_members_are_stored() {
    let both = |joining| Joining { protocols: protocols(&[("range", "r"), ("sticky", "s")]), ..joining };
    let mut fixture = Fixture::new();
    fixture.join_all(vec![both(new("a")), both(new("b"))]);
    fixture.sync_all(&["a", "b"]);
    let mut fixture = fixture.restart();
    let b = fixture.join(both(known("b")));
    assert_eq!(fixture.joined(b).generation, Generation(1));
    let c = fixture.join(Joining { protocols: protocols(&[("sticky", "s")]), ..new("c") });
    assert!(fixture.waits(c), "the others also support sticky");
}

#[test]
fn a_restored_group_above_its_limit_rebalances() {
    let fixture = Fixture::stable(&["a", "b", "c"]);
    let stored = fixture.stored.last().cloned().unwrap();
    let settings = Arc::new(ClassicSettings { group_size_max: 3, ..ClassicSettings::default() });
    let (group, _) = ClassicGroup::restore(stored.clone(), settings, secs(0)).unwrap();
    assert_eq!(group.state(), GroupState::Stable, "the group is exactly at its limit");
    let settings = Arc::new(ClassicSettings { group_size_max: 2, ..ClassicSettings::default() });
    let (group, effects) = ClassicGroup::restore(stored, settings, secs(0)).unwrap();
    assert_eq!(effects, ClassicEffects::default());
    let mut fixture = Fixture::over(group, secs(0));
    assert_eq!(fixture.group.last_rebalance().unwrap().cause, Cause::OverCapacity);
    assert_eq!(fixture.heartbeat("a"), Err(Refusal::RebalanceInProgress));
    let tokens = ["a", "b"].map(|id| fixture.join(known(id)));
    assert_eq!(fixture.refused_join(known("c")), Refusal::GroupMaxSizeReached);
    fixture.pass(REBALANCE);
    assert_eq!(tokens.map(|token| fixture.joined(token).generation), [Generation(2); 2]);
}

#[test]
fn invalid_stored_groups_are_refused() {
    let fixture = Fixture::stable(&["a", "b"]);
    let good = fixture.stored.last().cloned().unwrap();
    let spoil = |spoil: &dyn Fn(&mut Stored)| {
        let mut stored = good.clone();
        spoil(&mut stored);
        ClassicGroup::restore(stored, Arc::default(), secs(0)).map(drop)
    };
    assert_eq!(spoil(&|_| ()), Ok(()));
    type Corruption<'a> = &'a dyn Fn(&mut Stored);
    let table: [(Corruption<'_>, InvalidStored); 8] = [
        (&|stored| stored.generation = Generation(-1), InvalidStored::Generation(Generation(-1))),
        (&|stored| stored.protocol = None, InvalidStored::NoProtocol),
        (&|stored| stored.protocol_type = None, InvalidStored::NoProtocol),
        (&|stored| stored.leader = None, InvalidStored::Leader),
        (&|stored| stored.leader = Some("x".into()), InvalidStored::Leader),
        (&|stored| stored.members[1].member_id = "a".into(), InvalidStored::Member("a".into())),
        (
            &|stored| stored.members.iter_mut().for_each(|member| member.instance_id = Some("i".into())),
            InvalidStored::Instance("i".into()),
        ),
        (&|stored| stored.members[1].protocols = Arc::new([]), InvalidStored::Unsupported("b".into())),
    ];
    for (how, expected) in table {
        assert_eq!(spoil(how), Err(expected));
    }
}
