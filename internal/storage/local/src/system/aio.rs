//! Linux's asynchronous I/O: one call starts many writes or syncs, and the disk works on all of them at once.
//!
//! Containers allow it by default, whereas many block io_uring. It can sync files since Linux 4.18.

use std::{
    io,
    os::fd::{AsRawFd, BorrowedFd},
    ptr,
    sync::Once,
};

use parking_lot::Mutex;

use super::FileRequest;

/// The most requests that run at a time.
const REQUESTS_MAX: usize = 256;
const COMMAND_WRITE: u16 = 1;
const COMMAND_SYNC_DATA: u16 = 3;

/// The contexts that no thread uses now. They last as long as the process, because closing one takes tens of milliseconds.
static IDLE: Mutex<Vec<Context>> = Mutex::new(Vec::new());

/// The kernel's handle of a queue of requests.
#[derive(Clone, Copy)]
struct Context(libc::c_ulong);

/// The kernel's `struct iocb`.
#[derive(Default)]
#[repr(C)]
struct ControlBlock {
    number: u64,
    key_and_write_flags: u64,
    command: u16,
    priority: i16,
    descriptor: u32,
    address: u64,
    len: u64,
    position: u64,
    reserved: u64,
    flags: u32,
    event_descriptor: u32,
}

/// The kernel's `struct io_event`.
#[derive(Clone, Copy, Default)]
#[repr(C)]
struct Event {
    number: u64,
    control_block: u64,
    /// A number of bytes, or a negated error code.
    result: i64,
    second_result: i64,
}

/// Does what [`System::run_together`](super::System::run_together) describes.
pub(super) fn run_together(requests: &[FileRequest<'_>]) -> Vec<io::Result<usize>> {
    let mut results = Vec::with_capacity(requests.len());
    let idle = IDLE.lock().pop();
    let Some(context) = idle.or_else(Context::new) else { return results };
    while results.len() < requests.len() {
        let rest = &requests[results.len()..];
        match context.run(&rest[..rest.len().min(REQUESTS_MAX)]) {
            Ok(done) if done.is_empty() => break,
            Ok(done) => results.extend(done),
            Err(error) => {
                // The kernel may have reported a failed sync to these requests, and would not report it again.
                results.resize_with(requests.len(), || Err(io::Error::new(error.kind(), error.to_string())));
                return results;
            }
        }
    }
    IDLE.lock().push(context);
    results
}

impl Context {
    /// `None` if the kernel or a sandbox refuses, or if `fs.aio-max-nr` is used up.
    fn new() -> Option<Self> {
        let mut handle: libc::c_ulong = 0;
        // SAFETY: the kernel writes one `c_ulong` to the pointer.
        if unsafe { libc::syscall(libc::SYS_io_setup, REQUESTS_MAX, &raw mut handle) } == 0 {
            return Some(Self(handle));
        }
        let error = io::Error::last_os_error();
        static TOLD: Once = Once::new();
        TOLD.call_once(|| {
            tracing::info!(
                "the system refuses asynchronous I/O, so busy partitions are written one after the other: {error}. \
                 Check fs.aio-max-nr, and whether a sandbox allows io_setup"
            );
        });
        None
    }

    /// Starts the requests up to the first one that the kernel refuses, and waits for their results. An error closes the context.
    fn run(self, requests: &[FileRequest<'_>]) -> io::Result<Vec<io::Result<usize>>> {
        let mut blocks =
            Vec::from_iter(requests.iter().zip(0..).map(|(it, number)| ControlBlock::new(it, number)));
        let pointers = Vec::from_iter(blocks.iter_mut().map(ptr::from_mut));
        // SAFETY: the pointers lead to valid blocks. Their files and bytes are borrowed until this function returns, and it
        // returns only when every started request has ended.
        let started =
            unsafe { libc::syscall(libc::SYS_io_submit, self.0, pointers.len(), pointers.as_ptr()) };
        let mut events = vec![Event::default(); usize::try_from(started).unwrap_or(0)];
        if let Err(error) = self.wait(&mut events) {
            // SAFETY: the call takes no pointers. It waits for the requests that still run.
            unsafe { libc::syscall(libc::SYS_io_destroy, self.0) };
            return Err(error);
        }
        events.sort_unstable_by_key(|event| event.number);
        let error = |event: &Event| io::Error::from_raw_os_error(-event.result as i32);
        Ok(events.iter().map(|event| usize::try_from(event.result).map_err(|_| error(event))).collect())
    }

    /// Waits until as many requests have ended as `events` has space for.
    fn wait(self, mut events: &mut [Event]) -> io::Result<()> {
        while !events.is_empty() {
            let (len, for_ever) = (events.len(), ptr::null::<libc::timespec>());
            // SAFETY: the kernel writes at most `len` events, and `events` has space for them.
            let count = unsafe {
                libc::syscall(libc::SYS_io_getevents, self.0, len, len, events.as_mut_ptr(), for_ever)
            };
            match usize::try_from(count).map_err(|_| io::Error::last_os_error()) {
                Ok(count) => events = &mut events[count..],
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

impl ControlBlock {
    fn new(request: &FileRequest<'_>, number: u64) -> Self {
        let of = |file: BorrowedFd<'_>, command| Self {
            number,
            command,
            descriptor: file.as_raw_fd().cast_unsigned(),
            ..Self::default()
        };
        match *request {
            FileRequest::Sync(file) => of(file, COMMAND_SYNC_DATA),
            FileRequest::Write { file, bytes, at } => Self {
                address: bytes.as_ptr().expose_provenance() as u64,
                len: bytes.len() as u64,
                position: at,
                ..of(file, COMMAND_WRITE)
            },
        }
    }
}
