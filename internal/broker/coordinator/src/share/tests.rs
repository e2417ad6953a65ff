use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};

use ottla_records::TopicId;
use proptest::prelude::*;

use super::*;
use crate::{
    GroupEpoch, MemberEpoch,
    consumer::{TopicInfo, Topics},
};

const RULES: Rules = Rules {
    lock: seconds(30),
    deliveries_max: 5,
    unfinished_max: 100,
    overtaken_max: 1000,
    backoff: Duration::ZERO,
    backoff_max: seconds(3),
    has_dead_letters: true,
    is_work_queue: false,
};
const ONE: Holder = Holder(1);
const OTHER: Holder = Holder(2);

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

fn accepted_until(accepted_end: i64) -> History {
    History { accepted_end, ..History::default() }
}

fn window() -> Window {
    Window::new(0, accepted_until(0), Vec::new()).unwrap()
}

/// Fetches from a log of batches with ten records each.
fn take(window: &mut Window, holder: Holder, wanted: i64, is_exact: bool) -> Vec<(Range<i64>, u16)> {
    let mut taking = Taking {
        holder,
        wanted,
        is_exact,
        has_records: false,
        extension: Duration::ZERO,
        acquired: Vec::new(),
    };
    (0..100).for_each(|batch| {
        _ = window.acquire(
            batch * 10..batch * 10 + 10,
            BatchRecords::All,
            &mut taking,
            &RULES,
            Duration::ZERO,
        )
    });
    taking.acquired.into_iter().map(|it| (it.offsets, it.deliveries)).collect()
}

fn answer(window: &mut Window, holder: Holder, all: &[(Range<i64>, Outcome)]) -> Result<(), NotHeld> {
    let all =
        Vec::from_iter(all.iter().cloned().map(|(offsets, outcome)| Acknowledgement { offsets, outcome }));
    window.acknowledge(holder, &all, &RULES, seconds(10))
}

#[test]
fn a_fetch_takes_whole_batches_unless_its_limit_is_exact() {
    let mut window = window();
    assert_eq!(take(&mut window, ONE, 11, false), [(0..20, 1)]);
    assert_eq!(take(&mut window, OTHER, 3, true), [(20..23, 1)]);
    assert_eq!(take(&mut window, ONE, 500, false), [(23..100, 1)]);
    assert_eq!((window.next_available(&RULES), window.held()), (None, 100));
}

#[test]
fn a_slow_record_stalls_nothing() {
    let mut window = window();
    take(&mut window, ONE, 1, true);
    for round in 0..5 {
        let (offsets, _) = take(&mut window, OTHER, 90, true).remove(0);
        assert_eq!(offsets.start, 1 + 90 * round);
        answer(&mut window, OTHER, &[(offsets, Outcome::Accept)]).unwrap();
    }
    assert_eq!((window.start(), window.finished(), window.runs().count()), (0, 450, 2));
}

#[test]
fn a_wrong_acknowledgement_changes_nothing() {
    let mut window = window();
    take(&mut window, ONE, 10, false);
    take(&mut window, OTHER, 10, false);
    let before = window.clone();
    assert_eq!(
        answer(&mut window, ONE, &[(0..5, Outcome::Accept), (8..12, Outcome::Accept)]),
        Err(NotHeld(10))
    );
    assert_eq!(answer(&mut window, OTHER, &[(15..21, Outcome::Accept)]), Err(NotHeld(20)));
    assert_eq!(window, before);
}

#[test]
fn one_bad_record_is_given_up_alone() {
    let mut window = window();
    let mut deliveries = Vec::new();
    while window.next_available(&RULES) < Some(10) {
        let (offsets, count) = take(&mut window, ONE, 1, false).remove(0);
        let outcome = if offsets.contains(&2) { Outcome::Release } else { Outcome::Accept };
        deliveries.extend(offsets.contains(&2).then(|| (offsets.clone(), count)));
        answer(&mut window, ONE, &[(offsets, outcome)]).unwrap();
    }
    assert_eq!(deliveries, [(0..10, 1), (0..10, 2), (0..10, 3), (0..5, 4), (2..3, 5)]);
    let states = Vec::from_iter(window.runs().map(|(offsets, run)| (offsets, run.state)));
    assert_eq!(states, [(2..3, State::Dead(Cause::Exhausted)), (3..10, State::Finished)]);
}

#[test]
fn locks_expire_unless_they_are_renewed_and_a_closed_session_counts_as_a_failure() {
    let mut window = window();
    take(&mut window, ONE, 10, false);
    answer(&mut window, ONE, &[(0..4, Outcome::Renew)]).unwrap();
    assert!(!window.tick(&RULES, seconds(29)) && window.tick(&RULES, seconds(30)));
    assert_eq!(window.runs().next().unwrap().1.state, State::Held(ONE, seconds(40)));
    assert!(window.give_back(ONE, &RULES, seconds(30)));
    assert_eq!(take(&mut window, OTHER, 10, false), [(0..10, 2)]);
}

