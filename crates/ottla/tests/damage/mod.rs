//! Damages each structure of a data directory that uses every feature. Then either the broker serves everything unchanged, or it
//! names the damage, and a repair saves the rest.
//!
//! `OTTLA_DAMAGE_CASES` sets the number of cases. The cases are seeded, but the broker's files differ from run to run. So a failed
//! run keeps them in `target/tmp/damage*`. `OTTLA_DAMAGE_CASE=N` repeats one case on these files, and leaves the damaged directory there.

/// Ends a case with a finding, unless the condition holds.
macro_rules! require {
    ($condition:expr, $($finding:tt)+) => {{
        let holds = $condition;
        if !holds {
            return Err(format!($($finding)+));
        }
    }};
}

mod broker;
mod cases;
mod compare;
mod history;
mod layout;
mod report;
mod served;
mod snapshot;
mod trial;

use std::{
    collections::BTreeMap,
    env,
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
};

use ottla_sweep::amount;

use self::{
    cases::Case,
    history::{Ending, History},
    layout::{KINDS, Structures, kind_of},
    report::Report,
    trial::{Intact, Trial},
};

/// The error describes a finding.
type Verdict<T = ()> = Result<T, String>;

#[test]
fn all_damage_is_harmless_or_named_and_repaired() {
    try_cases("damage", false);
}

#[test]
fn all_damage_beside_sealed_files_is_harmless_or_named_and_repaired() {
    try_cases("damage-sealed", true);
}

fn try_cases(kept_name: &str, seals: bool) {
    let variable = |name| env::var(name).ok().map(|value| value.parse::<usize>().expect(name));
    let kept = Path::new(env!("CARGO_TARGET_TMPDIR")).join(kept_name);
    if let Some(number) = variable("OTTLA_DAMAGE_CASE") {
        let history = History::load(&kept);
        let case = &cases::draw(&history, number + 1)[number];
        case.apply(&history).write(&kept.join("damaged"));
        let verdict = run(case, &history, &Intact::new(history.last(case.stratum.ending)));
        verdict.unwrap_or_else(|finding| panic!("{case}: {finding}"));
        return;
    }

    let (history, acknowledged) = History::build(seals);
    check_coverage(&history, seals);
    let intact = Ending::ALL.map(|ending| Intact::new(history.last(ending)));
    let [stopped, killed] = intact.each_ref().map(|it| &it.served);
    compare::all(&acknowledged, killed, &Report::default(), &[]).unwrap();
    // A stop adds to the state of MQTT.
    assert!(
        killed.logs.iter().all(|(name, log)| stopped
            .logs
            .get(name)
            .unwrap()
            .batches
            .starts_with(&log.batches))
    );

    let mut kinds = BTreeMap::<&str, Tally>::new();
    let (sample, full) = if seals { (5, 50) } else { (12, 120) };
    for case in &cases::draw(&history, amount("OTTLA_DAMAGE_CASES", sample, full)) {
        let tally = kinds.entry(case.stratum.kind).or_default();
        match run(case, &history, &intact[case.stratum.ending as usize]) {
            Ok(false) => tally.harmless += 1,
            Ok(true) => tally.repaired += 1,
            Err(finding) => tally.findings.push(format!("{case}: {}", finding.lines().next().unwrap())),
        }
    }
    for (kind, Tally { harmless, repaired, findings }) in kinds.iter() {
        println!("{kind}: {harmless} harmless, {repaired} repaired, {} failed", findings.len());
        findings.iter().for_each(|finding| println!("    {finding}"));
    }
    let failed: usize = kinds.values().map(|tally| tally.findings.len()).sum();
    if failed > 0 {
        history.save(&kept);
        panic!(
            "{failed} cases have failed; OTTLA_DAMAGE_CASE=N repeats one on the files in {}",
            kept.display()
        );
    }
}

#[derive(Default)]
struct Tally {
    harmless: usize,
    repaired: usize,
    findings: Vec<String>,
}

fn run(case: &Case, history: &History, intact: &Intact) -> Verdict<bool> {
    let trial = Trial { case, intact, damaged: case.apply(history) };
    catch_unwind(AssertUnwindSafe(|| trial.run())).unwrap_or_else(|panic| {
        Err(format!("panic: {}", panic.downcast_ref::<String>().map_or("see above", String::as_str)))
    })
}

/// A change of the broker must not take a kind of file or a rare structure out of the test.
fn check_coverage(history: &History, seals: bool) {
    let mut found = Vec::new();
    for files in Ending::ALL.map(|ending| history.last(ending)) {
        for path in files.0.keys().filter(|path| !path.ends_with('/')) {
            found.push(kind_of(path).to_owned());
            found.extend(
                Structures::of(files, path).0.iter().map(|(name, _)| format!("{} {name}", kind_of(path))),
            );
        }
    }
    let rare = [
        ".log cleaned batch: records",
        ".wal log start",
        ".wal bypassed batch",
        ".wal earlier file: header",
        ".wal spare file: header",
        ".checkpoint frame: payload",
        "state.db interior page: header",
        "state.db overflow or free page: header",
        "state.db-wal frame: page",
    ];
    let sealed = [".directory", ".wal sealed file: header", ".wal sealed batch: records"];
    let wanted =
        KINDS.iter().filter(|kind| !sealed.contains(kind)).chain(if seals { &sealed[..] } else { &rare });
    let missing = Vec::from_iter(wanted.filter(|wanted| !found.iter().any(|it| it == *wanted)));
    assert!(missing.is_empty(), "the directory lacks {missing:?}");
}
