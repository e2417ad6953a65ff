//! The rest of the file `bucket`: where each log ended in the latest cuts, and whether the broker has stopped.
//!
//! It lets the next start continue the copy without a base. Each line has a CRC, and a missing line only delays that start's
//! first cut. So errors are ignored. The sync of the [note](super::note) before each head also makes the lines durable.

use std::{
    collections::HashMap,
    fmt::Write,
    io::{self, IoSlice},
    path::Path,
};

use ottla_records::{LeaderEpoch, LogId, Offset, TimestampMs, crc::crc32c};
use ottla_storage::{Access, Disk, FileKind};
use ottla_storage_files::file_names::{BUCKET_FILE, BUCKET_NOTE_BYTES};

use crate::cuts::{Chain, Cut, CutId};

/// No line is added beyond this length.
const BYTES_MAX: u64 = 16 << 20;
/// The first word of a line. The line of a cut has the ends of all logs, or only of the changed ones.
const ALL: &str = "all";
const CHANGED: &str = "changed";
const STOPPED: &str = "stopped";
const TAKE_BACK: &str = "take-back";

#[derive(Clone, Copy)]
pub(crate) struct Journal<'a> {
    pub(crate) disk: &'a dyn Disk,
    pub(crate) dir: &'a Path,
}

/// The logs in the last cut of a chain.
pub(crate) struct CopiedLogs {
    ends: HashMap<LogId, Offset>,
    /// No copied batch has a later one.
    pub(crate) epoch: LeaderEpoch,
}

struct CutLine<'a> {
    has_all_logs: bool,
    id: CutId,
    time: TimestampMs,
    epoch: LeaderEpoch,
    ends: &'a str,
}

impl Journal<'_> {
    /// Call this when a base is confirmed, which makes the earlier lines useless.
    pub(crate) fn clear(self) {
        let file = self.disk.open(&self.dir.join(BUCKET_FILE), Access::Write, FileKind::Cached);
        let _ = file.and_then(|file| file.set_len(BUCKET_NOTE_BYTES));
    }

    pub(crate) fn add_cut(
        self,
        cut: &Cut,
        epoch: LeaderEpoch,
        has_all_logs: bool,
        ends: &mut dyn Iterator<Item = (LogId, Offset)>,
    ) {
        let kind = if has_all_logs { ALL } else { CHANGED };
        let mut line = format!("{kind} {} {} {} {} ", cut.id.claim, cut.id.number, cut.time.0, epoch.0);
        ends.for_each(|(log, end)| _ = write!(line, "{}:{},", log.0, end.0));
        let _ = self.append(&line);
    }

    /// Notes that no broker runs with this claim any more.
    pub(crate) fn add_stop(self, claim: u64) {
        let _ = self.append(&format!("{STOPPED} {claim}"));
    }

    pub(super) fn has_stop(self, claim: u64) -> bool {
        lines(&self.read()).last() == Some(&format!("{STOPPED} {claim}"))
    }

    /// Replaces all lines by the request to take the bucket back. So the next cut is a base. The caller syncs the file.
    pub(super) fn ask_to_take_back(self, claim: u64) -> io::Result<()> {
        let file = self.disk.open(&self.dir.join(BUCKET_FILE), Access::Write, FileKind::Cached)?;
        file.set_len(BUCKET_NOTE_BYTES)?;
        self.append(&format!("{TAKE_BACK} {claim}"))
    }

    pub(super) fn has_take_back(self, claim: u64) -> bool {
        lines(&self.read()).last() == Some(&format!("{TAKE_BACK} {claim}"))
    }

    /// The time that this directory has given a cut, if that is still known.
    pub(super) fn time_of(self, id: CutId) -> Option<TimestampMs> {
        lines(&self.read()).filter_map(CutLine::parse).find(|line| line.id == id).map(|line| line.time)
    }

    /// Whether a later base has replaced the line of this cut.
    pub(super) fn begins_after(self, id: CutId) -> bool {
        lines(&self.read()).find_map(CutLine::parse).is_some_and(|first| first.id > id)
    }

    pub(crate) fn has_cuts(self) -> bool {
        lines(&self.read()).any(|line| line.starts_with(ALL))
    }

    /// `None` unless this directory has taken or restored the last cut of the chain, and no line is missing.
    pub(crate) fn copied_logs(self, chain: &Chain) -> Option<CopiedLogs> {
        let positions: HashMap<_, _> = chain.all_cuts().map(|cut| (cut.id, cut.time)).zip(0..).collect();
        let text = self.read();
        let mut ends = HashMap::new();
        let mut last = None;
        for line in lines(&text).filter_map(CutLine::parse) {
            let Some(&position) = positions.get(&(line.id, line.time)) else { continue };
            if line.has_all_logs {
                ends.clear();
            } else if last.is_none_or(|(before, _)| before + 1 != position) {
                continue;
            }
            for pair in line.ends.split_terminator(',') {
                let (log, end) = pair.split_once(':')?;
                ends.insert(LogId(log.parse().ok()?), Offset(end.parse().ok().filter(|end| *end >= 0)?));
            }
            last = Some((position, line.epoch));
        }
        last.filter(|(position, _)| *position == chain.cuts.len())
            .map(|(_, epoch)| CopiedLogs { ends, epoch })
    }

    fn append(self, line: &str) -> io::Result<()> {
        let file = self.disk.open(&self.dir.join(BUCKET_FILE), Access::Write, FileKind::Cached)?;
        let len = file.len()?;
        // The line break comes first, because a crash may have cut the last line off.
        let line = format!("\n{line} {:08x}", crc32c(line.as_bytes()));
        if (BUCKET_NOTE_BYTES..BYTES_MAX).contains(&len) {
            file.write_all_at(&[IoSlice::new(line.as_bytes())], len)?;
        }
        Ok(())
    }

    fn read(self) -> Vec<u8> {
        let read = || {
            let file = self.disk.open(&self.dir.join(BUCKET_FILE), Access::Read, FileKind::Cached)?;
            let mut bytes =
                vec![0; file.len()?.min(2 * BYTES_MAX).saturating_sub(BUCKET_NOTE_BYTES) as usize];
            file.read_at(&mut bytes, BUCKET_NOTE_BYTES).map(|_| bytes)
        };
        read().unwrap_or_default()
    }
}

impl CopiedLogs {
    pub(crate) fn end(&self, log: LogId) -> Offset {
        self.ends.get(&log).copied().unwrap_or(Offset::ZERO)
    }
}

impl<'a> CutLine<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let [kind @ (ALL | CHANGED), claim, number, time, epoch, ends] =
            Vec::from_iter(line.splitn(6, ' '))[..]
        else {
            return None;
        };
        Some(Self {
            has_all_logs: kind == ALL,
            id: CutId { claim: claim.parse().ok()?, number: number.parse().ok()? },
            time: TimestampMs(time.parse().ok()?),
            epoch: LeaderEpoch(epoch.parse().ok()?),
            ends,
        })
    }
}

/// The intact lines, without their CRCs.
fn lines(bytes: &[u8]) -> impl Iterator<Item = &str> {
    bytes.split(|byte| *byte == b'\n').filter_map(|line| {
        let (text, crc) = str::from_utf8(line).ok()?.rsplit_once(' ')?;
        (u32::from_str_radix(crc, 16) == Ok(crc32c(text.as_bytes()))).then_some(text)
    })
}
