//! Shows on standard error how far a command on a data directory has come.

use std::{
    fs,
    io::{self, IsTerminal, Write},
    path::Path,
    sync::mpsc::{self, Receiver, RecvTimeoutError},
    thread,
    time::Duration,
};

use ottla_storage_tools::SEGMENT_BYTES_DONE;

/// The time between two lines, on a terminal and in a log. A command that ends earlier prints none.
const TERMINAL_INTERVAL: Duration = Duration::from_secs(2);
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// Segments lie this many directories below a data directory, at most.
const DEPTH_MAX: usize = 2;

/// Runs `work`, which reads the records in these directories, and prints lines such as `copying: 512 of 2048 MiB (25 %)`.
pub fn show<T>(activity: &str, sources: &[impl AsRef<Path> + Sync], work: impl FnOnce() -> T) -> T {
    let interval = if io::stderr().is_terminal() { TERMINAL_INTERVAL } else { LOG_INTERVAL };
    let (running, ended) = mpsc::channel();
    let before = SEGMENT_BYTES_DONE.get();
    thread::scope(|scope| {
        // Without its thread, the command only shows no progress.
        let _ = thread::Builder::new().spawn_scoped(scope, move || {
            let done = || SEGMENT_BYTES_DONE.get() - before;
            report(activity, sources, &done, interval, &ended, &mut io::stderr());
        });
        let _running = running;
        work()
    })
}

fn report(
    activity: &str,
    sources: &[impl AsRef<Path>],
    done: &dyn Fn() -> u64,
    interval: Duration,
    ended: &Receiver<()>,
    out: &mut dyn Write,
) {
    let mut total = None;
    while ended.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
        let total = *total
            .get_or_insert_with(|| sources.iter().map(|dir| record_bytes(dir.as_ref(), DEPTH_MAX)).sum());
        // A running broker adds records meanwhile.
        let (done, total) = (done(), done().max(total));
        let percent = done.saturating_mul(100) / total.max(1);
        let _ = writeln!(out, "{activity}: {} of {} MiB ({percent} %)", done >> 20, total >> 20);
    }
}

/// The length of all segments and WAL files in a directory. The latter can hold most records.
fn record_bytes(dir: &Path, depth: usize) -> u64 {
    let len = |path: &Path| match fs::metadata(path) {
        Ok(found) if found.is_dir() && depth > 0 => record_bytes(path, depth - 1),
        Ok(found) if path.extension().is_some_and(|it| it == "log" || it == "wal") => found.len(),
        _ => 0,
    };
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| len(&entry.path())).sum()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn a_line_compares_the_work_with_the_files_of_records() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("logs/1")).unwrap();
        fs::create_dir(dir.path().join("wal")).unwrap();
        for name in ["logs/1/0.log", "logs/1/0.index", "wal/1.wal"] {
            fs::File::create(dir.path().join(name)).unwrap().set_len(4 << 20).unwrap();
        }
        let ((running, ended), mut out) = (mpsc::channel(), Vec::new());
        let running = Cell::new(Some(running));
        let done = || {
            running.take();
            2 << 20
        };
        report("copying", &[dir.path()], &done, Duration::ZERO, &ended, &mut out);
        assert_eq!(String::from_utf8(out).unwrap(), "copying: 2 of 8 MiB (25 %)\n");
    }
}
