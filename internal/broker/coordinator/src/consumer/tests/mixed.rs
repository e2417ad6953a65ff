//! Members of the classic protocol in a group of KIP-848.

use bytes::Bytes;

use super::*;
use crate::{
    Generation,
    classic::{self, Claim, ClassicGroup, ClassicSettings, Joined, Joining, Leaving, Protocol, Syncing},
};

/// Metadata has the form `topics|partitions`, and an assignment the form `partitions`: `one,two|one:0,one:3`.
const TEXT: EmbeddedProtocol = EmbeddedProtocol { subscription, read_assignment, write_assignment };

fn subscription(metadata: &[u8]) -> Option<Subscription> {
    let (topics, owned) = std::str::from_utf8(metadata).ok()?.split_once('|')?;
    let topics = topics.split(',').map(name).collect();
    Some(Subscription { topics, rack: None, owned: read_assignment(owned.as_bytes())? })
}

fn read_assignment(assignment: &[u8]) -> Option<NamedPartitions> {
    let partitions = std::str::from_utf8(assignment).ok()?.split(',').filter(|text| !text.is_empty());
    let partition = |text: &str| {
        let (topic, index) = text.split_once(':')?;
        Some((name(topic), vec![PartitionIndex(index.parse().ok()?)]))
    };
    partitions.map(partition).collect()
}

fn write_assignment(_: &[u8], partitions: NamedPartitions) -> Bytes {
    let texts = partitions
        .iter()
        .flat_map(|(topic, indexes)| indexes.iter().map(move |index| format!("{topic}:{}", index.0)));
    texts.collect::<Vec<_>>().join(",").into()
}

fn text(partitions: &Assignment) -> String {
    partitions.iter().map(|at| format!("one:{}", at.partition.0)).collect::<Vec<_>>().join(",")
}

/// The join of a consumer that subscribes to `one` and owns these partitions.
fn joining(id: &str, owned: &Assignment) -> Joining {
    let metadata = Bytes::from(format!("one|{}", text(owned)));
    Joining {
        member_id: (!id.is_empty()).then(|| id.into()),
        fresh_id: "fresh".into(),
        instance_id: None,
        client_id: "client".into(),
        client_host: "host".into(),
        protocol_type: "consumer".into(),
        protocols: vec![Protocol { name: "range".into(), metadata }],
        session_timeout: s(10),
        rebalance_timeout: s(60),
        requires_member_id: true,
        skips_assignment: true,
        reason: None,
    }
}

fn of_static(instance: &str, joining: Joining) -> Joining {
    Joining { instance_id: Some(instance.into()), ..joining }
}

fn claim(id: &str, generation: i32) -> Claim<'_> {
    Claim { member_id: id, instance_id: None, generation: Generation(generation) }
}

impl Fixture {
    /// A converted classic group in which `a` owns the partitions 0, 1, 2 and `b` owns 3, 4, 5.
    fn upgraded() -> Self {
        let nothing = Assignment::new();
        Self::upgraded_from([("a", &nothing, ones([0, 1, 2])), ("b", &nothing, ones([3, 4, 5]))])
    }

    /// A converted classic group whose members reported some partitions and were assigned others.
    fn upgraded_from<const N: usize>(members: [(&str, &Assignment, Assignment); N]) -> Self {
        let member = |(id, owned, partitions): (&str, &Assignment, Assignment)| classic::StoredMember {
            member_id: id.into(),
            instance_id: None,
            client_id: "client".into(),
            client_host: "host".into(),
            session_timeout: s(10),
            rebalance_timeout: s(60),
            protocols: joining(id, owned).protocols.into(),
            assignment: text(&partitions).into(),
        };
        let classic = classic::Stored {
            generation: Generation(7),
            protocol_type: Some("consumer".into()),
            protocol: Some("range".into()),
            leader: Some("a".into()),
            members: members.into_iter().map(member).collect(),
            rebalance_due: false,
        };
        Self::converted(&classic)
    }

    /// Converts a classic group.
    fn converted(classic: &classic::Stored) -> Self {
        let mut fixture = Self::new(prompt());
        let group = ConsumerGroup::from_classic(classic, &TEXT, &fixture.catalog, prompt(), fixture.now);
        fixture.group = group.unwrap();
        let (group, assigned) = fixture.group.stored_group();
        fixture.stored = Stored { group, assigned, ..Stored::default() };
        for (id, member) in &fixture.group.members {
            fixture.stored.members.insert(id.clone(), member.row.clone());
            fixture.stored.targets.insert(id.clone(), member.target.clone());
            fixture.stored.currents.insert(id.clone(), member.current.clone());
        }
        fixture.check();
        fixture
    }

