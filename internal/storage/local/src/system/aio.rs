//! Linux's asynchronous I/O. It starts many writes or syncs with one call, or one write for which its thread does not wait.
//!
//! Containers allow it by default, whereas many block io_uring. It can sync files since Linux 4.18.

use std::{
    io::{self, IoSlice},
    os::fd::{AsRawFd, BorrowedFd},
    ptr,
    sync::Once,
};

use bytes::Bytes;
use ottla_storage::StartedWrite;
use parking_lot::Mutex;

use super::FileRequest;

/// The most requests that run at a time.
const REQUESTS_MAX: usize = 256;
const COMMAND_WRITE: u16 = 1;
const COMMAND_SYNC_DATA: u16 = 3;
const COMMAND_WRITE_PARTS: u16 = 8;
/// The end of the request increments its `event_descriptor`.
const FLAG_SIGNAL: u32 = 1;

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
    let Some(context) = Context::take() else { return results };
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

/// Does what [`System::start_write`](super::System::start_write) describes.
pub(super) fn start_write(
    file: BorrowedFd<'_>,
    parts: &[Bytes],
    at: u64,
    ended: BorrowedFd<'_>,
) -> Option<Box<dyn StartedWrite>> {
    let (context, parts) = (Context::take()?, parts.to_vec());
    let slices = Vec::from_iter(parts.iter().map(|part| IoSlice::new(part)));
    let mut block = ControlBlock {
        command: COMMAND_WRITE_PARTS,
        descriptor: file.as_raw_fd().cast_unsigned(),
        address: slices.as_ptr().expose_provenance() as u64,
        len: slices.len() as u64,
        position: at,
        flags: FLAG_SIGNAL,
        event_descriptor: ended.as_raw_fd().cast_unsigned(),
        ..ControlBlock::default()
    };
    let pointers = [&raw mut block];
    // SAFETY: `IoSlice` has the layout of `iovec`. During the call, the kernel copies the block and the slices, and takes its own
    // references to both files. `Write` keeps the bytes until the request has ended.
    if unsafe { libc::syscall(libc::SYS_io_submit, context.0, pointers.len(), pointers.as_ptr()) } != 1 {
        IDLE.lock().push(context);
        return None;
    }
    Some(Box::new(Write { context: Some(context), result: Ok(0), _parts: parts }))
}

/// The only request of a context.
struct Write {
    /// `None` after the end of the request.
    context: Option<Context>,
    result: io::Result<usize>,
    _parts: Vec<Bytes>,
}

impl Write {
    /// Takes the result from the kernel, if the request has ended.
    fn collect(&mut self, should_wait: bool) {
        let (Some(context), mut events) = (self.context, [Event::default()]) else { return };
        self.result = match context.collect(&mut events, should_wait.into()) {
            Ok(0) => return,
            Ok(_) => {
                IDLE.lock().push(context);
                events[0].result()
            }
            Err(error) => Err(error),
        };
        self.context = None;
    }
}

impl StartedWrite for Write {
    fn has_ended(&mut self) -> bool {
        self.collect(false);
        self.context.is_none()
    }

    fn wait(mut self: Box<Self>) -> io::Result<usize> {
        self.collect(true);
        std::mem::replace(&mut self.result, Ok(0))
    }
}

impl Drop for Write {
    fn drop(&mut self) {
        self.collect(true);
    }
}

impl Event {
    fn result(&self) -> io::Result<usize> {
        usize::try_from(self.result).map_err(|_| io::Error::from_raw_os_error(-self.result as i32))
    }
}

impl Context {
    /// Takes an idle context, or creates one.
    fn take() -> Option<Self> {
        let idle = IDLE.lock().pop();
        idle.or_else(Self::new)
    }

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
                "the system refuses asynchronous I/O, so commits take a little longer: {error}. \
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
        let started = usize::try_from(started).unwrap_or(0);
        let mut events = vec![Event::default(); started];
        self.collect(&mut events, started)?;
        events.sort_unstable_by_key(|event| event.number);
        Ok(events.iter().map(Event::result).collect())
    }

    /// Fills `events` with the requests that have ended, and returns their number. Waits until there are `least` of them.
    /// An error ends all requests, and closes the context.
    fn collect(self, events: &mut [Event], least: usize) -> io::Result<usize> {
        let mut filled = 0;
        loop {
            let (rest, for_ever) = (&mut events[filled..], ptr::null::<libc::timespec>());
            // SAFETY: the kernel writes at most as many events as `rest` has space for.
            let count = unsafe {
                libc::syscall(
                    libc::SYS_io_getevents,
                    self.0,
                    least - filled,
                    rest.len(),
                    rest.as_mut_ptr(),
                    for_ever,
                )
            };
            match usize::try_from(count).map_err(|_| io::Error::last_os_error()) {
                Ok(count) if filled + count >= least => return Ok(filled + count),
                Ok(count) => filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => {
                    // SAFETY: the call takes no pointers. It waits for the requests that still run.
                    unsafe { libc::syscall(libc::SYS_io_destroy, self.0) };
                    return Err(error);
                }
            }
        }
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
