//! Runs one case as an operator would meet it: a start, a check, a backup, a repair, and another start.

use std::{collections::BTreeMap, path::Path, time::Duration};

use ottla_budget::block_thread_on;
use ottla_engine::rules::{Client, Operation, ResourceKind};
use ottla_records::{LogId, Offset};
use ottla_storage::{Damage, LogSettings, Storage};
use ottla_storage_local::LocalStorage;
use ottla_storage_tools::{
    backup,
    inspect::{self, Impact, Problem},
    repair::Repair,
};
use ottla_testing_internal::{eventually, scratch_dir};

use super::{
    Verdict, broker,
    cases::{Case, Edit},
    compare,
    history::COMPACTED,
    layout::{log_of, stored_batches, touched_batches},
    report::Report,
    served::{Batch, Served},
    snapshot::Snapshot,
};

/// A directory without damage.
pub struct Intact {
    files: Snapshot,
    pub served: Served,
    rules: Rules,
}

impl Intact {
    pub fn new(files: &Snapshot) -> Self {
        let scratch = scratch_dir();
        let dir = &scratch.path().join("data");
        files.write(dir);
        assert_eq!(check(dir), Ok(vec![]));
        backup(dir, &scratch.path().join("backup")).unwrap();
        let storage = broker::open(dir, &broker::options()).unwrap();
        let served = read(&storage).unwrap();
        assert_eq!(failed_reads(&served), []);
        for id in served.logs.values().map(|log| log.id) {
            assert_eq!(lookups(&storage, &served, Some(id), true), Ok(0));
        }
        let rules = Rules::of_broker(storage).unwrap();
        assert_eq!(rules.allowed, [("User:alice", "bank"), ("User:alice", "events")]);
        Self { files: files.clone(), served, rules }
    }
}

pub struct Trial<'a> {
    pub case: &'a Case,
    pub intact: &'a Intact,
    pub damaged: Snapshot,
}

