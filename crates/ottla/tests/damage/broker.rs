//! Starts a storage with small files, and a broker over it, in the test's process.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use ottla_records::TimestampMs;
use ottla_server::{Builder, Server};
use ottla_storage::{Access, Disk, DiskFile, FileKind, SyncError, SystemClock, SystemRandom};
use ottla_storage_local::{Environment, LocalStorage, LocalStorageError, Options, RealDisk, Sorting};

/// A batch of this size bypasses the WAL.
pub const BYPASS_BYTES: usize = 2000;

/// With these options, small batches stay in the WAL until compaction asks for a checkpoint.
pub fn options() -> Options {
    Options {
        arena_bytes: 8 << 20,
        cleaner_bytes: 1 << 20,
        wal_file_bytes: 64 << 10,
        wal_max: Some(64 << 20),
        bypass_bytes: Some(BYPASS_BYTES),
        checkpoint_interval: Duration::from_secs(3600),
        readers: 1,
        writers: 1,
        ..Options::default()
    }
}

/// With these options, a checkpoint seals files, and nothing sorts them.
pub fn postponing(options: Options) -> Options {
    Options { sorting: Sorting::WhenNeeded, wal_max: None, ..options }
}

pub fn open(dir: &Path, options: &Options) -> Result<LocalStorage, LocalStorageError> {
    let environment = Environment {
        disk: Arc::new(SmallDisk(RealDisk::new(false))),
        clock: Arc::new(SystemClock::new()),
        random: Arc::new(SystemRandom::open().unwrap()),
        // `Storage::close` returns the fault.
        faults: Arc::new(|_| {}),
    };
    LocalStorage::open(environment, dir, options)
}

/// This broker allows whatever no ACL names, so even the loss of an Allow could open it.
pub fn server(storage: LocalStorage) -> Builder {
    Server::builder()
        .storage(Box::new(storage))
        .mqtt("127.0.0.1:0")
        .set("num.network.threads", 1)
        .set("authorizer.class.name", "kafka.security.authorizer.AclAuthorizer")
        .set("allow.everyone.if.no.acl.found", true)
        .set("super.users", "User:ANONYMOUS")
}

/// Reports a small size. Each start allocates a reserve in proportion to it, which would take most of a case's time.
#[derive(Debug)]
struct SmallDisk(RealDisk);

macro_rules! forward {
    ($($name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {
        $(fn $name(&self, $($argument: $type),*) -> $result { self.0.$name($($argument),*) })*
    };
}

impl Disk for SmallDisk {
    fn space(&self, _: &Path) -> io::Result<(u64, u64)> {
        Ok((200 << 20, 256 << 20))
    }

    forward! {
        open(path: &Path, access: Access, kind: FileKind) -> io::Result<Arc<dyn DiskFile>>;
        writes_direct() -> bool;
        create_dir(path: &Path) -> io::Result<()>;
        rename(from: &Path, to: &Path) -> io::Result<()>;
        remove_file(path: &Path) -> io::Result<()>;
        remove_dir(path: &Path) -> io::Result<()>;
        list(path: &Path) -> io::Result<Vec<PathBuf>>;
        file_len(path: &Path) -> io::Result<u64>;
        modified(path: &Path) -> io::Result<TimestampMs>;
        sync_dir(path: &Path) -> Result<(), SyncError>;
        sync_fs(path: &Path) -> Result<bool, SyncError>;
    }
}