    fn classic_step(
        &mut self,
        step: impl FnOnce(&mut ConsumerGroup, &TestTopics, Duration) -> Effects<Change, classic::Answer>,
    ) -> classic::Answer {
        let now = self.now;
        let effects = self.step(|group, catalog| step(group, catalog, now));
        let [(_, answer)] = <[_; 1]>::try_from(effects.answers).unwrap();
        answer
    }

    fn joins(&mut self, joining: Joining) -> Result<Joined, classic::Refusal> {
        let settings = ClassicSettings::default();
        match self
            .classic_step(|group, catalog, now| group.join(Token(1), joining, &settings, &TEXT, catalog, now))
        {
            classic::Answer::Joined(joined) => Ok(joined),
            classic::Answer::Refused(refusal) => Err(refusal),
            other => panic!("{other:?}"),
        }
    }

    /// Lets a member join and sync.
    fn rejoins(&mut self, id: &str, owned: &Assignment) -> Assignment {
        let joined = self.joins(joining(id, owned)).unwrap();
        self.syncs(id, joined.generation.0).unwrap()
    }

    fn syncs(&mut self, id: &str, generation: i32) -> Result<Assignment, classic::Refusal> {
        let claim = claim(id, generation);
        let syncing =
            Syncing { claim, protocol_type: Some("consumer"), protocol: Some("range"), assignments: &[] };
        let synced = self.group.sync(&syncing, &TEXT, &self.catalog, self.now)?;
        let partitions = read_assignment(&synced.assignment).unwrap();
        Ok(partitions.iter().flat_map(|(_, indexes)| indexes.iter().map(|index| at(1, index.0))).collect())
    }

    fn classic_heartbeat(&mut self, id: &str) -> Result<(), classic::Refusal> {
        self.group.classic_heartbeat(&claim(id, self.epoch_of(id)), self.now)
    }
}

#[test]
fn eager_and_cooperative_members_revoke_partitions_for_a_kip_848_member() {
    let mut fixture = Fixture::upgraded();
    assert_eq!((fixture.classic_heartbeat("a"), fixture.classic_heartbeat("b")), (Ok(()), Ok(())));
    let joined = fixture.accepted(join("new", &["one"]));
    assert_eq!(joined.assignment, Some(Assignment::new()), "all partitions belong to other members");
    assert_eq!(fixture.target("new").len(), 2);

    // The eager member has revoked all partitions when it joins.
    assert_eq!(fixture.classic_heartbeat("a"), Err(classic::Refusal::RebalanceInProgress));
    let commits = |fixture: &Fixture, id: &str, generation| {
        let may = fixture.group.may_commit(&id.into(), None, MemberEpoch(generation), CommitVia::OldCommit);
        may.map(drop)
    };
    assert_eq!(commits(&fixture, "a", 7), Ok(()), "a member may commit before it joins again");
    let kept = fixture.rejoins("a", &Assignment::new());
    assert_eq!((kept.len(), &kept), (2, &fixture.target("a")));
    assert!(matches!(commits(&fixture, "a", 7), Err(OffsetRefusal::IllegalGeneration { .. })));
    assert_eq!(fixture.classic_heartbeat("a"), Ok(()));

    // The cooperative member keeps its partitions, revokes some of them, and joins again.
    assert_eq!(fixture.classic_heartbeat("b"), Err(classic::Refusal::RebalanceInProgress));
    let kept = fixture.rejoins("b", &ones([3, 4, 5]));
    assert_eq!((kept.len(), fixture.state_of("b")), (2, MemberState::UnrevokedPartitions));
    assert_eq!(commits(&fixture, "b", 7), Ok(()), "it may commit the partitions it revokes");
    assert_eq!(fixture.accepted(plain_heartbeat("new", joined.member_epoch.0)).assignment.unwrap().len(), 1);
    assert_eq!(fixture.rejoins("b", &kept), kept);
    assert_eq!(fixture.classic_heartbeat("b"), Ok(()));
    assert_eq!(fixture.accepted(plain_heartbeat("new", joined.member_epoch.0)).assignment.unwrap().len(), 2);
    assert_eq!(fixture.group.state(), GroupState::Stable);
    fixture.restart();
    assert_eq!((fixture.classic_heartbeat("a"), fixture.classic_heartbeat("b")), (Ok(()), Ok(())));
}

