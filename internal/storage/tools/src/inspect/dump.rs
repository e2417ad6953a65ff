//! Prints the content of files, one line for each item.

use std::{
    cell::LazyCell,
    fs::{self, File},
    io::{self, Read, Write},
    path::{Path, PathBuf},
};

use ottla_records::{Offset, Outcome};
use ottla_storage::{Access, BLOCK, Disk, FileKind};
use ottla_storage_files::{
    checkpoint::{Increment, decode_frames},
    data_dir::{ACCESS_FILE, CLOCK_FILE},
    disk,
    file_names::{BUCKET_FILE, LOCK_FILE, RESERVE_FILE, RUNNING_FILE, TIMES_FILE},
    sealed::{Directory, SealedBatch, SealedFile, directory_number},
    segment::{
        self, Cleaned, Digest, Entries, Found, MARKER_MAX, OFFSET_ENTRY, Part, TIME_ENTRY, TXN_ENTRY, Walk,
        is_padding, parse_name, read_offset_entry, read_time_entry,
    },
    wal::{
        Entry, FileHeader, FileHeaderError, LONGEST_FILE, RecordHeader, find_later, read_blocks, read_record,
    },
    watermark::{MARKS, Watermark},
};
use ottla_storage_local::{STATE_FILE, formats::SCRUB_FILE};
use ottla_storage_state::{GroupPart, ReadOnlyStateDb, TOPIC_LIST};

use super::{
    data_dir::{self, DIRS, is_data_dir, sorted},
    disk::ReadOnlyDisk,
    error::{InspectError, unreadable},
    show,
};

/// Prints the content of the file `path`, or of all files below the directory `path`. Changes nothing. A
/// broker may be running. A record that it is writing at that moment may look torn.
///
/// # Errors
/// If `path` itself cannot be read or is a file of unknown kind, or if the output fails. Damaged and
/// unreadable files inside of a directory become part of the output.
pub fn dump(path: &Path, out: &mut dyn Write) -> Result<(), InspectError> {
    let mut dump = Dump { disk: ReadOnlyDisk::new(), out };
    let about = fs::metadata(path).map_err(unreadable(path))?;
    if about.is_dir() {
        return if is_data_dir(path) { dump.data_dir(path) } else { dump.dir(path) };
    }
    match kind(path).map_err(unreadable(path))? {
        Some(kind) => dump.file(path, kind),
        None => Err(InspectError::Unknown { path: path.to_path_buf() }),
    }
}

/// The kind of a file, determined by its name or else by its first bytes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Kind {
    Segment(Part),
    Wal,
    /// A directory of sealed files, with its number.
    Directory(u64),
    Checkpoint,
    State,
    Reserve,
    Watermark,
    /// A file whose content is not shown, with its purpose.
    Other(&'static str),
}

fn kind(path: &Path) -> io::Result<Option<Kind>> {
    let name = final_name(path);
    let extension = name.extension().and_then(|extension| extension.to_str());
    if let Some(part) = Part::ALL.into_iter().find(|part| Some(part.suffix()) == extension) {
        return Ok(Some(Kind::Segment(part)));
    }
    if let Some(number) = directory_number(&name) {
        return Ok(Some(Kind::Directory(number)));
    }
    match extension {
        Some("keep") => {
            return Ok(Some(Kind::Other("mark of a file with bad blocks, which a repair sets aside")));
        }
        Some("wal") => return Ok(Some(Kind::Wal)),
        Some("checkpoint") => return Ok(Some(Kind::Checkpoint)),
        _ if path.file_name() == Some(STATE_FILE.as_ref()) => return Ok(Some(Kind::State)),
        _ if path.file_name() == Some(RESERVE_FILE.as_ref()) => return Ok(Some(Kind::Reserve)),
        _ if MARKS.iter().any(|mark| path.ends_with(mark)) => return Ok(Some(Kind::Watermark)),
        _ if path.ends_with(CLOCK_FILE) => return Ok(Some(Kind::Other("last known time"))),
        _ if path.ends_with(ACCESS_FILE) => return Ok(Some(Kind::Other("mark of secured data, as text"))),
        _ if path.ends_with(BUCKET_FILE) => return Ok(Some(Kind::Other("claim on a bucket, as text"))),
        _ if path.ends_with(RUNNING_FILE) => {
            return Ok(Some(Kind::Other("mark that shows a copy, as text")));
        }
        _ if path.ends_with(SCRUB_FILE) => return Ok(Some(Kind::Other("progress of the scrubber"))),
        _ if path.ends_with(TIMES_FILE) => return Ok(Some(Kind::Other("cache for searches by time"))),
        _ if path.ends_with(TOPIC_LIST) => return Ok(Some(Kind::Other("list of the topics, as text"))),
        _ if !path.is_file() => return Ok(None),
        _ => {}
    }
    let mut first = Vec::new();
    File::open(path)?.take(16).read_to_end(&mut first)?;
    Ok(match first.first_chunk() {
        Some(b"OTTLAWAL") => Some(Kind::Wal),
        Some(b"OTTLACKP") => Some(Kind::Checkpoint),
        Some(b"SQLite f") => Some(Kind::State),
        _ => None,
    })
}

