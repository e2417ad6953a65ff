//! The services that one network thread gives its protocols.

use std::{pin::Pin, rc::Rc, sync::Arc};

use ottla_engine::BrokerHandle;
use tokio::sync::watch;

use crate::{frame_memory::FrameMemory, passwords::Passwords, probation::Probations, spool::Spool};

/// The resources that a protocol gets on each of its threads.
#[derive(Clone, Debug)]
pub struct NetworkThread {
    /// The thread's handle on the broker.
    pub handle: Rc<BrokerHandle>,
    /// The memory for the bytes that arrive.
    pub frames: FrameMemory,
    /// The file for frames that arrive slowly.
    pub spool: Spool,
    /// The connections whose clients have not authenticated yet.
    pub probations: Probations,
    /// Checks passwords.
    pub passwords: Arc<Passwords>,
    /// Becomes true when the server stops.
    pub stopping: watch::Receiver<bool>,
}

pub(crate) type Task = Box<dyn FnOnce(NetworkThread) -> Pin<Box<dyn Future<Output = ()>>> + Send>;
