//! Decides what a search does with each record that it reads.

use std::time::Duration;

use ottla_records::{Compression, Offset, Record, RecordBatch};
use ottla_search::{Analysis, Query};
use rustix::time::{ClockId, clock_gettime};
use tokio::time::Instant;

use super::decoder::Decoder;
use crate::{record_view::view, reply::Error};

/// The most CPU time for one window of records. Other searches wait meanwhile.
const WINDOW_TIME_MAX: Duration = Duration::from_secs(10);
/// The clock is read after this many bytes.
const CHECK_BYTES: usize = 16 << 10;
/// A larger batch is searched record by record, so that the clock is read in between.
const BATCH_BYTES_MAX: usize = 1 << 20;

/// The decision about a record.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Verdict {
    Send,
    Skip,
    /// It is skipped, but the filter could not parse it.
    Unparsed,
}

pub(super) struct Judge {
    pub(super) query: Query,
    pub(super) decoder: Decoder,
    /// It gets the records in place of the client.
    pub(super) analysis: Option<Analysis>,
    /// The partition and the offset of the first record that needed too much memory.
    pub(super) too_large: Option<(usize, i64)>,
    /// Whether the filter has skipped a record that lacks its schema.
    pub(super) has_undecoded: bool,
    deadline: CpuDeadline,
    unchecked_bytes: usize,
    is_late: bool,
    /// The first offset of the last batch in this window, and whether the query has ruled it out.
    batch: Option<(Offset, bool)>,
}

impl Judge {
    pub(super) fn new(query: Query, decoder: Decoder, analysis: Option<Analysis>) -> Self {
        Self {
            query,
            decoder,
            analysis,
            too_large: None,
            has_undecoded: false,
            deadline: CpuDeadline::after(Duration::ZERO),
            unchecked_bytes: 0,
            is_late: false,
            batch: None,
        }
    }

    /// The most memory that it holds between steps.
    pub(super) fn memory(&self) -> usize {
        self.query.memory() + self.analysis.as_ref().map_or(0, Analysis::memory)
    }

    pub(super) fn begin_window(&mut self) {
        self.deadline = CpuDeadline::after(WINDOW_TIME_MAX);
        self.batch = None;
    }

    /// Whether one search through its whole batch shows that a record needs no verdict.
    pub(super) fn rules_out(&mut self, record: &Record<'_>, batch: &RecordBatch) -> bool {
        let header = batch.header();
        if self.batch.is_none_or(|(first, _)| first != header.base_offset) {
            self.is_late = self.deadline.has_passed();
            let is_plain =
                header.compression() == Ok(Compression::None) && self.decoder.decodes_only_own_schemas();
            let is_suited = is_plain && header.length <= BATCH_BYTES_MAX && !self.is_late;
            self.batch = Some((header.base_offset, is_suited && self.query.rules_out(batch.payload())));
        }
        let is_literal = |bytes: Option<&[u8]>| !bytes.is_some_and(Query::may_have_escapes);
        matches!(self.batch, Some((_, true)))
            && is_literal(record.key)
            && is_literal(record.value)
            && record
                .headers
                .clone()
                .all(|it| it.key.is_ascii() && is_literal(Some(it.key)) && is_literal(it.value))
            && !self.decoder.has_own_schema(record)
    }

    /// The verdicts count only if [`check_time`](Self::check_time) succeeds afterwards.
    pub(super) fn verdict(&mut self, partition: usize, record: &Record<'_>) -> Verdict {
        let view = view(partition, record);
        self.unchecked_bytes += 16 + view.key.map_or(0, <[u8]>::len) + view.value.map_or(0, <[u8]>::len);
        if self.unchecked_bytes > CHECK_BYTES {
            self.unchecked_bytes = 0;
            self.is_late = self.deadline.has_passed();
        }
        self.decoder.lacks_memory = false;
        self.decoder.is_unparsed = false;
        self.decoder.is_undecoded = false;
        self.decoder.begin(record);
        let matches = !self.is_late && self.query.matches(&view, &mut self.decoder);
        self.has_undecoded |= !matches && self.decoder.is_undecoded;
        if self.decoder.lacks_memory {
            self.too_large.get_or_insert((partition, view.offset));
        }
        match &mut self.analysis {
            _ if !matches && self.decoder.is_unparsed => Verdict::Unparsed,
            _ if !matches => Verdict::Skip,
            Some(analysis) => {
                analysis.add(&view);
                Verdict::Skip
            }
            None => Verdict::Send,
        }
    }

    pub(super) fn check_time(&self) -> Result<(), Error> {
        if self.is_late {
            return Err(Error::invalid(
                "the search is too slow for these records; simplify the pattern or the filter",
            ));
        }
        Ok(())
    }
}

/// Limits the CPU time of the current thread. Waiting for a worker or a core is not the fault of the query.
struct CpuDeadline {
    /// It cannot pass before this. Reading the CPU time is dearer.
    earliest: Instant,
    cpu_time: Duration,
}

impl CpuDeadline {
    fn after(time: Duration) -> Self {
        Self { earliest: Instant::now() + time, cpu_time: cpu_time() + time }
    }

    fn has_passed(&self) -> bool {
        Instant::now() > self.earliest && cpu_time() > self.cpu_time
    }
}

fn cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::{hint, thread};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_the_work_of_its_own_thread_makes_a_search_late() {
        const LIMIT: Duration = Duration::from_millis(100);
        let work = || {
            let end = cpu_time() + LIMIT;
            while cpu_time() <= end {
                hint::spin_loop();
            }
        };
        let deadline = CpuDeadline::after(LIMIT);
        tokio::time::advance(100 * LIMIT).await;
        thread::spawn(work).join().unwrap();
        assert!(!deadline.has_passed());
        work();
        assert!(deadline.has_passed());
    }
}