#[test]
fn the_back_off_doubles_up_to_its_limit() {
    let mut window = window();
    let rules = Rules { backoff: seconds(1), ..RULES };
    let mut waits = Vec::new();
    for _ in 0..3 {
        take(&mut window, ONE, 1, true);
        let release = [Acknowledgement { offsets: 0..1, outcome: Outcome::Release }];
        window.acknowledge(ONE, &release, &rules, Duration::ZERO).unwrap();
        assert_eq!(window.next_available(&rules), Some(1));
        waits.extend(window.runs().map(|(_, run)| run.state));
        window.tick(&rules, seconds(5));
    }
    assert_eq!(waits, [1, 2, 3].map(seconds).map(State::Waiting));
}

#[test]
fn a_window_without_pages_stalls_at_its_limit_of_waiting_records() {
    let mut window = window();
    let rules = Rules { backoff: seconds(1), ..RULES };
    while let Some(next) = window.next_available(&rules) {
        let mut taking = Taking {
            holder: ONE,
            wanted: 9,
            is_exact: false,
            has_records: false,
            extension: Duration::ZERO,
            acquired: Vec::new(),
        };
        window.acquire(next..next + 9, BatchRecords::All, &mut taking, &rules, Duration::ZERO);
        assert!(window.skip(next + 9..next + 10));
        let all = [(next..next + 2, Outcome::Release), (next + 2..next + 9, Outcome::Accept)];
        let all = all.map(|(offsets, outcome)| Acknowledgement { offsets, outcome });
        window.acknowledge(ONE, &all, &rules, Duration::ZERO).unwrap();
    }
    assert!(window.is_stalled(9000, &rules));
    assert_eq!((window.end(), window.counts().accepted), (5500, 3850));
}

proptest! {
    /// The model has one entry for each record that a member holds, and one for each finished record.
    #[test]
    fn no_record_has_two_holders_and_none_returns_or_vanishes(steps in prop::collection::vec((0..6_u8, 0..3_u64, 1..30_i64), 0..80)) {
        let mut window = window();
        let mut held = BTreeMap::new();
        let mut finished = Vec::new();
        for (step, holder, number) in steps {
            let holder = Holder(holder);
            if step < 2 {
                for offset in take(&mut window, holder, number, step == 0).into_iter().flat_map(|it| it.0) {
                    prop_assert!(held.insert(offset, holder).is_none() && !finished.contains(&offset));
                }
            } else if step == 2 {
                window.give_back(holder, &RULES, seconds(0));
                held.retain(|_, it| *it != holder);
            } else {
                let outcome = if step == 3 { Outcome::Release } else { Outcome::Accept };
                let own = Vec::from_iter(held.extract_if(.., |offset, it| *it == holder && offset % number % 3 == 0));
                let all = Vec::from_iter(own.iter().map(|(offset, _)| (*offset..offset + 1, outcome)));
                prop_assert_eq!(answer(&mut window, holder, &all), Ok(()));
                finished.extend(own.iter().map(|it| it.0).filter(|_| outcome == Outcome::Accept));
            }
            let tidy = Window::new(window.start(), window.history(), window.runs().map(|it| it.1).collect());
            prop_assert!(tidy.unwrap().runs().eq(window.runs()));
            prop_assert_eq!((window.held(), window.start() + window.finished()), (held.len() as i64, finished.len() as i64));
        }
    }
}

/// Each topic has as many partitions as its name has letters.
struct ByLength;

impl Topics for ByLength {
    fn topic(&self, name: &str) -> Option<TopicInfo> {
        Some(TopicInfo { id: TopicId([name.len() as u8; 16]), partitions: name.len() as u32 })
    }

    fn name(&self, id: TopicId) -> Option<Arc<str>> {
        Some("t".repeat(id.0[0].into()).into())
    }
}

fn heartbeat(member: &str, epoch: i32, topics: Option<&[&str]>) -> Heartbeat {
    Heartbeat {
        member_id: member.into(),
        member_epoch: MemberEpoch(epoch),
        rack: None,
        topics: topics.map(|names| names.iter().map(|it| (*it).into()).collect()),
        client_id: "c".into(),
        client_host: "h".into(),
    }
}

