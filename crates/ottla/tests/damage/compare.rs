//! Compares what a storage serves with what the broker has acknowledged.

use std::sync::Arc;

use ottla_records::{LogId, Offset, Outcome, RecordBatch};
use ottla_storage::{FoundRecord, Log, TimeQuery};

use super::{
    Verdict,
    report::Report,
    served::{Batch, Rows, Served, ServedLog, read_batches},
};

/// Before a repair, the report is empty, and reads may fail. After it, the report may list losses, and no read may fail.
/// A repair may lose only the `touched` batches.
pub fn all(intact: &Served, now: &Served, report: &Report, touched: &[(LogId, Offset)]) -> Verdict {
    let [before, after] = [intact, now].map(|it| Vec::from_iter(it.logs.keys()));
    require!(before == after, "the partitions are {after:?}");
    for ((name, intact), now) in intact.logs.iter().zip(now.logs.values()) {
        let log = LogComparison { name, intact, now, report };
        let compared = log
            .batches(touched)
            .and_then(|()| log.bounds())
            .and_then(|()| log.transactions())
            .and_then(|()| log.producers());
        compared.map_err(|what| format!("{name}: {what}"))?;
    }
    rows(&intact.rows, &now.rows, report)
}

/// Searches for the time of each record, and seeks to each offset. Both use the indexes. Returns the number of failures.
pub async fn lookups(log: &Arc<dyn Log>, expected: &ServedLog, seeks_first: bool) -> Verdict<usize> {
    let mut failures = 0;
    for is_seeking in [seeks_first, !seeks_first] {
        failures += if is_seeking { seeks(log, expected).await? } else { searches(log, expected).await? };
    }
    Ok(failures)
}

async fn seeks(log: &Arc<dyn Log>, expected: &ServedLog) -> Verdict<usize> {
    let mut failures = 0;
    // Backwards, so that no read can continue the one before.
    for batch in expected.batches.iter().rev() {
        let offset = batch.header.base_offset.max(expected.bounds.log_start);
        match read_batches(log, offset, 1).await {
            Ok(read) => require!(
                read.first() == Some(batch),
                "a seek to {offset} gives {:?}",
                read.first().map(|it| it.header)
            ),
            Err(_) => failures += 1,
        }
    }
    Ok(failures)
}

async fn searches(log: &Arc<dyn Log>, expected: &ServedLog) -> Verdict<usize> {
    let mut records = Vec::new();
    let mut failures = 0;
    for Batch { header, bytes } in &expected.batches {
        let batch = RecordBatch::parse(bytes.clone()).unwrap();
        for it in
            batch.records().unwrap().map(Result::unwrap).filter(|it| it.offset >= expected.bounds.log_start)
        {
            records.push(FoundRecord {
                offset: it.offset,
                timestamp: it.timestamp,
                leader_epoch: header.leader_epoch,
            });
        }
    }
    let times = expected.batches.iter().map(|batch| batch.header.max_timestamp);
    let greatest = records.iter().map(|it| it.timestamp).max().map(|time| (TimeQuery::Greatest, time));
    for (query, time) in
        greatest.into_iter().chain(times.rev().map(|time| (TimeQuery::AtOrAfter(time), time)))
    {
        let first = records.iter().find(|it| it.timestamp >= time);
        match log.clone().find_by_time(query).await {
            Ok(found) => require!(found.as_ref() == first, "{query:?} finds {found:?} instead of {first:?}"),
            Err(_) => failures += 1,
        }
    }
    Ok(failures)
}

struct LogComparison<'a> {
    name: &'a str,
    intact: &'a ServedLog,
    now: &'a ServedLog,
    report: &'a Report,
}

