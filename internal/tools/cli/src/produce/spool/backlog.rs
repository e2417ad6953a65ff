//! The unsent lines of one command: in files, or in a little memory if the disk does not take them.
//!
//! Every line has a number, even if it is dropped. So a gap in the numbers counts the missing lines, whatever the cause.
//! One thread appends, and another takes lines. The latter reads and deletes files without the lock, so that it does
//! not delay the input.

use std::{
    collections::VecDeque,
    fs::{self, File},
    io::{self, ErrorKind, Read, Seek, SeekFrom, Write},
    iter, mem,
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;

use super::{
    folder::{self, Folder, Progress},
    frame::{HEADER_BYTES, LINE_BYTES_MAX, Line},
};

const FILE_BYTES_MAX: u64 = 4 << 20;
const MEMORY_BYTES_MAX: u64 = 2 << 20;
const MEMORY_PART_BYTES: usize = 256 << 10;
/// One read holds any frame.
const WINDOW_BYTES: u64 = (HEADER_BYTES + LINE_BYTES_MAX) as u64;

pub struct Backlog(Mutex<Contents>);

/// The oldest unsent lines. They are consecutive.
#[derive(Default)]
pub struct Batch {
    /// The number of lines that are missing before them.
    pub missing: u64,
    pub lines: Vec<Line>,
    /// The values of `progress.sent` and `offset` after this batch.
    sent: u64,
    offset: u64,
}

#[derive(Default)]
struct Contents {
    spool: PathBuf,
    /// The limit of all folders together.
    bytes_max: u64,
    others_bytes: u64,
    disk_bytes: u64,
    memory_bytes: u64,
    folder: Option<Folder>,
    progress: Progress,
    parts: VecDeque<Part>,
    /// The start of the unsent lines in the first part.
    offset: u64,
    /// The file of the last part, while it takes more lines.
    open: Option<File>,
    /// The files that have changed since the last sync. `None` if the progress is unchanged too.
    unsynced: Option<Vec<PathBuf>>,
    dropped: u64,
    problem: Option<io::Error>,
}

enum Part {
    File { path: PathBuf, bytes: u64 },
    Memory { frames: Vec<u8> },
}

impl Backlog {
    /// An empty backlog for this command's input. A wrong path is an error, but a failing disk is not.
    pub fn create(spool: &Path, bytes_max: u64) -> io::Result<Self> {
        use ErrorKind::{AlreadyExists, NotADirectory, NotFound, PermissionDenied};
        let (folder, problem) = match Folder::create(spool) {
            Ok(mut folder) => {
                // This reserves the file's block before the disk fills.
                let problem = folder.save(Progress::default()).err();
                (Some(folder), problem)
            }
            Err(error)
                if matches!(error.kind(), AlreadyExists | NotADirectory | NotFound | PermissionDenied) =>
            {
                return Err(error);
            }
            Err(error) => (None, Some(error)),
        };
        let backlog = Self(Mutex::new(Contents {
            spool: spool.into(),
            bytes_max,
            folder,
            problem,
            ..Contents::default()
        }));
        backlog.measure_others();
        Ok(backlog)
    }

    /// The backlog in a folder, if its command has ended.
    pub fn adopt(path: PathBuf) -> io::Result<Option<Self>> {
        let Some(folder) = Folder::open(path)? else { return Ok(None) };
        let files = folder::files(&folder.path)?;
        let first = files.keys().next().copied().unwrap_or(0);
        let progress = folder.load().unwrap_or(Progress { read: first, sent: first });
        let mut contents = Contents { folder: Some(folder), progress, ..Contents::default() };
        for (_, path) in files {
            let bytes = path.metadata()?.len();
            contents.disk_bytes += bytes;
            contents.parts.push_back(Part::File { path, bytes });
        }
        Ok(Some(Self(Mutex::new(contents))))
    }

    /// Keeps or drops the frames of the next `count` lines.
    pub fn append(&self, frames: &[u8], count: u64) {
        let mut contents = self.lock();
        let first_line = contents.progress.read;
        if let Err(error) = contents.write(first_line, frames) {
            contents.open = None;
            contents.problem = Some(error);
            if !contents.keep_in_memory(frames) {
                contents.dropped += count;
            }
        }
        contents.progress.read += count;
        contents.save();
    }

    /// Like [`append`](Self::append), for input that can wait. Returns false, and changes nothing, if there is no room. It uses the
    /// memory only if nothing else is left to send, because the disk may then never have room.
    pub fn try_append(&self, frames: &[u8], count: u64) -> bool {
        let mut contents = self.lock();
        let Progress { read, sent } = contents.progress;
        if contents.write(read, frames).is_err() {
            contents.open = None;
            if sent < read || !contents.keep_in_memory(frames) {
                return false;
            }
        }
        contents.progress.read += count;
        contents.save();
        true
    }

    /// Whether some lines would be lost if the command ended now.
    pub fn has_lines_in_memory(&self) -> bool {
        self.lock().memory_bytes > 0
    }

    /// Counts the next lines as dropped, because the disk was too slow for them.
    pub fn skip(&self, count: u64) {
        if count > 0 {
            let mut contents = self.lock();
            contents.problem = Some(io::Error::other("its disk is too slow"));
            contents.dropped += count;
            contents.progress.read += count;
            contents.save();
        }
    }

    /// Reads the oldest lines, as long as they `fit`, but at least one. Returns `None` if nothing is left. The batch is
    /// empty if the read found only damage, or lines that are already sent.
    pub fn peek(&self, mut fits: impl FnMut(&Line) -> bool) -> io::Result<Option<Batch>> {
        let contents = self.lock();
        let Progress { read, sent } = contents.progress;
        let offset = contents.offset;
        let mut batch = Batch { sent, offset, ..Batch::default() };
        let Some(part) =
            contents.parts.front().filter(|it| offset < it.bytes() || contents.is_first_complete())
        else {
            return Ok((read > sent).then(|| Batch { missing: read - sent, sent: read, ..batch }));
        };
        let end = part.bytes().min(offset + WINDOW_BYTES);
        let has_more = end < part.bytes();
        let mut window = match part {
            Part::Memory { frames } => {
                let window = Bytes::copy_from_slice(&frames[offset as usize..end as usize]);
                drop(contents);
                window
            }
            Part::File { path, .. } => {
                let path = path.clone();
                drop(contents);
                read_window(&path, offset, end - offset)?
            }
        };
        while let Some(line) = Line::decode(&mut window, has_more) {
            if line.number >= batch.sent {
                if (!fits(&line) || line.number > batch.sent) && !batch.lines.is_empty() {
                    return Ok(Some(batch));
                }
                batch.missing += line.number - batch.sent;
                batch.sent = line.number + 1;
                batch.lines.push(line);
            }
            batch.offset = end - window.len() as u64;
        }
        batch.offset = end - window.len() as u64;
        Ok(Some(batch))
    }

    /// Removes the batch of the last `peek`.
    pub fn remove(&self, batch: &Batch) {
        let mut contents = self.lock();
        contents.progress.sent = batch.sent;
        contents.offset = batch.offset;
        contents.save();
        if !contents.is_first_complete() {
            return;
        }
        let Some(part) = contents.parts.pop_front_if(|it| it.bytes() == batch.offset) else { return };
        contents.offset = 0;
        match part {
            Part::Memory { .. } => contents.memory_bytes -= batch.offset,
            Part::File { path, bytes } => {
                contents.disk_bytes -= bytes;
                drop(contents);
                if let Err(error) = fs::remove_file(path) {
                    self.lock().problem = Some(error);
                }
            }
        }
    }

    /// Makes the changes since the last call durable. The other threads go on meanwhile.
    pub fn sync(&self) {
        let mut contents = self.lock();
        let changes = contents.folder.as_ref().map(|it| it.path.clone()).zip(contents.unsynced.take());
        drop(contents);
        if let Some(Err(error)) = changes.map(|(folder, files)| folder::sync(&folder, &files)) {
            self.lock().problem = Some(error);
        }
    }

    /// Removes the folder if all lines are sent, and otherwise makes it durable. After a failure, the folder stays locked for
    /// another attempt.
    pub fn close(&self) -> io::Result<()> {
        let mut contents = self.lock();
        let Progress { read, sent } = contents.progress;
        let is_sent = sent >= read && contents.disk_bytes + contents.memory_bytes == contents.offset;
        for part in mem::take(&mut contents.parts) {
            if let Part::Memory { frames } = part {
                contents.write_or_drop(frames.into());
            }
        }
        contents.save();
        match contents.folder.as_ref().filter(|it| it.exists()) {
            Some(folder) if is_sent => folder.remove()?,
            // A running sync may not have finished, so this takes all files.
            Some(Folder { path, .. }) => {
                folder::sync(path, &Vec::from_iter(folder::files(path)?.values().cloned()))?
            }
            None => {}
        }
        contents.folder = None;
        Ok(())
    }

    /// Updates how much of the limit the other folders use.
    pub fn measure_others(&self) {
        let contents = self.lock();
        let spool = contents.spool.clone();
        let own = contents.folder.as_ref().map(|it| it.path.clone());
        drop(contents);
        let bytes = folder::bytes(&spool, own.as_deref());
        self.lock().others_bytes = bytes;
    }

    /// Whether half of the space is used, or the disk has refused lines.
    pub fn is_short_of_space(&self) -> bool {
        let contents = self.lock();
        contents.memory_bytes > 0 || contents.disk_bytes + contents.others_bytes > contents.bytes_max / 2
    }

    /// The number of lines for which there was no space.
    pub fn dropped(&self) -> u64 {
        self.lock().dropped
    }

    /// The last failure to write since the previous call.
    pub fn take_problem(&self) -> Option<io::Error> {
        self.lock().problem.take()
    }

    fn lock(&self) -> MutexGuard<'_, Contents> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Contents {
    /// Whether the first part can be removed once it is sent.
    fn is_first_complete(&self) -> bool {
        self.open.is_none() || self.parts.len() > 1
    }

    /// Writes all frames or none.
    fn write(&mut self, first_line: u64, frames: &[u8]) -> io::Result<()> {
        let added = frames.len() as u64;
        if self.others_bytes + self.disk_bytes + added > self.bytes_max {
            return Err(io::Error::other("it has reached --spool-size"));
        }
        if let (Some(file), Some(Part::File { path, bytes })) = (&mut self.open, self.parts.back_mut())
            && *bytes < FILE_BYTES_MAX.min(self.bytes_max / 16)
            && folder::is_at(file, path)
        {
            file.write_all(frames).inspect_err(|_| drop(file.set_len(*bytes)))?;
            *bytes += added;
        } else {
            let folder =
                self.folder.take().filter(Folder::exists).map_or_else(|| Folder::create(&self.spool), Ok)?;
            let path = self.folder.insert(folder).file(first_line);
            let mut file = File::create_new(&path)?;
            file.write_all(frames).inspect_err(|_| drop(fs::remove_file(&path)))?;
            self.parts.push_back(Part::File { path, bytes: added });
            self.open = Some(file);
        }
        self.disk_bytes += added;
        let unsynced = self.unsynced.get_or_insert_default();
        if let Some(Part::File { path, .. }) = self.parts.back()
            && unsynced.last() != Some(path)
        {
            unsynced.push(path.clone());
        }
        Ok(())
    }

    /// Gives a part from memory its own file, if the disk has recovered.
    fn write_or_drop(&mut self, frames: Bytes) {
        let mut rest = frames.clone();
        let sent = self.progress.sent;
        let mut unsent = iter::from_fn(|| Line::decode(&mut rest, false)).filter(|it| it.number >= sent);
        self.open = None;
        if let Some(first) = unsent.next()
            && self.write(first.number, &frames).is_err()
        {
            self.dropped += 1 + unsent.count() as u64;
        }
    }

    /// This keeps the lines flowing while the disk fails and the brokers work.
    fn keep_in_memory(&mut self, added: &[u8]) -> bool {
        if self.memory_bytes + added.len() as u64 > MEMORY_BYTES_MAX {
            return false;
        }
        self.memory_bytes += added.len() as u64;
        match self.parts.back_mut() {
            Some(Part::Memory { frames }) if frames.len() + added.len() <= MEMORY_PART_BYTES => {
                frames.extend_from_slice(added)
            }
            _ => self.parts.push_back(Part::Memory { frames: added.to_vec() }),
        }
        true
    }

    fn save(&mut self) {
        self.unsynced.get_or_insert_default();
        if let Some(Err(error)) = self.folder.as_mut().map(|it| it.save(self.progress)) {
            self.problem = Some(error);
        }
    }
}

impl Part {
    fn bytes(&self) -> u64 {
        match self {
            Self::File { bytes, .. } => *bytes,
            Self::Memory { frames } => frames.len() as u64,
        }
    }
}

/// Missing bytes become zeros, which count as damage. Other errors may be temporary, so they must not drop lines.
fn read_window(path: &Path, offset: u64, length: u64) -> io::Result<Bytes> {
    let mut bytes = Vec::with_capacity(length as usize);
    let read = File::open(path).and_then(|mut file| {
        file.seek(SeekFrom::Start(offset))?;
        file.take(length).read_to_end(&mut bytes)
    });
    match read {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(io::Error::other(format!("{}: {error}", path.display())))
        }
        _ => {
            bytes.resize(length as usize, 0);
            Ok(bytes.into())
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*, sample::Index, test_runner::RngSeed};

    use super::*;

    /// A directory that is removed afterwards.
    struct TestSpool(PathBuf);

    impl TestSpool {
        fn new(name: &str) -> Self {
            Self(std::env::temp_dir().join(format!("ottla-backlog-{name}-{}", std::process::id())))
        }

        /// Adopts a copy of the newest folder: a child process of another test can inherit the lock of the original.
        fn restart(&self) -> Backlog {
            let (_, from) = folder::folders(&self.0).unwrap().pop_last().unwrap();
            let to = self.0.join("copy");
            fs::create_dir(&to).unwrap();
            for file in fs::read_dir(&from).unwrap().flatten() {
                fs::copy(file.path(), to.join(file.file_name())).unwrap();
            }
            Backlog::adopt(to).unwrap().unwrap()
        }
    }

    impl Drop for TestSpool {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.0);
        }
    }

    fn frame(number: u64, bytes: usize) -> Vec<u8> {
        let mut frame = Vec::new();
        Line { number, read_at_ms: 7, text: vec![b'x'; bytes].into() }.encode(&mut frame);
        frame
    }

    fn append(backlog: &Backlog, numbers: std::ops::Range<u64>, bytes: usize) {
        numbers.for_each(|number| backlog.append(&frame(number, bytes), 1));
    }

    /// The numbers of the lines. A gap appears as its negative size.
    fn drain(backlog: &Backlog) -> Vec<i64> {
        let mut all = Vec::new();
        while let Some(batch) = backlog.peek(|_| true).unwrap() {
            all.extend((batch.missing > 0).then_some(-(batch.missing as i64)));
            all.extend(batch.lines.iter().map(|it| it.number as i64));
            backlog.remove(&batch);
        }
        all
    }

    #[test]
    fn version_1_stays_readable() {
        let spool = TestSpool::new("format");
        fs::create_dir(&spool.0).unwrap();
        fs::write(spool.0.join("progress"), b"\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0\x01\x37\x1f\xcd\x98").unwrap();
        fs::write(
            spool.0.join("lines-00000000000000000003"),
            b"\xffOSP\x46\x87\x8d\x67\0\0\0\x03\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\x07tea",
        )
        .unwrap();
        let backlog = Backlog::adopt(spool.0.clone()).unwrap().unwrap();
        let line = backlog.peek(|_| true).unwrap().unwrap().lines.remove(0);
        assert_eq!((line.read_at_ms, &line.text[..]), (7, &b"tea"[..]));
        assert_eq!(drain(&backlog), [-2, 3, -5]);
    }

    #[test]
    fn a_flipped_bit_costs_one_line_and_a_cut_costs_the_rest() {
        for (at, is_cut) in (0..90).flat_map(|at| [(at, false), (at, true)]) {
            let spool = TestSpool::new("damage");
            let backlog = Backlog::create(&spool.0, 1 << 20).unwrap();
            append(&backlog, 0..3, 2);
            let path = backlog.lock().folder.as_ref().unwrap().file(0);
            let mut bytes = fs::read(&path).unwrap();
            let mut expected = vec![0, 1, 2];
            if is_cut {
                bytes.truncate(at);
                expected.splice(at / 30.., [at as i64 / 30 - 3]);
            } else {
                bytes[at] ^= 1;
                expected[at / 30] = -1;
            }
            fs::remove_file(&path).and_then(|()| fs::write(&path, bytes)).unwrap();
            assert_eq!(drain(&spool.restart()), expected, "{at}, {is_cut}");
            assert_eq!(drain(&backlog), expected, "{at}, {is_cut}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        /// The long lines put frames across the end of a window.
        #[test]
        fn random_damage_costs_only_the_damaged_lines(
            sizes in vec(prop_oneof![9 => 0..40usize, 1 => LINE_BYTES_MAX - 90..=LINE_BYTES_MAX], 1..12),
            edits in vec((any::<Index>(), 0..40usize, 0..40usize, noise()), 0..5),
        ) {
            let frames = Vec::from_iter((0..).zip(sizes).map(|(number, bytes)| frame(number, bytes)));
            let mut damaged = frames.clone();
            for (line, start, removed, inserted) in edits {
                let frame = line.get_mut(&mut damaged);
                frame.splice(start.min(frame.len())..(start + removed).min(frame.len()), inserted);
            }
            let file = damaged.concat();
            let is_intact = |number: &i64| memchr::memmem::find(&file, &frames[*number as usize]).is_some();
            let intact = Vec::from_iter((0..frames.len() as i64).filter(is_intact));

            let spool = TestSpool::new("random");
            Backlog::create(&spool.0, 1 << 30).unwrap().append(&file, frames.len() as u64);
            let (gaps, lines): (Vec<_>, Vec<_>) = drain(&spool.restart()).into_iter().partition(|it| *it < 0);
            prop_assert_eq!(-gaps.iter().sum::<i64>(), (frames.len() - intact.len()) as i64);
            prop_assert_eq!(lines, intact);
        }
    }

    /// Random bytes, zeros, or the header of a line that does not follow.
    fn noise() -> impl Strategy<Value = Vec<u8>> {
        prop_oneof![
            vec(any::<u8>(), 0..40),
            (0..2 * LINE_BYTES_MAX).prop_map(|bytes| vec![0; bytes]),
            (0..2 * LINE_BYTES_MAX as u32).prop_map(|bytes| [
                &b"\xffOSP1234"[..],
                &bytes.to_be_bytes(),
                &[0; 16]
            ]
            .concat()),
        ]
    }

    #[test]
    fn a_disk_that_has_recovered_gets_the_lines_from_memory_and_the_progress() {
        let spool = TestSpool::new("recovered");
        let backlog = Backlog::create(&spool.0, 0).unwrap();
        append(&backlog, 0..3, 1);
        backlog.remove(&backlog.peek(|_| false).unwrap().unwrap());
        backlog.lock().bytes_max = 1 << 20;
        append(&backlog, 3..4, 1);
        backlog.skip(5);
        backlog.close().unwrap();
        assert_eq!((drain(&spool.restart()), backlog.dropped()), (vec![1, 2, 3, -5], 5));
    }

    #[test]
    fn a_restart_repeats_lines_only_if_the_progress_is_lost() {
        for (is_lost, expected) in [(false, &[3, 4][..]), (true, &[2, 3, 4])] {
            let spool = TestSpool::new("restart");
            let backlog = Backlog::create(&spool.0, 16 << 20).unwrap();
            append(&backlog, 0..3, 600_000);
            assert_eq!(drain(&backlog), [0, 1, 2]);
            append(&backlog, 3..5, LINE_BYTES_MAX);
            if is_lost {
                fs::write(spool.0.join("v1-0000000001/progress"), [1; 20]).unwrap();
            }
            assert_eq!(drain(&spool.restart()), expected);
        }
    }

    #[test]
    fn all_folders_share_the_limit_and_dropped_lines_are_counted() {
        let spool = TestSpool::new("limit");
        append(&Backlog::create(&spool.0, 2 << 20).unwrap(), 0..1, 900_000);
        let backlog = Backlog::create(&spool.0, 2 << 20).unwrap();
        append(&backlog, 0..7, 900_000);
        assert_eq!((folder::bytes(&spool.0, None), backlog.dropped()), (2 * 900_028, 4));
        assert_eq!(drain(&backlog), [0, 1, 2, -4]);
        append(&backlog, 7..12, 900_000);
        assert_eq!(drain(&spool.restart()), [7, -4]);
    }

    #[test]
    fn a_sync_covers_each_changed_file_and_an_idle_spool_needs_none() {
        let spool = TestSpool::new("sync");
        let backlog = Backlog::create(&spool.0, 16 << 20).unwrap();
        let files = |numbers: &[u64]| {
            Some(Vec::from_iter(numbers.iter().map(|it| backlog.lock().folder.as_ref().unwrap().file(*it))))
        };
        let check = |expected| {
            assert_eq!(backlog.lock().unsynced, expected);
            backlog.sync();
            assert!(backlog.take_problem().is_none());
        };
        append(&backlog, 0..3, 600_000);
        check(files(&[0, 2]));
        check(None);
        append(&backlog, 3..5, 600_000);
        backlog.remove(&backlog.peek(|_| true).unwrap().unwrap());
        check(files(&[2, 4]));
        drain(&backlog);
        check(files(&[]));
    }

    #[test]
    fn a_removed_spool_is_created_again() {
        let spool = TestSpool::new("removed");
        let backlog = Backlog::create(&spool.0, 1 << 20).unwrap();
        append(&backlog, 0..2, 1);
        fs::remove_dir_all(&spool.0).unwrap();
        append(&backlog, 2..3, 1);
        assert_eq!(drain(&spool.restart()), [-2, 2]);
        assert_eq!(drain(&backlog), [-2, 2]);
    }
}
