//! Chooses the damage. A stratum is one harm to one structure of one kind of file, after one way of ending the broker.
//! Each round draws one case from each stratum, so a field of one byte gets as many cases as all records together.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    ops::Range,
};

use ottla_storage::{BLOCK, Random, SeededRandom};

use super::{
    history::{Ending, History},
    layout::{Structures, kind_of, log_of},
    snapshot::{Snapshot, matches},
};

const SECTOR: usize = 512;

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Harm {
    Flip,
    Zero,
    Cut,
    OlderBlock,
    Remove,
    Older,
}

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Edit {
    Flip { at: usize, bit: usize },
    Zero { at: usize, len: usize },
    Cut { len: usize },
    OlderBlock { at: usize, snapshot: usize },
    Remove,
    Older { snapshot: usize },
}

#[derive(Clone, Eq, Ord, PartialEq, PartialOrd)]
pub struct Stratum {
    pub kind: &'static str,
    pub structure: String,
    pub ending: Ending,
    harm: Harm,
}

/// A pattern of paths, and the range of a structure.
type Location = (String, Range<usize>);

pub struct Case {
    pub number: usize,
    pub stratum: Stratum,
    pub pattern: String,
    pub edit: Edit,
    /// Whether a broker tries the directory before the tools see it.
    pub starts_first: bool,
}

/// Different cases, each of which changes something. A higher `count` only adds cases.
pub fn draw(history: &History, count: usize) -> Vec<Case> {
    let random = SeededRandom::new(1);
    let below = |end: usize| random.next_u64() as usize % end;
    let mut strata = Vec::from_iter(strata(history));
    if history.last(Ending::Stopped).has_sealed_files() {
        // Sealed files make no difference to the other kinds.
        let kinds = [".wal", ".directory", ".checkpoint", "directory", "segment"];
        strata.retain(|(stratum, _)| kinds.contains(&stratum.kind));
    }
    (1..strata.len()).for_each(|index| strata.swap(index, below(index + 1)));
    // Even a part of a round has each harm to each kind of file.
    let same_before = |index: usize| {
        let Stratum { kind, harm, .. } = strata[index].0;
        strata[..index].iter().filter(|(it, _)| it.harm == harm && it.kind == kind).count()
    };
    let mut order = Vec::from_iter((0..strata.len()).map(|index| (same_before(index), index)));
    order.sort();

    let mut cases = Vec::new();
    let mut seen = BTreeSet::new();
    for (stratum, locations) in order.iter().map(|(_, index)| &strata[*index]).cycle() {
        if cases.len() == count {
            break;
        }
        let mut candidates = (0..8).map(|_| {
            let (pattern, range) = locations[below(locations.len())].clone();
            let at = range.start + below(range.len());
            let snapshot = below(history.before(stratum.ending).len());
            let len = [SECTOR, BLOCK][below(2)];
            let edit = match stratum.harm {
                Harm::Flip => Edit::Flip { at, bit: below(8) },
                Harm::Zero => Edit::Zero { at: at - at % len, len },
                Harm::Cut => Edit::Cut { len: [range.start, at][below(2)] },
                Harm::OlderBlock => Edit::OlderBlock { at: at - at % BLOCK, snapshot },
                Harm::Remove => Edit::Remove,
                Harm::Older => Edit::Older { snapshot },
            };
            Case { number: cases.len(), stratum: stratum.clone(), pattern, edit, starts_first: below(2) == 0 }
        });
        let new = candidates.find(|case| {
            seen.insert((stratum.ending, case.pattern.clone(), case.edit))
                && case.apply(history) != *history.last(stratum.ending)
        });
        cases.extend(new);
    }
    cases
}

impl Case {
    /// The damaged directory.
    pub fn apply(&self, history: &History) -> Snapshot {
        let pattern = &self.pattern;
        let older = history.before(self.stratum.ending);
        let mut files = history.last(self.stratum.ending).clone();
        let mut bytes = files.bytes(pattern).to_vec();
        let end = bytes.len();
        match self.edit {
            Edit::Flip { at, bit } => bytes[at] ^= 1 << bit,
            Edit::Zero { at, len } => bytes[at..end.min(at + len)].fill(0),
            Edit::Cut { len } => bytes.truncate(len),
            Edit::OlderBlock { at, snapshot } => {
                if let Some(old) = older[snapshot].bytes(pattern).get(at..).filter(|old| !old.is_empty()) {
                    let block = &mut bytes[at..end.min(at + BLOCK)];
                    let mut old = old.to_vec();
                    old.resize(block.len(), 0);
                    block.copy_from_slice(&old);
                }
            }
            Edit::Remove => {
                files.0.retain(|path, _| !matches(pattern, path));
                return files;
            }
            Edit::Older { snapshot } => {
                if older[snapshot].matching(pattern).next().is_some() {
                    files.0.retain(|path, _| !matches(pattern, path));
                    let is_needed = |path: &str| {
                        matches(pattern, path) || (path.ends_with('/') && pattern.starts_with(path))
                    };
                    files.0.extend(older[snapshot].0.clone().into_iter().filter(|(path, _)| is_needed(path)));
                }
                return files;
            }
        }
        files.0.insert(pattern.clone(), bytes.into());
        files
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { number, stratum: Stratum { ending, structure, .. }, pattern, edit, .. } = self;
        write!(f, "case {number}: {ending:?}, {pattern} ({structure}), {edit:?}")
    }
}

fn strata(history: &History) -> BTreeMap<Stratum, Vec<Location>> {
    let mut strata = BTreeMap::<Stratum, Vec<Location>>::new();
    for ending in Ending::ALL {
        let mut add = |kind, structure: &str, harms: &[Harm], location: Location| {
            for &harm in harms {
                strata
                    .entry(Stratum { kind, structure: structure.into(), ending, harm })
                    .or_default()
                    .push(location.clone());
            }
        };
        let last = history.last(ending);
        let whole = &[Harm::Remove, Harm::Older];
        add("database", "all files", whole, ("state.db*".into(), 0..1));
        for path in last.0.keys() {
            if path.ends_with('/') {
                add(
                    "directory",
                    if log_of(path).is_some() { "log" } else { path },
                    whole,
                    (format!("{path}*"), 0..1),
                );
                continue;
            }
            if let Some(stem) = path.strip_suffix(".log") {
                add("segment", "all files", whole, (format!("{stem}*"), 0..1));
            }
            add(kind_of(path), "file", whole, (path.clone(), 0..1));
            for (name, range) in Structures::of(last, path).0 {
                add(kind_of(path), &name, &[Harm::Flip], (path.clone(), range.clone()));
                // The fields of a structure mostly share their block.
                let name = name.split(':').next().unwrap();
                add(kind_of(path), name, &[Harm::Zero, Harm::Cut, Harm::OlderBlock], (path.clone(), range));
            }
        }
        let earlier = history.before(ending).iter().flat_map(|snapshot| snapshot.0.keys());
        for path in earlier.filter(|path| !path.ends_with('/') && !last.0.contains_key(*path)) {
            add(kind_of(path), "deleted file", &[Harm::Older], (path.clone(), 0..1));
        }
    }
    strata
}