#[test]
fn members_get_as_many_partitions_as_the_limit_of_pairs_allows() {
    let settings = MemberSettings {
        session_timeout: seconds(45),
        heartbeat_interval: seconds(5),
        max_size: 9,
        epoch_min: 0,
    };
    for (members, partitions, pairs_max, each) in [(3, 6, 18, 6), (3, 6, 17, 4), (6, 3, 99, 3), (6, 3, 17, 2)]
    {
        let mut group = ShareGroup::new(GroupEpoch(0), [], settings, Duration::ZERO);
        group.pairs_max = pairs_max;
        for member in 0..members {
            let joining = heartbeat(&member.to_string(), 0, Some(&[&"t".repeat(partitions)]));
            group.heartbeat(&joining, &ByLength, Duration::ZERO).unwrap();
        }
        let counts =
            group.describe(&ByLength).members.into_iter().map(|it| it.assignment[0].partitions.len());
        assert_eq!(Vec::from_iter(counts), vec![each; members]);
    }
}

#[test]
fn in_a_large_work_queue_each_member_gets_every_partition_in_turn() {
    let settings = MemberSettings {
        session_timeout: seconds(4500),
        heartbeat_interval: seconds(5),
        max_size: 9,
        epoch_min: 0,
    };
    for (members, partitions, pairs_max, is_partial) in
        [(6, 9, 18, true), (7, 5, 14, true), (3, 6, 18, false)]
    {
        let mut group = ShareGroup::new(GroupEpoch(0), [], settings, Duration::ZERO);
        group.pairs_max = pairs_max;
        group.rotates = true;
        for member in 0..members {
            let joining = heartbeat(&member.to_string(), 0, Some(&[&"t".repeat(partitions)]));
            group.heartbeat(&joining, &ByLength, Duration::ZERO).unwrap();
        }
        let mut pairs = std::collections::BTreeSet::new();
        for round in 1..=4 {
            for (at, member) in group.describe(&ByLength).members.into_iter().enumerate() {
                pairs.extend(member.assignment[0].partitions.iter().map(|it| (at, it.0)));
            }
            assert_eq!(group.next_deadline() == Some(seconds(30) * round), is_partial);
            assert_eq!(group.tick(&ByLength, seconds(30) * round).epoch, is_partial);
        }
        assert_eq!(pairs.len(), members * partitions);
    }
}

#[test]
fn members_share_partitions_and_are_fenced_and_expire() {
    let settings = MemberSettings {
        session_timeout: seconds(45),
        heartbeat_interval: seconds(5),
        max_size: 3,
        epoch_min: 7,
    };
    let mut group = ShareGroup::new(GroupEpoch(0), [], settings, Duration::ZERO);
    let mut send = |heartbeat, at| group.heartbeat(&heartbeat, &ByLength, seconds(at)).map(|it| it.0);
    for member in ["a", "b", "c"] {
        send(heartbeat(member, 0, Some(&["tt", "tttt"])), 0).unwrap();
    }
    assert_eq!(send(heartbeat("d", 0, Some(&["t"])), 0), Err(Refusal::GroupFull(3)));
    assert_eq!(send(heartbeat("a", 8, None), 0), Err(Refusal::FencedEpoch(MemberEpoch(8))));
    // The first answer is lost.
    for _ in 0..2 {
        let accepted = send(heartbeat("a", 7, None), 10).unwrap();
        assert_eq!((accepted.member_epoch.0, accepted.assignment.map(|it| it.len())), (9, Some(3)));
    }
    assert_eq!(send(heartbeat("a", 9, None), 10).unwrap().assignment, None);

    let partitions = |group: &ShareGroup| {
        let members = group.describe(&ByLength).members.into_iter();
        Vec::from_iter(
            members
                .map(|it| Vec::from_iter(it.assignment.iter().flat_map(|it| &it.partitions).map(|it| it.0))),
        )
    };
    assert_eq!(partitions(&group), [vec![0, 0, 3], vec![1, 1], vec![0, 2]]);
    assert_eq!(group.tick(&ByLength, seconds(45)).members, ["b".into(), "c".into()]);
    assert_eq!(partitions(&group), [[0, 1, 0, 1, 2, 3]]);
}

#[test]
fn a_cut_keeps_the_state_of_the_offsets_before_it() {
    let run = Run::new;
    let runs = vec![run(4, State::Available), run(8, State::Finished), run(9, State::Available)];
    let window = Window::new(2, accepted_until(8), runs).unwrap();
    assert_eq!(
        window.cut(6),
        Window::new(2, accepted_until(6), vec![run(4, State::Available), run(6, State::Finished)])
    );
    assert_eq!(window.cut(4), Window::new(2, accepted_until(4), vec![run(4, State::Available)]));
    assert_eq!(window.cut(1), Window::new(1, accepted_until(1), Vec::new()));
    assert_eq!([window.cut(9), window.cut(-1)], [None, None]);
}
