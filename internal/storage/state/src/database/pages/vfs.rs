//! A VFS for SQLite that passes the reads and writes of a database and its journal to a [`Guard`].
//!
//! The default VFS opens each file. The file then gets a copy of its table of methods, in which a few are replaced.

use std::{
    cell::Cell,
    ffi::{CStr, OsStr, c_int, c_void},
    fs::File,
    os::unix::ffi::OsStrExt,
    ptr,
    rc::Rc,
    slice,
    sync::OnceLock,
};

use rusqlite::{
    Connection,
    ffi::{self, SQLITE_IOERR, SQLITE_OK, sqlite3_file, sqlite3_io_methods, sqlite3_vfs},
};

use super::{guard::Guard, trailer::TRAILER};

/// The file control that asks for a connection's guard. SQLite keeps those up to 100 for itself.
const GET_GUARD: c_int = 0x4f74;

/// The error is a result code of SQLite.
pub(super) type IoResult<T> = Result<T, c_int>;

type Open = unsafe extern "C" fn(
    *mut sqlite3_vfs,
    ffi::sqlite3_filename,
    *mut sqlite3_file,
    c_int,
    *mut c_int,
) -> c_int;

static DEFAULT_OPEN: OnceLock<Option<Open>> = OnceLock::new();

/// The name of the VFS. The first call registers it. If that fails, SQLite refuses the name.
pub(crate) fn name() -> &'static CStr {
    const NAME: &CStr = c"ottla";
    // SAFETY: the default VFS and its copy live as long as the process.
    DEFAULT_OPEN.get_or_init(|| unsafe {
        let default = *ffi::sqlite3_vfs_find(ptr::null()).as_ref()?;
        let vfs = sqlite3_vfs { zName: NAME.as_ptr(), xOpen: Some(open), ..default };
        ffi::sqlite3_vfs_register(Box::into_raw(Box::new(vfs)), 0);
        default.xOpen
    });
    NAME
}

/// The guard of a connection. `None` if its pages have no trailers.
pub(crate) fn guard(db: &Connection) -> Option<&Guard> {
    let mut guard: *const Guard = ptr::null();
    // SAFETY: only `control` answers this. The guard lives as long as the connection.
    let guard = unsafe {
        ffi::sqlite3_file_control(db.handle(), ptr::null(), GET_GUARD, (&raw mut guard).cast());
        guard.as_ref()
    };
    guard.filter(|guard| guard.has_trailers())
}

/// Leaves space for trailers in the pages of an empty database, or of the next copy that `VACUUM INTO` makes.
pub(crate) fn reserve_trailers(db: &Connection) {
    let control = ffi::SQLITE_FCNTL_RESERVE_BYTES;
    let mut bytes = TRAILER as c_int;
    // SAFETY: this file control takes a pointer to an integer. It cannot fail.
    unsafe { ffi::sqlite3_file_control(db.handle(), ptr::null(), control, (&raw mut bytes).cast()) };
}

/// An open file with the methods of the default VFS. SQLite closes a journal before its database, so a guard does not
/// outlive its file.
pub(super) struct PlainFile {
    file: *mut sqlite3_file,
    methods: &'static sqlite3_io_methods,
}

impl PlainFile {
    pub(super) fn read(&self, buf: &mut [u8], at: u64) -> IoResult<()> {
        let read = self.methods.xRead.ok_or(SQLITE_IOERR)?;
        // SAFETY: the file is open, and the buffer has this length.
        result(unsafe { read(self.file, buf.as_mut_ptr().cast(), buf.len() as c_int, at.cast_signed()) })
    }

    pub(super) fn write(&self, bytes: &[u8], at: u64) -> IoResult<()> {
        let write = self.methods.xWrite.ok_or(SQLITE_IOERR)?;
        // SAFETY: the file is open, and the buffer has this length.
        result(unsafe { write(self.file, bytes.as_ptr().cast(), bytes.len() as c_int, at.cast_signed()) })
    }