impl Trial<'_> {
    /// Returns whether the damage needed a repair.
    pub fn run(&self) -> Verdict<bool> {
        let scratch = scratch_dir();
        let dir = &scratch.path().join("data");
        self.damaged.write(dir);
        let complaint = self.start(dir).map_err(|what| format!("before a repair: {what}"))?;
        if !self.case.starts_first {
            self.damaged.write(dir);
        }
        let is_reported = check(dir)?.iter().any(|problem| problem.impact.needs_repair());
        if let Some(complaint) = complaint {
            require!(is_reported, "the check misses this: {complaint}");
            require!(
                backup(dir, &scratch.path().join("backup")).is_err(),
                "a backup passes despite this: {complaint}"
            );
        }
        if is_reported {
            let repair = Repair::plan(dir).map_err(|error| format!("the repair refuses: {error}"))?;
            let report = Report(repair.to_string());
            repair.apply().map_err(|error| format!("the repair fails: {error}"))?;
            self.start_repaired(dir, &report)
                .map_err(|what| format!("after the repair: {what}\n{}", report.0))?;
        }
        Ok(is_reported)
    }

    /// Returns how the storage names the damage, or `None` if it serves everything.
    fn start(&self, dir: &Path) -> Verdict<Option<String>> {
        let sorts = self.case.number.is_multiple_of(3) || !self.intact.files.has_sealed_files();
        let options = if sorts { broker::options() } else { broker::postponing(broker::options()) };
        let storage = match broker::open(dir, &options) {
            Ok(storage) => storage,
            Err(refusal) => return Ok(Some(refusal.to_string())),
        };
        let complaint = self.read_damaged(&storage);
        let closed = block_thread_on(storage.close());
        Ok(complaint?.or(closed.err().map(|fault| fault.to_string())))
    }

    fn read_damaged(&self, storage: &LocalStorage) -> Verdict<Option<String>> {
        let known = || storage.damage().unwrap().damage;
        let is_listed = |covers: &dyn Fn(&Damage) -> bool| eventually(|| known().iter().any(covers));
        // The lookups come first if they can, because a read may make the broker rebuild an index.
        let expected = if self.uncleaned().is_empty() { &self.intact.served } else { &read(storage)? };
        let failed_lookups =
            lookups(storage, expected, log_of(&self.case.pattern), self.case.number.is_multiple_of(2))?;
        let served = match read(storage) {
            Ok(served) => served,
            Err(error) => {
                require!(
                    is_listed(&|it| it.file.starts_with("state.db")),
                    "the known damage lacks this: {error}"
                );
                return Ok(Some(error));
            }
        };
        compare::all(&self.intact.served, &self.cleaned(&served), &Report::default(), &[])?;
        let mut failed = failed_reads(&served);
        failed.extend(log_of(&self.case.pattern).filter(|_| failed_lookups > 0).map(|log| (log, None)));
        for &(log, offset) in &failed {
            require!(
                log_of(&self.case.pattern).is_none_or(|it| it == log),
                "the damage spreads to log {log}"
            );
            let covers = |it: &Damage| {
                it.records
                    .as_ref()
                    .is_some_and(|(id, offsets)| *id == log && offset.is_none_or(|it| offsets.contains(&it)))
            };
            require!(
                is_listed(&covers),
                "a read of log {log} fails at {offset:?}, but the known damage is {:?}",
                known()
            );
        }
        Ok((!failed.is_empty()).then(|| format!("{:?}", known())))
    }

    fn start_repaired(&self, dir: &Path, report: &Report) -> Verdict {
        let mut problems = check(dir)?;
        // If the files of a deleted topic were put back, the operator decides about them.
        problems.retain(|it| it.impact != Impact::Unused || it.path.parent() != Some(&dir.join("logs")));
        require!(problems.is_empty(), "the check finds {}", problems[0]);
        let storage =
            broker::open(dir, &broker::options()).map_err(|error| format!("the start refuses: {error}"))?;
        let compared = self.read_repaired(&storage, report);
        let rules = Rules::of_broker(storage);
        compared?;
        rules?.are_as_safe_as(&self.intact.rules)
    }

    fn read_repaired(&self, storage: &LocalStorage, report: &Report) -> Verdict {
        let intact = &self.intact.served;
        let served = read(storage)?;
        require!(failed_reads(&served).is_empty(), "reads fail: {:?}", failed_reads(&served));
        compare::all(
            intact,
            &self.cleaned(&served),
            report,
            &touched_batches(&self.intact.files, &self.damaged),
        )?;
        require!(lookups(storage, &served, log_of(&self.case.pattern), false)? == 0, "lookups fail");
        let known = storage.damage().unwrap().damage;
        require!(known.is_empty(), "the known damage is still {known:?}");

        let Case { pattern, stratum, edit, .. } = self.case;
        require!(
            pattern.starts_with("state.db") || !report.0.contains("state.db: "),
            "the damage spreads to state.db"
        );
        if stratum.structure.contains("leaf") && matches!(edit, Edit::Flip { .. } | Edit::Zero { .. }) {
            let lost = Vec::from_iter(intact.rows.keys().filter(|key| !served.rows.contains_key(*key)));
            require!(lost.len() <= intact.rows.len() / 4, "one leaf of state.db costs these rows: {lost:?}");
        }
        Ok(())
    }

    /// The batches that may stand in for a cleaned segment which is gone: those of its older version, and those of the WAL.
    fn uncleaned(&self) -> Vec<&[u8]> {
        let log = self.intact.served.logs.get(COMPACTED).unwrap().id;
        let dir = format!("logs/{log}/*");
        let is_replaced = matches!(self.case.edit, Edit::Older { .. } | Edit::Remove)
            && self.damaged.matching(&dir).ne(self.intact.files.matching(&dir));
        if is_replaced { stored_batches(&self.damaged, log) } else { Vec::new() }
    }

    /// Repeats the compaction of these batches. They are as they were acknowledged, and nobody may rely on the time of a compaction.
    fn cleaned(&self, served: &Served) -> Served {
        let mut served = served.clone();
        let uncleaned = self.uncleaned();
        let intact = &self.intact.served.logs.get(COMPACTED).unwrap().batches;
        if let Some(log) = served.logs.get_mut(COMPACTED) {
            let clean = |batch: Batch| match uncleaned.contains(&&batch.bytes[..]) {
                true => intact.iter().find(|it| it.header.base_offset == batch.header.base_offset).cloned(),
                false => Some(batch),
            };
            log.batches = log.batches.drain(..).filter_map(clean).collect();
        }
        served
    }
}