#[test]
fn a_cooperative_member_owns_partitions_until_it_revokes_them() {
    // `a` may not know yet that it lost 3, 4 and 5. `b` reported its partitions before `a` was assigned 2.
    let had = ones([0, 1, 2, 3, 4, 5]);
    let nothing = Assignment::new();
    let mut fixture =
        Fixture::upgraded_from([("a", &had, ones([0, 1, 2])), ("b", &ones([2]), nothing.clone())]);
    assert_eq!((fixture.assigned("a"), fixture.assigned("b")), (had.clone(), nothing.clone()));
    let joined = fixture.accepted(join("new", &["one"]));
    assert_eq!(joined.assignment, Some(nothing));
    let epoch = joined.member_epoch.0;
    let kept = fixture.rejoins("a", &had);
    assert_eq!(kept.len(), 2);
    assert_eq!(fixture.accepted(plain_heartbeat("new", epoch)).assignment, None);
    fixture.rejoins("a", &kept);
    assert_eq!(fixture.accepted(plain_heartbeat("new", epoch)).assignment, Some(fixture.target("new")));
}

#[test]
fn a_classic_member_rejoins_when_its_partitions_are_free() {
    let mut fixture = Fixture::new(prompt());
    let all = fixture.accepted(join("new", &["one"])).assignment.unwrap();
    assert_eq!(all.len(), 6);
    let told = fixture.joins(joining("", &Assignment::new())).unwrap_err();
    assert_eq!(told, classic::Refusal::MemberIdRequired("fresh".into()));
    assert!(fixture.rejoins("fresh", &Assignment::new()).is_empty());
    assert_eq!(fixture.classic_heartbeat("fresh"), Ok(()), "no partition is free for it yet");
    let kept = fixture.accepted(plain_heartbeat("new", 1)).assignment.unwrap();
    fixture.accepted(owning("new", 1, kept));
    assert_eq!(fixture.classic_heartbeat("fresh"), Err(classic::Refusal::RebalanceInProgress));
    assert_eq!(fixture.rejoins("fresh", &Assignment::new()).len(), 3);
    assert_eq!(fixture.group.state(), GroupState::Stable);
}

#[test]
fn a_classic_member_is_removed_after_its_own_timeouts() {
    let mut fixture = Fixture::upgraded();
    fixture.accepted(join("new", &["one"]));
    for _ in 0..5 {
        fixture.pass(s(9));
        fixture.classic_heartbeat("a").unwrap_err();
        fixture.accepted(plain_heartbeat("new", fixture.epoch_of("new")));
    }
    assert!(!fixture.is_member("b"), "its session of 10 s has timed out");
    assert!(fixture.is_member("a"));
    for _ in 0..2 {
        fixture.pass(s(9));
        let _ = fixture.classic_heartbeat("a");
        fixture.accepted(plain_heartbeat("new", fixture.epoch_of("new")));
    }
    fixture.pass(s(7));
    assert!(!fixture.is_member("a"), "it has not joined again within 60 s");
    let all = fixture.accepted(plain_heartbeat("new", fixture.epoch_of("new"))).assignment.unwrap();
    assert_eq!(all.len(), 6);
}

#[test]
fn a_static_member_can_return_with_either_protocol() {
    let mut fixture = Fixture::new(prompt());
    fixture.accepted(of_instance("i", join("new", &["one"])));
    fixture.accepted(join("other", &["one"]));
    // It did not announce that it left.
    let joined = fixture.joins(of_static("i", joining("", &Assignment::new()))).unwrap();
    assert_eq!(joined.member_id, "fresh".into());
    assert!(!fixture.is_member("new"));
    assert!(matches!(
        fixture.refused(of_instance("i", plain_heartbeat("new", 1))),
        Refusal::FencedInstance { .. }
    ));
    assert_eq!(fixture.syncs("fresh", joined.generation.0).unwrap(), fixture.target("fresh"));
    let back = fixture.accepted(of_instance("i", join("again", &["one"])));
    assert_eq!(back.assignment, Some(fixture.target("again")));
    assert!(!fixture.is_member("fresh") && !fixture.group.is_classic());
}