    pub(super) fn len(&self) -> IoResult<u64> {
        let size = self.methods.xFileSize.ok_or(SQLITE_IOERR)?;
        let mut len = 0;
        // SAFETY: the file is open.
        result(unsafe { size(self.file, &raw mut len) }).map(|()| len.cast_unsigned())
    }
}

/// The `pMethods` of a guarded file points to this.
#[repr(C)]
struct GuardedFile {
    methods: sqlite3_io_methods,
    plain: PlainFile,
    is_journal: bool,
    /// A database shares it with its journal. Only one thread at a time uses a connection.
    guard: Rc<Guard>,
    /// A second descriptor of a journal, for [`sync`]. SQLite locks only its other files, so closing this releases no lock.
    journal: Option<File>,
    was_synced: Cell<bool>,
}

/// # Safety
/// [`open`] must have replaced the file's methods, and the file must be open.
unsafe fn guarded<'a>(file: *mut sqlite3_file) -> &'a GuardedFile {
    // SAFETY: the methods are the first field of a `GuardedFile`, which only `close` frees.
    unsafe { &*(*file).pMethods.cast() }
}

unsafe extern "C" fn open(
    vfs: *mut sqlite3_vfs,
    name: ffi::sqlite3_filename,
    file: *mut sqlite3_file,
    flags: c_int,
    used_flags: *mut c_int,
) -> c_int {
    let Some(Some(open)) = DEFAULT_OPEN.get() else { return ffi::SQLITE_CANTOPEN };
    let is_journal = flags & ffi::SQLITE_OPEN_WAL != 0;
    // SAFETY: `vfs` is a copy of the default VFS, whose tables of methods are static. SQLite opens a journal through the VFS
    // of its open database.
    unsafe {
        let code = open(vfs, name, file, flags, used_flags);
        if code != SQLITE_OK || !(is_journal || flags & ffi::SQLITE_OPEN_MAIN_DB != 0) {
            return code;
        }
        let plain = PlainFile { file, methods: &*(*file).pMethods };
        let guard = if is_journal {
            guarded(ffi::sqlite3_database_file_object(name)).guard.clone()
        } else {
            Rc::new(Guard::new(PlainFile { ..plain }))
        };
        let methods = sqlite3_io_methods {
            // With version 3, SQLite could map pages into memory instead of reading them.
            iVersion: plain.methods.iVersion.min(2),
            xClose: Some(close),
            xRead: Some(read),
            xWrite: Some(write),
            xSync: Some(sync),
            xFileSize: if is_journal { Some(journal_len) } else { plain.methods.xFileSize },
            xFileControl: Some(control),
            xDeviceCharacteristics: Some(characteristics),
            xShmLock: Some(lock_index),
            ..*plain.methods
        };
        let reopen = || File::open(OsStr::from_bytes(CStr::from_ptr(name).to_bytes())).ok();
        let journal = is_journal.then(reopen).flatten();
        let guarded =
            GuardedFile { methods, plain, is_journal, guard, journal, was_synced: Cell::new(false) };
        (*file).pMethods = Box::into_raw(Box::new(guarded)).cast();
    }
    SQLITE_OK
}

unsafe extern "C" fn close(file: *mut sqlite3_file) -> c_int {
    // SAFETY: `open` has made the box, and SQLite closes a file once.
    unsafe {
        let methods = Box::from_raw((*file).pMethods.cast::<GuardedFile>().cast_mut()).plain.methods;
        (*file).pMethods = methods;
        methods.xClose.map_or(SQLITE_OK, |close| close(file))
    }
}

unsafe extern "C" fn read(file: *mut sqlite3_file, buf: *mut c_void, len: c_int, at: i64) -> c_int {
    let buf = buf.cast::<u8>();
    let len = len as usize;
    let at = at.cast_unsigned();
    // SAFETY: SQLite passes an open file, and a buffer of this length that may be uninitialised.
    let (GuardedFile { plain, is_journal, guard, .. }, buf) = unsafe {
        buf.write_bytes(0, len);
        (guarded(file), slice::from_raw_parts_mut(buf, len))
    };
    code(if *is_journal { guard.read_journal(plain, buf, at) } else { guard.read_database(buf, at) })
}