/// The decisions of a whole broker that could delete records or open access.
struct Rules {
    logs: BTreeMap<String, LogSettings>,
    /// The users and the topics that they may read.
    allowed: Vec<(&'static str, &'static str)>,
}

impl Rules {
    /// The broker has no configured retention, so it depends on the stored one.
    fn of_broker(storage: LocalStorage) -> Verdict<Self> {
        let server =
            broker::server(storage).start_blocking().map_err(|error| format!("no broker starts: {error}"))?;
        let logs = server
            .broker()
            .topics()
            .all()
            .map(|it| (it.name.to_string(), it.settings.log_settings("", 0, LogId(0))))
            .collect();
        let mut allowed =
            ["User:alice", "User:mallory"].map(|user| [(user, "bank"), (user, "events")]).concat();
        allowed.retain(|&(principal, topic)| {
            server.broker().security().allows(
                Client { principal, host: "127.0.0.1" },
                Operation::Read,
                ResourceKind::Topic,
                topic,
            )
        });
        server.shutdown_blocking().map_err(|error| format!("the broker fails: {error}"))?;
        Ok(Self { logs, allowed })
    }

    fn are_as_safe_as(&self, intact: &Self) -> Verdict {
        require!(
            self.allowed.iter().all(|it| intact.allowed.contains(it)),
            "the broker allows {:?}",
            self.allowed
        );
        for (topic, before) in intact.logs.iter() {
            let after = self.logs.get(topic).ok_or(format!("the broker lacks {topic}"))?;
            let keeps = after.retention_age.unwrap_or(Duration::MAX)
                >= before.retention_age.unwrap_or(Duration::MAX)
                && after.retention_bytes.unwrap_or(u64::MAX) >= before.retention_bytes.unwrap_or(u64::MAX)
                && (before.is_expendable || !after.is_expendable)
                && (after.compaction.is_none() || after.compaction == before.compaction);
            require!(keeps, "{topic} had {before:?}, and has {after:?}");
        }
        Ok(())
    }
}

fn check(dir: &Path) -> Verdict<Vec<Problem>> {
    let mut problems = Vec::new();
    inspect::check(dir, &mut |problem| problems.push(problem.clone()))
        .map_err(|error| format!("the check fails: {error}"))?;
    Ok(problems)
}

fn read(storage: &LocalStorage) -> Verdict<Served> {
    block_thread_on(Served::read(storage, &|id| storage.open_log(id, LogSettings::default())))
        .map_err(|error| error.to_string())
}

/// Lookups take long, so only the log with the damaged file gets them.
fn lookups(
    storage: &LocalStorage,
    expected: &Served,
    id: Option<LogId>,
    seeks_first: bool,
) -> Verdict<usize> {
    let Some(log) = expected.logs.values().find(|log| Some(log.id) == id) else { return Ok(0) };
    block_thread_on(compare::lookups(&storage.open_log(log.id, LogSettings::default()), log, seeks_first))
}

/// A failed search for aborted transactions has no offset.
fn failed_reads(served: &Served) -> Vec<(LogId, Option<Offset>)> {
    let mut failed = Vec::new();
    for log in served.logs.values() {
        failed.extend(log.unreadable.iter().map(|offset| (log.id, Some(*offset))));
        failed.extend(log.aborted.is_none().then_some((log.id, None)));
    }
    failed
}