#[test]
fn invalid_requests_of_the_classic_protocol_are_refused() {
    use classic::Refusal::*;
    let mut fixture = Fixture::upgraded();
    fixture.accepted(join("new", &["one"]));
    let other = Protocol { name: "sticky".into(), metadata: "one|".into() };
    let unreadable = Protocol { name: "range".into(), metadata: "nonsense".into() };
    let nobody = Assignment::new();
    for (joining, refusal) in [
        (Joining { protocols: vec![other], ..joining("c", &nobody) }, InconsistentProtocol),
        (Joining { protocols: vec![unreadable], ..joining("c", &nobody) }, InconsistentProtocol),
        (Joining { protocols: vec![], ..joining("c", &nobody) }, InconsistentProtocol),
        (Joining { protocol_type: "connect".into(), ..joining("c", &nobody) }, InconsistentProtocol),
        (Joining { session_timeout: s(1), ..joining("c", &nobody) }, InvalidSessionTimeout),
        (of_static("i", joining("c", &nobody)), UnknownMember),
    ] {
        assert_eq!(fixture.joins(joining), Err(refusal));
    }
    let now = fixture.now;
    assert_eq!(fixture.group.classic_heartbeat(&claim("new", 8), now), Err(UnknownMember));
    assert_eq!(fixture.group.classic_heartbeat(&claim("a", 6), now), Err(IllegalGeneration));
    assert_eq!(fixture.syncs("a", 7), Err(RebalanceInProgress));
    assert!(matches!(fixture.refused(plain_heartbeat("a", 7)), Refusal::UnknownMember { .. }));
    assert!(matches!(fixture.refused(plain_heartbeat("a", -1)), Refusal::UnknownMember { .. }));
    let leaving =
        ["stranger", "a", "a"].map(|member_id| Leaving { member_id, instance_id: None, reason: None });
    let left =
        fixture.classic_step(|group, catalog, now| group.remove_members(Token(1), &leaving, catalog, now));
    assert_eq!(left, classic::Answer::Left(vec![Err(UnknownMember), Ok(()), Err(UnknownMember)]));
}

#[test]
fn a_static_member_replaced_before_the_first_generation_is_not_converted() {
    let mut classic = ClassicGroup::new(Arc::new(ClassicSettings::default()));
    for (token, fresh) in [(1, "first"), (2, "second")] {
        let joining = Joining { fresh_id: fresh.into(), ..joining("", &Assignment::new()) };
        classic.join(Token(token), of_static("s", joining), s(100));
    }
    assert_eq!(classic.state(), classic::GroupState::PreparingRebalance);
    let mut fixture = Fixture::converted(&classic.members_to_convert());
    let joined = fixture.accepted(join("new", &["one"]));
    assert_eq!(joined.assignment.map(|assignment| assignment.len()), Some(6));
    let waited = classic.hand_over().answers;
    assert_eq!(waited, [(Token(2), classic::Answer::Refused(classic::Refusal::RebalanceInProgress))]);
    fixture.joins(of_static("s", joining("", &Assignment::new()))).unwrap();
    assert_eq!(fixture.target("fresh").len(), 3);
}

#[test]
fn a_group_with_only_classic_members_is_converted_and_rebalances() {
    let mut fixture = Fixture::upgraded();
    let epoch = fixture.accepted(join("new", &["one"])).member_epoch.0;
    assert!(!fixture.group.is_classic());
    fixture.rejoins("a", &Assignment::new());
    fixture.rejoins("b", &Assignment::new());
    fixture.accepted(plain_heartbeat("new", epoch));
    fixture.accepted(plain_heartbeat("new", -1));
    assert!(fixture.group.is_classic());

    let stored = fixture.group.to_classic(&TEXT, &fixture.catalog);
    assert_eq!((stored.generation, stored.members.len()), (Generation(epoch), 2));
    // The rebalance is also due after a restart.
    for _ in 0..2 {
        let (mut group, effects) =
            ClassicGroup::restore(stored.clone(), Default::default(), fixture.now).unwrap();
        assert!(effects.answers.is_empty());
        for id in ["a", "b"] {
            let told = group.heartbeat(&claim(id, epoch), fixture.now);
            assert_eq!(told, Err(classic::Refusal::RebalanceInProgress));
            assert_eq!(group.may_commit(&claim(id, epoch), false, fixture.now), Ok(()));
        }
    }
}

#[test]
fn a_sync_after_the_conversion_to_a_classic_group_must_join_again() {
    let mut fixture = Fixture::upgraded();
    fixture.accepted(join("new", &["one"]));
    let mut joining = joining("a", &Assignment::new());
    let sticky = Protocol { name: "sticky".into(), ..joining.protocols[0].clone() };
    joining.protocols.insert(0, sticky);
    let joined = fixture.joins(joining).unwrap();
    fixture.accepted(plain_heartbeat("new", -1));
    let stored = fixture.group.to_classic(&TEXT, &fixture.catalog);
    let (mut group, _) = ClassicGroup::restore(stored, Default::default(), fixture.now).unwrap();
    let claim = claim("a", joined.generation.0);
    let protocol = joined.protocol.as_deref();
    assert_eq!(protocol, Some("sticky"));
    let syncing = Syncing { claim, protocol_type: Some("consumer"), protocol, assignments: &[] };
    let answers = group.sync(Token(1), syncing, fixture.now).answers;
    assert_eq!(answers, [(Token(1), classic::Answer::Refused(classic::Refusal::RebalanceInProgress))]);
}