unsafe extern "C" fn write(file: *mut sqlite3_file, bytes: *const c_void, len: c_int, at: i64) -> c_int {
    // SAFETY: SQLite passes an open file, and a buffer of this length.
    let (file, bytes) = unsafe { (guarded(file), slice::from_raw_parts(bytes.cast(), len as usize)) };
    let GuardedFile { plain, is_journal, guard, .. } = file;
    let at = at.cast_unsigned();
    code(if *is_journal { guard.write_journal(plain, bytes, at) } else { guard.write_database(bytes, at) })
}

/// Syncs a journal with `fdatasync`. The bundled SQLite calls `fsync`, which also stores the time of the last change, and so doubles
/// the bytes of a small commit. SQLite makes the first sync itself, because that one includes the directory.
unsafe extern "C" fn sync(file: *mut sqlite3_file, flags: c_int) -> c_int {
    // SAFETY: SQLite passes an open file.
    unsafe {
        let GuardedFile { plain, journal, was_synced, .. } = guarded(file);
        if let Some(journal) = journal.as_ref().filter(|_| was_synced.get()) {
            return code(journal.sync_data().or(Err(ffi::SQLITE_IOERR_FSYNC)));
        }
        let code = plain.methods.xSync.map_or(SQLITE_IOERR, |sync| sync(file, flags));
        was_synced.set(code == SQLITE_OK);
        code
    }
}

unsafe extern "C" fn journal_len(file: *mut sqlite3_file, out: *mut i64) -> c_int {
    // SAFETY: SQLite passes an open file, and a place for the length.
    unsafe { code(Guard::journal_len(&guarded(file).plain).map(|len| out.write(len.cast_signed()))) }
}

unsafe extern "C" fn control(file: *mut sqlite3_file, operation: c_int, argument: *mut c_void) -> c_int {
    // SAFETY: SQLite passes an open file, and the argument that belongs to the operation.
    unsafe {
        let GuardedFile { plain, guard, .. } = guarded(file);
        match operation {
            GET_GUARD => argument.cast::<*const Guard>().write(Rc::as_ptr(guard)),
            ffi::SQLITE_FCNTL_CKPT_START => guard.set_in_checkpoint(true),
            ffi::SQLITE_FCNTL_CKPT_DONE => guard.set_in_checkpoint(false),
            _ => {}
        }
        plain.methods.xFileControl.map_or(ffi::SQLITE_NOTFOUND, |control| control(file, operation, argument))
    }
}

/// Makes SQLite read only whole pages.
unsafe extern "C" fn characteristics(file: *mut sqlite3_file) -> c_int {
    // SAFETY: SQLite passes an open file.
    let plain = unsafe { guarded(file).plain.methods.xDeviceCharacteristics.map_or(0, |get| get(file)) };
    plain & !ffi::SQLITE_IOCAP_SUBPAGE_READ
}

unsafe extern "C" fn lock_index(file: *mut sqlite3_file, first: c_int, count: c_int, flags: c_int) -> c_int {
    // SAFETY: SQLite passes an open file.
    unsafe {
        let GuardedFile { plain, guard, .. } = guarded(file);
        // SQLite takes this lock for a snapshot, and then confirms that the snapshot is still the newest.
        if flags == ffi::SQLITE_SHM_LOCK | ffi::SQLITE_SHM_SHARED {
            guard.begin_snapshot();
        }
        plain.methods.xShmLock.map_or(SQLITE_IOERR, |lock| lock(file, first, count, flags))
    }
}

fn result(code: c_int) -> IoResult<()> {
    if code == SQLITE_OK { Ok(()) } else { Err(code) }
}

fn code(result: IoResult<()>) -> c_int {
    result.err().unwrap_or(SQLITE_OK)
}
