//! Checks each cell of the state table in the module's documentation on a real group. `UPDATE_DOCS=1 cargo
//! test -p ottla-coordinator states` writes `states.md` from the table here.

use std::{env, fmt::Write, fs, path::Path};

use super::*;

const STATES: [GroupState; 5] = [
    GroupState::Empty,
    GroupState::PreparingRebalance,
    GroupState::CompletingRebalance,
    GroupState::Stable,
    GroupState::Dead,
];

const HEAD: &str = "\
# States

<!-- Generated from tests/states.rs by `UPDATE_DOCS=1 cargo test -p ottla-coordinator states`. -->

What each event does in each state: the answer to the request, whether the group is stored, and the new state if it
changes. The group has a leader, a follower and a static member. In `PreparingRebalance` a new member has joined and the
others have not. In `Empty` all members have left. The table does not show one thing: in the first rebalance of an empty
group, `PreparingRebalance` lasts for `group.initial.rebalance.delay.ms`, even if all members have joined, and longer
while new members join.

";

/// An event and its outcome in each state.
struct Row {
    event: &'static str,
    happen: fn(Fixture) -> (Fixture, String),
    cells: [&'static str; 5],
}

const TABLE: [Row; 19] = [
    Row {
        event: "a new member joins",
        happen: |fixture| joins(fixture, Joining { protocols: both(), ..new("c") }),
        cells: [
            "waits, → PreparingRebalance",
            "waits",
            "waits, → PreparingRebalance",
            "waits, → PreparingRebalance",
            "CoordinatorNotAvailable",
        ],
    },
    Row {
        event: "a new member joins and must get its id first",
        happen: |fixture| joins(fixture, Joining { protocols: both(), requires_member_id: true, ..new("c") }),
        cells: [
            "MemberIdRequired",
            "MemberIdRequired",
            "MemberIdRequired",
            "MemberIdRequired",
            "CoordinatorNotAvailable",
        ],
    },
    Row {
        event: "a member joins again and changes nothing",
        happen: |fixture| joins(fixture, Joining { protocols: both(), ..known("b") }),
        cells: ["UnknownMember", "waits", "joined", "joined", "CoordinatorNotAvailable"],
    },
    Row {
        event: "a member joins again with other metadata",
        happen: |fixture| joins(fixture, known("b")),
        cells: [
            "UnknownMember",
            "waits",
            "waits, → PreparingRebalance",
            "waits, → PreparingRebalance",
            "CoordinatorNotAvailable",
        ],
    },
    Row {
        event: "the leader joins again",
        happen: |fixture| joins(fixture, Joining { protocols: both(), ..known("a") }),
        cells: ["UnknownMember", "waits", "joined", "waits, → PreparingRebalance", "CoordinatorNotAvailable"],
    },
    Row {
        event: "a static member restarts",
        happen: |fixture| joins(fixture, Joining { protocols: both(), ..new_static("s2", "i") }),
        cells: [
            "waits, → PreparingRebalance",
            "waits",
            "waits, → PreparingRebalance",
            "joined, stored",
            "CoordinatorNotAvailable",
        ],
    },
    Row {
        event: "a static member restarts and changes the protocol",
        happen: |fixture| {
            joins(fixture, Joining { protocols: protocols(&[("sticky", "s")]), ..new_static("s2", "i") })
        },
        cells: [
            "waits, → PreparingRebalance",
            "waits",
            "waits, → PreparingRebalance",
            "waits, → PreparingRebalance",
            "CoordinatorNotAvailable",
        ],
    },
    Row {
        event: "a member syncs",
        happen: |fixture| syncs(fixture, "b"),
        cells: ["UnknownMember", "RebalanceInProgress", "waits", "assignment", "CoordinatorNotAvailable"],
    },
    Row {
        event: "the leader syncs",
        happen: |fixture| syncs(fixture, "a"),
        cells: [
            "UnknownMember",
            "RebalanceInProgress",
            "assignment, stored, → Stable",
            "assignment",
            "CoordinatorNotAvailable",
        ],
    },
    Row {
        event: "a member's heartbeat",
        happen: |mut fixture| {
            let outcome = fixture.heartbeat("b");
            (fixture, outcome.map_or_else(|refusal| name_of(&refusal), |()| "ok".into()))
        },
        cells: ["UnknownMember", "RebalanceInProgress", "ok", "ok", "CoordinatorNotAvailable"],
    },
    Row {
        event: "a member commits",
        happen: |fixture| {
            let generation = fixture.group.generation();
            commits(fixture, "b", generation)
        },
        cells: ["UnknownMember", "ok", "RebalanceInProgress", "ok", "CoordinatorNotAvailable"],
    },
    Row {
        event: "a client that is no member commits",
        happen: |fixture| commits(fixture, "", Generation(-1)),
        cells: ["ok", "UnknownMember", "UnknownMember", "UnknownMember", "CoordinatorNotAvailable"],
    },
    Row {
        event: "a member leaves",
        happen: |fixture| leaves(fixture, &["b"]),
        cells: [
            "UnknownMember",
            "ok",
            "ok, → PreparingRebalance",
            "ok, → PreparingRebalance",
            "CoordinatorNotAvailable",
        ],
    },
    Row {
        event: "all members leave",
        happen: |fixture| leaves(fixture, &["a", "b", "s", "n"]),
        cells: [
            "UnknownMember",
            "ok, stored, → Empty",
            "ok, stored, → Empty",
            "ok, stored, → Empty",
            "CoordinatorNotAvailable",
        ],
    },
    Row {
        event: "a member's session times out",
        happen: |fixture| {
            let was_member = fixture.group.members.contains("b");
            let (fixture, _) = passes(fixture, SESSION, &[]);
            let is_expelled = was_member && !fixture.group.members.contains("b");
            (fixture, if is_expelled { "removed".into() } else { String::new() })
        },
        cells: ["–", "removed", "removed, → PreparingRebalance", "removed, → PreparingRebalance", "–"],
    },
    Row {
        event: "the wait for joins or syncs times out",
        happen: |fixture| passes(fixture, REBALANCE, &["a", "b", "s"]),
        cells: ["–", "→ CompletingRebalance", "stored, → Empty", "–", "–"],
    },
    Row {
        event: "the group is deleted",
        happen: |mut fixture| {
            let outcome = fixture.group.delete();
            (fixture, outcome.map_or_else(|refusal| name_of(&refusal), |()| "ok".into()))
        },
        cells: ["ok, → Dead", "NonEmptyGroup", "NonEmptyGroup", "NonEmptyGroup", "GroupNotFound"],
    },
    Row {
        event: "the group is closed",
        happen: |mut fixture| {
            let effects = fixture.group.close();
            fixture.take(effects);
            (fixture, String::new())
        },
        cells: ["→ Dead", "→ Dead", "→ Dead", "→ Dead", "–"],
    },
    Row {
        event: "the broker restarts",
        happen: |fixture| {
            let mut after =
                if fixture.group.state() == GroupState::Dead { fixture } else { fixture.restart() };
            after.stored.clear();
            (after, String::new())
        },
        cells: ["–", "→ Stable", "→ Stable", "–", "–"],
    },
];

/// Protocols that all members support.
fn both() -> Vec<Protocol> {
    protocols(&[("range", "r"), ("sticky", "s")])
}

/// A group in the given state with the leader `a`, the member `b`, and the static member `s` with the
/// instance id `i`.
fn group_in(state: GroupState) -> Fixture {
    let long = |joining| Joining { session_timeout: secs(1000), protocols: both(), ..joining };
    let mut fixture = Fixture::new();
    fixture.join_all(vec![
        long(new("a")),
        Joining { protocols: both(), ..new("b") },
        long(new_static("s", "i")),
    ]);
    fixture.sync_all(&["a", "b", "s"]);
    match state {
        GroupState::Stable => {}
        GroupState::PreparingRebalance => drop(fixture.join(long(new("n")))),
        GroupState::CompletingRebalance => {
            let b = Joining { protocols: both(), ..known("b") };
            let tokens = [long(known("a")), b, long(known("s"))].map(|joining| fixture.join(joining));
            tokens.into_iter().for_each(|token| drop(fixture.joined(token)));
        }
        GroupState::Empty | GroupState::Dead => drop(fixture.leave(&["a", "b", "s"])),
    }
    if state == GroupState::Dead {
        fixture.group.delete().unwrap();
    }
    assert_eq!(fixture.group.state(), state);
    fixture
}

fn name_of(refusal: &Refusal) -> String {
    format!("{refusal:?}").chars().take_while(|c| *c != '(').collect()
}

/// The answer to a request, as the table shows it.
fn told(mut fixture: Fixture, token: Token) -> (Fixture, String) {
    let told = match fixture.answers.remove(&token) {
        None => "waits".into(),
        Some(Answer::Joined(_)) => "joined".into(),
        Some(Answer::Synced(_)) => "assignment".into(),
        Some(Answer::Refused(refusal)) => name_of(&refusal),
        Some(Answer::Left(outcomes)) => outcomes[0].as_ref().map_or_else(name_of, |()| "ok".into()),
    };
    (fixture, told)
}

fn joins(mut fixture: Fixture, joining: Joining) -> (Fixture, String) {
    let token = fixture.join(joining);
    told(fixture, token)
}

fn syncs(mut fixture: Fixture, id: &str) -> (Fixture, String) {
    let token = fixture.sync(id, &[]);
    told(fixture, token)
}

fn leaves(mut fixture: Fixture, ids: &[&str]) -> (Fixture, String) {
    let token = fixture.token();
    let leaving: Vec<_> =
        ids.iter().map(|id| Leaving { member_id: id, instance_id: None, reason: None }).collect();
    let effects = fixture.group.leave(token, &leaving, fixture.now);
    fixture.take(effects);
    told(fixture, token)
}

fn commits(mut fixture: Fixture, member_id: &str, generation: Generation) -> (Fixture, String) {
    let claim = Claim { member_id, instance_id: None, generation };
    let outcome = fixture.group.may_commit(&claim, false, fixture.now);
    let told = outcome.map_or_else(|refusal| name_of(&refusal), |()| "ok".into());
    (fixture, told)
}

/// Advances the time while only the members in `ids` send heartbeats.
fn passes(mut fixture: Fixture, time: Duration, ids: &[&str]) -> (Fixture, String) {
    for _ in 0..time.as_secs() {
        fixture.pass(secs(1));
        for id in ids {
            let _ = fixture.heartbeat(id);
        }
    }
    (fixture, String::new())
}

/// The text of a cell.
fn cell(row: &Row, state: GroupState) -> String {
    let fixture = group_in(state);
    let stored_before = fixture.stored.len();
    let (fixture, told) = (row.happen)(fixture);
    let mut parts = Vec::new();
    parts.extend((!told.is_empty()).then_some(told));
    parts.extend((fixture.stored.len() > stored_before).then(|| "stored".to_owned()));
    parts.extend((fixture.group.state() != state).then(|| format!("→ {}", fixture.group.state())));
    if parts.is_empty() { "–".into() } else { parts.join(", ") }
}

fn page() -> String {
    let mut page = String::from(HEAD);
    writeln!(page, "| event | {} |", STATES.map(|state| format!("`{state}`")).join(" | ")).unwrap();
    writeln!(page, "|---|{}", "---|".repeat(STATES.len())).unwrap();
    for row in &TABLE {
        writeln!(page, "| {} | {} |", row.event, row.cells.join(" | ")).unwrap();
    }
    page
}

#[test]
fn groups_behave_as_the_state_table_says() {
    let mut wrong = Vec::new();
    for row in &TABLE {
        for (state, expected) in STATES.into_iter().zip(row.cells) {
            let actual = cell(row, state);
            if actual != expected {
                wrong.push(format!("{} in {state}: {actual}, expected {expected}", row.event));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn the_state_table_in_the_documentation_is_up_to_date() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/classic/states.md");
    if env::var_os("UPDATE_DOCS").is_some() {
        fs::write(&path, page()).unwrap();
    }
    assert!(
        fs::read_to_string(&path).unwrap_or_default() == page(),
        "states.md is out of date: run UPDATE_DOCS=1 cargo test -p ottla-coordinator states",
    );
}