/// Whether a `.log` file is the last one of its log, in a data directory that a broker uses.
fn is_active_in_broker(path: &Path) -> bool {
    let Ok(path) = path.canonicalize() else { return false };
    let is_last = |dir| {
        let is_log = |it: &&PathBuf| it.extension().is_some_and(|it| it == Part::Log.suffix());
        sorted(dir).is_ok_and(|paths| paths.iter().rfind(is_log) == Some(&path))
    };
    let is_in_use =
        |root| is_data_dir(root) && matches!(data_dir::lock(root), Err(InspectError::InUse { .. }));
    path.parent().is_some_and(is_last) && path.ancestors().nth(3).is_some_and(is_in_use)
}

struct Dump<'a> {
    disk: ReadOnlyDisk,
    out: &'a mut dyn Write,
}

impl Dump<'_> {
    fn line(&mut self, line: std::fmt::Arguments<'_>) -> Result<(), InspectError> {
        writeln!(self.out, "{line}").map_err(InspectError::Output)
    }

    /// Prints a data directory: the state database first, then the other parts.
    fn data_dir(&mut self, dir: &Path) -> Result<(), InspectError> {
        let used = match data_dir::lock(dir) {
            Ok(_) => "not in use",
            Err(InspectError::InUse { .. }) => "in use by a broker",
            Err(error) => return Err(error),
        };
        self.line(format_args!("{}: data directory, {used}", dir.display()))?;
        let state = dir.join(STATE_FILE);
        if state.is_file() {
            self.entry(&state)?;
        } else {
            self.line(format_args!("{}: missing", state.display()))?;
        }
        let reserve = dir.join(RESERVE_FILE);
        if reserve.is_file() {
            self.entry(&reserve)?;
        }
        for part in DIRS {
            self.dir(&dir.join(part))?;
        }
        for path in sorted(dir)? {
            let known = path.file_name().and_then(|name| name.to_str()).is_some_and(|name| {
                name == LOCK_FILE || name.starts_with(STATE_FILE) || DIRS.contains(&name)
            });
            if !known {
                self.entry(&path)?;
            }
        }
        Ok(())
    }

    fn dir(&mut self, dir: &Path) -> Result<(), InspectError> {
        let paths = match sorted(dir) {
            Ok(paths) => paths,
            Err(error) => return self.line(format_args!("{error}")),
        };
        paths.iter().try_for_each(|path| self.entry(path))
    }

    /// Prints an entry of a directory. The entry may have disappeared meanwhile. Symbolic links are not
    /// followed.
    fn entry(&mut self, path: &Path) -> Result<(), InspectError> {
        let shown = path.display();
        let about = match fs::symlink_metadata(path) {
            Ok(about) => about,
            Err(error) => return self.line(format_args!("{shown}: unreadable: {error}")),
        };
        if about.is_dir() {
            return self.dir(path);
        }
        if !about.is_file() {
            return self.line(format_args!("{shown}: neither file nor directory"));
        }
        match kind(path) {
            Ok(Some(kind)) => match self.file(path, kind) {
                Err(InspectError::Output(error)) => Err(InspectError::Output(error)),
                Err(error) => self.line(format_args!("  unreadable: {error}")),
                Ok(()) => Ok(()),
            },
            Ok(None) => self.line(format_args!("{shown}: unknown kind of file, {} bytes", about.len())),
            Err(error) => self.line(format_args!("{shown}: unreadable: {error}")),
        }
    }

    fn file(&mut self, path: &Path, kind: Kind) -> Result<(), InspectError> {
        match kind {
            Kind::Segment(Part::Log) => self.log(path),
            Kind::Segment(Part::Index) => self.index(path),
            Kind::Segment(Part::TimeIndex) => self.time_index(path),
            Kind::Segment(Part::TxnIndex) => self.txn_index(path),
            Kind::Segment(Part::Cleaned) => self.cleaned(path),
            Kind::Wal => self.wal(path),
            Kind::Directory(number) => self.directory(path, number),
            Kind::Checkpoint => self.checkpoint(path),
            Kind::State => self.state(path),
            Kind::Reserve => self.reserve(path),
            Kind::Watermark => match Watermark::read(&self.disk, path).map_err(unreadable(path))? {
                Some(value) => self.line(format_args!("{}: watermark, value={value}", path.display())),
                None => self.line(format_args!("{}: watermark, damaged", path.display())),
            },
            Kind::Other(purpose) => self.line(format_args!("{}: {purpose}", path.display())),
        }
    }

    fn cleaned(&mut self, path: &Path) -> Result<(), InspectError> {
        let is_swap = path.extension().is_some_and(|it| it == "swap");
        let what =
            if is_swap { "unfinished swap of a cleaned segment" } else { "state of a cleaned segment" };
        self.line(format_args!("{}: {what}", path.display()))?;
        let Some(cleaned) = Cleaned::read(&self.disk, path).map_err(unreadable(path))? else {
            return self.line(format_args!("  damaged: it does not match its CRC"));
        };
        let Cleaned { end, records_end, clean_end, time, horizon, digest } = cleaned;
        let horizon = horizon.map_or("none".into(), |it| it.to_string());
        self.line(format_args!(
            "  end={end} records_end={records_end} clean_end={clean_end} time={time} horizon={horizon}"
        ))?;
        let Some(Digest { len, first_batch, entries, index_crc }) = digest else { return Ok(()) };
        self.line(format_args!(
            "  seal size={len} first_batch={first_batch} entries={entries} index_crc={index_crc:08x}"
        ))
    }

    fn txn_index(&mut self, path: &Path) -> Result<(), InspectError> {
        let file = self.disk.open(path, Access::Read, FileKind::Cached).map_err(unreadable(path))?;
        let len = file.len().map_err(unreadable(path))?;
        self.line(format_args!("{}: aborted transactions, {len} bytes", path.display()))?;
        let mut entries = Entries::<TXN_ENTRY>::new(file.as_ref(), len);
        while let Some(entry) = entries.next().map_err(unreadable(path))? {
            for aborted in segment::entries(&entry) {
                self.line(format_args!("  {}", show::aborted(&aborted)))?;
            }
        }
        self.rest(entries.rest())
    }

    fn reserve(&mut self, path: &Path) -> Result<(), InspectError> {
        let len = fs::metadata(path).map_err(unreadable(path))?.len();
        self.line(format_args!("{}: {len} bytes set aside for a full disk", path.display()))
    }

    fn log(&mut self, path: &Path) -> Result<(), InspectError> {
        let file = self.disk.open(path, Access::Read, FileKind::Cached).map_err(unreadable(path))?;
        let is_active = LazyCell::new(|| is_active_in_broker(path));
        let len = file.len().map_err(unreadable(path))?;
        self.line(format_args!("{}: segment, {len} bytes", path.display()))?;
        let is_cleaned = path.extension().is_some_and(|it| it == "new")
            || ["swap", Part::Cleaned.suffix()].iter().any(|it| path.with_extension(it).exists());
        let mut walk = Walk::new(file.as_ref(), len, base(path)).with_gaps(is_cleaned);
        while let Some(found) = walk.next().map_err(unreadable(path))? {
            match found {
                Found::Batch { at, header, fault } => {
                    let mut marker = [0; MARKER_MAX];
                    if header.is_control() {
                        file.read_at(&mut marker, at).map_err(unreadable(path))?;
                    }
                    let batch = show::Batch(&header);
                    let outcome = show::outcome(Outcome::of(&header, &marker));
                    self.line(format_args!(
                        "  batch position={at} {batch}{outcome} {}",
                        show::BatchFault(fault)
                    ))?;
                }
                Found::Gap { at, .. } if is_padding(file.as_ref(), at, len).map_err(unreadable(path))? => {
                    let what = "padding if this is the active segment, and otherwise damage";
                    self.line(format_args!("  zeros position={at} size={}: {what}", len - at))?;
                }
                Found::Gap { at, until, .. } if *is_active => {
                    let what = "the broker may be writing here; after its stop, `ottla storage check` tells";
                    self.line(format_args!("  unfinished position={at} size={}: {what}", until - at))?;
                }
                Found::Gap { at, until, what } => {
                    self.line(format_args!("  damaged position={at} size={}: {what}", until - at))?;
                }
            }
        }
        Ok(())
    }

    fn index(&mut self, path: &Path) -> Result<(), InspectError> {
        let file = self.disk.open(path, Access::Read, FileKind::Cached).map_err(unreadable(path))?;
        let len = file.len().map_err(unreadable(path))?;
        self.line(format_args!("{}: offset index, {len} bytes", path.display()))?;
        let base = base(path).unwrap_or(Offset::ZERO);
        let mut entries = Entries::<OFFSET_ENTRY>::new(file.as_ref(), len);
        while let Some(entry) = entries.next().map_err(unreadable(path))? {
            let (offset, position) = read_offset_entry(base, entry);
            self.line(format_args!("  entry offset={offset} position={position}"))?;
        }
        self.rest(entries.rest())
    }

    fn time_index(&mut self, path: &Path) -> Result<(), InspectError> {
        let file = self.disk.open(path, Access::Read, FileKind::Cached).map_err(unreadable(path))?;
        let len = file.len().map_err(unreadable(path))?;
        self.line(format_args!("{}: time index, {len} bytes", path.display()))?;
        let base = base(path).unwrap_or(Offset::ZERO);
        let mut entries = Entries::<TIME_ENTRY>::new(file.as_ref(), len);
        while let Some(entry) = entries.next().map_err(unreadable(path))? {
            let (time, offset) = read_time_entry(base, entry);
            self.line(format_args!("  entry timestamp={} offset={offset}", show::timestamp(time)))?;
        }
        self.rest(entries.rest())
    }

    fn rest(&mut self, bytes: u64) -> Result<(), InspectError> {
        if bytes == 0 {
            return Ok(());
        }
        self.line(format_args!("  damaged size={bytes}: an entry is cut off by the end of the file"))
    }

    fn wal(&mut self, path: &Path) -> Result<(), InspectError> {
        let file = self.disk.open(path, Access::Read, FileKind::Cached).map_err(unreadable(path))?;
        let len = file.len().map_err(unreadable(path))?;
        let bytes = read_blocks(file.as_ref(), len.min(LONGEST_FILE)).map_err(unreadable(path))?;
        let shown = path.display();
        let header = match FileHeader::decode(bytes.get(..BLOCK).unwrap_or_default()) {
            Ok(header) => header,
            Err(FileHeaderError::Unused) => {
                return self.line(format_args!("{shown}: write-ahead log, never used, {len} bytes"));
            }
            Err(error) => {
                return self.line(format_args!("{shown}: write-ahead log, {len} bytes, damaged: {error}"));
            }
        };
        self.line(format_args!(
            "{shown}: write-ahead log, sequence={} first_lsn={} size={} salt={:016x}, {len} bytes",
            header.sequence, header.first_lsn, header.file_len, header.salt
        ))?;
        let mut at = BLOCK;
        let mut lsn = header.first_lsn;
        while let Some(record) = read_record(bytes.get(at..).unwrap_or_default(), &header, lsn) {
            let entries = record.entries.len();
            self.line(format_args!(
                "  record position={at} lsn={lsn} size={} entries={entries}",
                record.len
            ))?;
            for (entry, batch) in &record.entries {
                let outcome = match (entry, batch) {
                    (Entry::Append(append), Some(batch)) => {
                        Outcome::of(batch, &bytes[at + append.position as usize..])
                    }
                    _ => None,
                };
                self.line(format_args!(
                    "    {}{}",
                    show::WalEntry(entry, batch.as_ref()),
                    show::outcome(outcome)
                ))?;
            }
            at += record.len;
            lsn = lsn.saturating_add(1);
        }
        self.line(format_args!("  end position={at} next_lsn={lsn}"))?;
        let torn = bytes.get(at..).and_then(RecordHeader::peek);
        if torn.is_some_and(|torn| torn.lsn == lsn && torn.file_sequence == header.sequence) {
            self.line(format_args!("  torn position={at}: record {lsn} is incomplete"))?;
        }
        if let Some(later) = find_later(&bytes, at, &header, lsn) {
            self.line(format_args!("  damaged position={at}: a later record at {later} is intact"))?;
        }
        Ok(())
    }

    fn directory(&mut self, path: &Path, number: u64) -> Result<(), InspectError> {
        let file = self.disk.open(path, Access::Read, FileKind::Cached).map_err(unreadable(path))?;
        let len = file.len().map_err(unreadable(path))?;
        self.line(format_args!("{}: directory of unsorted records, {len} bytes", path.display()))?;
        for entry in (Directory { file, number }).entries() {
            match entry {
                Ok(SealedBatch { log, base, next, epoch, max_timestamp, file, at, len, crc }) => {
                    self.line(format_args!(
                        "  entry log={log} base_offset={base} next_offset={next} leader_epoch={epoch} \
                     max_timestamp={max_timestamp} sequence={file} position={at} size={len} crc={crc:08x}"
                    ))
                }
                Err(error) => self.line(format_args!("  damaged: {error}")),
            }?;
        }
        Ok(())
    }

    fn checkpoint(&mut self, path: &Path) -> Result<(), InspectError> {
        let bytes = disk::read_file(&self.disk, path).map_err(unreadable(path))?;
        let len = bytes.len();
        self.line(format_args!("{}: checkpoint, {len} bytes", path.display()))?;
        let mut number = 0;
        let mut failed = None;
        let read = decode_frames(&bytes, path, |at, frame| {
            if failed.is_none() {
                failed = self.frame(number, at, &frame).err();
            }
            number += 1;
        });
        if let Some(error) = failed {
            return Err(error);
        }
        match read {
            Ok(end) if end < len => {
                self.line(format_args!("  torn position={end} size={}: this frame is ignored", len - end))
            }
            Ok(_) => Ok(()),
            Err(error) => self.line(format_args!("  damaged: {error}")),
        }
    }

    fn frame(&mut self, number: u64, at: usize, frame: &Increment) -> Result<(), InspectError> {
        self.line(format_args!(
            "  frame={number} position={at} replay_from={} epoch={} clean={} changed={} removed={}",
            frame.replay_from,
            frame.epoch,
            frame.clean,
            frame.changed.len(),
            frame.removed.len()
        ))?;
        for (id, log) in &frame.changed {
            self.line(format_args!("    log={id} {}", show::Checkpointed(log)))?;
            for line in show::log_transactions(&log.transactions) {
                self.line(format_args!("      {line}"))?;
            }
            for producer in &log.producers {
                self.line(format_args!("      {}", show::Producer(producer)))?;
            }
        }
        for SealedFile { sequence, number, len, directory } in &frame.sealed {
            self.line(format_args!(
                "    sealed file={number:010} sequence={sequence} size={len} directory={directory:010}"
            ))?;
        }
        frame.removed.iter().try_for_each(|id| self.line(format_args!("    removed log={id}")))
    }

    fn state(&mut self, path: &Path) -> Result<(), InspectError> {
        self.line(format_args!("{}: state database", path.display()))?;
        let db = ReadOnlyStateDb::open(path)?;
        let contents = db.contents()?;
        self.line(format_args!("  version={}", contents.version))?;
        let cluster = contents.cluster_id.as_deref().unwrap_or("none");
        self.line(format_args!("  cluster_id={cluster}"))?;
        self.line(format_args!("  next_log_id={}", contents.next_log_id))?;
        self.line(format_args!("  next_producer_id={}", contents.next_producer_id))?;
        contents.topics.iter().try_for_each(|topic| self.line(format_args!("  {}", show::Topic(topic))))?;
        db.groups(|part| match part {
            GroupPart::Group(id, row) => self.line(format_args!("  {}", show::Group(id, row))),
            GroupPart::Member(member) => self.line(format_args!("    {}", show::Member(member))),
            GroupPart::Offset(offset) => self.line(format_args!("    {}", show::CommittedOffset(offset))),
        })?;
        db.shares(|_, rows| {
            rows.iter().try_for_each(|row| self.line(format_args!("  {}", show::Share(row))))
        })?;
        db.routes()?.iter().try_for_each(|route| self.line(format_args!("  {}", show::Route(route))))?;
        db.schema_rows(|row| self.line(format_args!("  {}", show::Registry(&row))))?;
        for file in db.remote_files()? {
            self.line(format_args!(
                "  remote file={} size={}",
                file.name.path(Path::new("")).display(),
                file.len
            ))?;
        }
        db.transactions(|part| self.line(format_args!("  {}", show::Transaction(part))))
    }
}

/// The base offset in a file's name.
fn base(path: &Path) -> Option<Offset> {
    parse_name(&final_name(path)).map(|(base, _)| base)
}

/// The name of a file. For a file of a swap, the name that it will get.
fn final_name(path: &Path) -> PathBuf {
    let name = Path::new(path.file_name().unwrap_or_default());
    match segment::committed_base(name) {
        Some(_) => name.with_extension(Part::Cleaned.suffix()),
        None if segment::is_temporary(name) => name.with_extension(""),
        None => name.to_path_buf(),
    }
}
