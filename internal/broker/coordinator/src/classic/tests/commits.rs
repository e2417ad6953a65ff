//! Which clients may commit offsets.

use super::*;

/// Commits to a group and returns the outcome.
fn commit(
    fixture: &mut Fixture,
    member_id: &str,
    instance_id: Option<&str>,
    generation: i32,
) -> Result<(), Refusal> {
    let claim = Claim { member_id, instance_id, generation: Generation(generation) };
    let outcome = fixture.group.may_commit(&claim, false, fixture.now);
    fixture.group.check();
    outcome
}

#[test]
fn commits_are_checked() {
    use Refusal::{FencedInstance, IllegalGeneration, RebalanceInProgress, UnknownMember};
    type Case<'a> = (&'a str, Option<&'a str>, i32, [Result<(), Refusal>; 4]);
    let all = |refusal: Refusal| [(); 3].map(|()| Err(refusal.clone()));
    let [unknown, illegal, fenced] = [UnknownMember, IllegalGeneration, FencedInstance].map(all);
    let after_empty = |empty: Result<(), Refusal>, [a, b, c]: [Result<(), Refusal>; 3]| [empty, a, b, c];
    // The outcome in an empty group and in one that is preparing a rebalance, completing one, or stable.
    let table: [Case<'_>; 12] = [
        ("", None, -1, after_empty(Ok(()), unknown.clone())),
        ("", None, 1, after_empty(Err(UnknownMember), unknown.clone())),
        ("x", None, -1, after_empty(Ok(()), unknown.clone())),
        ("x", None, 1, after_empty(Err(UnknownMember), unknown.clone())),
        ("a", None, 1, [Err(UnknownMember), Ok(()), Err(RebalanceInProgress), Ok(())]),
        ("a", None, 0, after_empty(Err(UnknownMember), illegal.clone())),
        ("a", None, 2, after_empty(Err(UnknownMember), illegal.clone())),
        ("a", None, -1, after_empty(Ok(()), illegal)),
        ("s", Some("i"), 1, [Err(UnknownMember), Ok(()), Err(RebalanceInProgress), Ok(())]),
        ("a", Some("i"), 1, after_empty(Err(UnknownMember), fenced.clone())),
        ("", Some("i"), -1, after_empty(Ok(()), fenced)),
        ("s", Some("j"), 1, after_empty(Err(UnknownMember), unknown)),
    ];
    for (member, instance, generation, expected) in table {
        let completing = || {
            let mut fixture = Fixture::new();
            fixture.join_all(vec![new("a"), new_static("s", "i")]);
            fixture
        };
        let stable = || {
            let mut fixture = completing();
            fixture.sync_all(&["a", "s"]);
            fixture
        };
        let preparing = || {
            let mut fixture = stable();
            fixture.join(new("c"));
            fixture
        };
        let groups = [Fixture::new(), preparing(), completing(), stable()];
        for (mut fixture, expected) in groups.into_iter().zip(expected) {
            let state = fixture.group.state();
            let outcome = commit(&mut fixture, member, instance, generation);
            assert_eq!(outcome, expected, "{member:?} {instance:?} {generation} in {state}");
        }
    }
}

#[test]
fn commits_in_transactions_have_their_own_rules() {
    let table = [
        ("", -1, Ok(()), Ok(())),
        ("a", 1, Err(Refusal::UnknownMember), Ok(())),
        ("a", 0, Err(Refusal::UnknownMember), Err(Refusal::IllegalGeneration)),
        ("x", -1, Ok(()), Err(Refusal::UnknownMember)),
    ];
    for (member_id, generation, empty, other) in table {
        let claim = Claim { member_id, instance_id: None, generation: Generation(generation) };
        assert_eq!(Fixture::new().group.may_commit(&claim, true, secs(1)), empty, "{claim:?}");
        for mut fixture in [Fixture::completing(&["a"]), Fixture::stable(&["a"])] {
            assert_eq!(fixture.group.may_commit(&claim, true, fixture.now), other, "{claim:?}");
        }
    }
    // They do not count as heartbeats.
    let mut fixture = Fixture::stable(&["a"]);
    fixture.pass(SESSION - secs(1));
    let claim = fixture.claim("a");
    assert_eq!(fixture.group.may_commit(&claim, true, fixture.now), Ok(()));
    fixture.pass(secs(1));
    assert_eq!(fixture.group.state(), GroupState::Empty);
}

#[test]
fn a_commit_counts_as_a_heartbeat() {
    let mut fixture = Fixture::stable(&["a", "b"]);
    for round in 0..5 {
        fixture.pass(SESSION - secs(1));
        assert_eq!(commit(&mut fixture, "a", None, 1), Ok(()), "{round}");
        if round == 0 {
            // b is removed later, and a continues to commit during the rebalance.
            assert_eq!(fixture.group.state(), GroupState::Stable);
        }
    }
    assert_eq!(
        (fixture.ids(), fixture.group.state()),
        (vec!["a".to_owned()], GroupState::PreparingRebalance)
    );
}

#[test]
fn a_dead_group_refuses_commits() {
    let mut fixture = Fixture::new();
    fixture.group.delete().unwrap();
    assert_eq!(commit(&mut fixture, "", None, -1), Err(Refusal::CoordinatorNotAvailable));
}