impl LogComparison<'_> {
    fn batches(&self, touched: &[(LogId, Offset)]) -> Verdict {
        let Self { name, intact, now, report } = *self;
        let is_ordered =
            now.batches.windows(2).all(|pair| pair[0].header.next_offset() <= pair[1].header.base_offset);
        require!(is_ordered, "batches overlap");
        for Batch { header, .. } in now.batches.iter().filter(|batch| !intact.batches.contains(batch)) {
            let is_revived = header.next_offset() <= intact.bounds.log_start && report.revives_records();
            // `transactions` checks the effect of a marker that a repair has written.
            let is_new_marker = header.is_control() && !report.0.is_empty();
            require!(is_revived || is_new_marker, "it serves a wrong batch: {header:?}");
        }
        for Batch { header, .. } in self.missing() {
            let offset = header.base_offset.max(intact.bounds.log_start);
            let is_in_lost_end =
                report.lacks_ends() && now.batches.iter().all(|it| it.header.base_offset < offset);
            let is_named =
                now.unreadable.contains(&offset) || report.lists_offset(name, offset) || is_in_lost_end;
            require!(is_named, "offset {offset} is lost silently");
            // A reader may need the next index entry to get past the damage.
            let is_refused = now.unreadable.contains(&offset);
            require!(
                is_refused || touched.contains(&(intact.id, header.base_offset)),
                "the intact batch at {offset} is lost"
            );
        }
        Ok(())
    }

    fn bounds(&self) -> Verdict {
        let Self { name, intact, now, report } = *self;
        let (before, after) = (intact.bounds, now.bounds);
        let is_right = if report.0.is_empty() {
            before == after
        } else {
            (after.log_start >= before.log_start || report.revives_records())
                && (before.log_start.0..after.log_start.0)
                    .all(|offset| report.lists_offset(name, Offset(offset)))
                && after.high_watermark >= before.high_watermark
        };
        require!(is_right, "the bounds were {before:?}, and are {after:?}");
        // A consumer takes an end before its position for a truncation.
        for Batch { header, .. } in now.batches.iter().filter(|batch| intact.batches.contains(batch)) {
            let [before, after] = [intact, now].map(|log| *log.epochs.get(&header.leader_epoch).unwrap());
            let covers = after.is_some_and(|end| {
                end.epoch == header.leader_epoch && end.end_offset >= header.next_offset()
            });
            require!(
                before == after || (covers && !report.0.is_empty()),
                "an epoch ended at {before:?}, and ends at {after:?}"
            );
        }
        Ok(())
    }

    fn transactions(&self) -> Verdict {
        let Self { name, intact, now, report } = *self;
        if report.0.is_empty() {
            require!(now.open == intact.open, "the open transactions are {:?}", now.open);
            require!(
                now.aborted.is_none()
                    || now.aborted == intact.aborted
                    || self.differs_only_in_unreadable_aborts(),
                "the aborted transactions are {:?}",
                now.aborted
            );
            return Ok(());
        }
        for header in
            now.batches.iter().map(|it| &it.header).filter(|it| it.is_transactional() && !it.is_control())
        {
            let [before, after] = [intact, now].map(|log| log.outcome(header));
            let is_excused = report.doubts_outcome(name, header.producer_id)
                || (before.is_none()
                    && after == Some(Outcome::Abort)
                    && report.0.contains("will be aborted"))
                || (after.is_none()
                    && report.lacks_ends()
                    && self.missing().any(|it| it.header.is_control()));
            require!(
                before == after || is_excused,
                "the outcome of offset {} was {before:?}, and is {after:?}",
                header.base_offset
            );
        }
        Ok(())
    }

    /// A missing segment takes its aborted transactions with it. Each batch that is still served must keep its outcome.
    fn differs_only_in_unreadable_aborts(&self) -> bool {
        let Self { intact, now, .. } = *self;
        let with_all_markers = ServedLog { aborted: now.aborted.clone(), ..intact.clone() };
        let mut served = now.batches.iter().map(|it| &it.header).filter(|it| !it.is_control());
        !now.unreadable.is_empty() && served.all(|it| with_all_markers.outcome(it) == intact.outcome(it))
    }

    /// A producer's last batch decides which sequence may follow.
    fn producers(&self) -> Verdict {
        let Self { intact, now, report, .. } = *self;
        if report.0.is_empty() {
            require!(
                now.producers == intact.producers,
                "the producers were {:?}, and are {:?}",
                intact.producers,
                now.producers
            );
        }
        for before in &intact.producers {
            let after = now.producers.iter().find(|it| it.producer_id == before.producer_id);
            let is_right = match after {
                Some(after) => {
                    after.producer_epoch > before.producer_epoch
                        || after.batches.last() == before.batches.last()
                        // A repair has noted that it may have written lost batches.
                        || after.batches.first().is_some_and(|it| it.first_sequence.0 < 0)
                }
                None => {
                    let mut served = now.batches.iter().filter(|it| !it.header.is_control());
                    served.all(|it| it.header.producer_id != before.producer_id)
                }
            };
            require!(is_right, "a producer was {before:?}, and is {after:?}");
        }
        Ok(())
    }

    fn missing(&self) -> impl Iterator<Item = &Batch> {
        self.intact.batches.iter().filter(|batch| !self.now.batches.contains(batch))
    }
}

fn rows(intact: &Rows, now: &Rows, report: &Report) -> Verdict {
    for key @ (kind, name) in intact.keys().chain(now.keys()) {
        let (before, after) = (intact.get(key), now.get(key));
        if before != after {
            let [before, shown] = [before, after].map(|row| row.map_or("missing", String::as_str));
            require!(
                report.lists_row(kind, name),
                "the {kind} {name} was {before:.200}, and is {shown:.200}"
            );
            require!(*kind != "user" || after.is_none(), "{name} has another password");
        }
    }
    Ok(())
}
