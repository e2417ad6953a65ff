//! Converts records for clients that read and write older formats, and for topics with a codec of their own.
//! This runs on worker threads, with a share of the memory for responses.
//!
//! A conversion only waits for memory while it holds none. If it needs more, it first returns what it has.
//! So conversions cannot block each other.

use std::{panic::resume_unwind, sync::Arc, thread::available_parallelism, time::Duration};

use ottla_engine::{Broker, MemoryFor, settings::CONVERSION_BYTES_MIN};
use ottla_lean::task::spawn_blocking;
use ottla_records::convert::ConvertError;
use ottla_storage::{Budget, Reservation};
use thiserror::Error;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

/// Conversions, and converted records that are not sent yet, may hold this fraction of the memory for
/// responses: one half.
const SHARE: usize = 2;
/// A conversion may wait for up to this fraction of the memory for responses: one quarter. Groups may hold
/// the other three quarters, so only this part is sure to become free.
const WAITED_FOR: usize = 4;
/// How long a conversion waits for more than that. Responses drop their records within this time.
const LARGE_WAIT_MAX: Duration = Duration::from_secs(3);
/// Uncompressed input below this size is converted on the network thread, which takes less than a
/// millisecond.
const INLINE_BYTES: usize = 64 << 10;

/// The limits that all conversions share.
#[derive(Clone, Debug)]
pub(crate) struct Conversions {
    broker: Arc<Broker>,
    /// The memory for responses.
    responses: Budget,
    /// The part of it that conversions may hold.
    share: Budget,
    /// One permit per core.
    permits: Arc<Semaphore>,
}

/// Why records were not converted.
#[derive(Debug, Error)]
pub(crate) enum Unconverted {
    /// Too much memory is in use at the moment.
    #[error("the conversion needs more memory than is free now")]
    Busy,
    /// Another attempt would fail too.
    #[error(transparent)]
    Impossible(#[from] ConvertError),
}

impl Conversions {
    pub(crate) fn new(broker: Arc<Broker>) -> Self {
        let responses = broker.memory().clone();
        let cores = available_parallelism().map_or(1, usize::from);
        let share = Budget::new(responses.total() / SHARE);
        let permits = Arc::new(Semaphore::new(cores));
        Self { broker, responses, share, permits }
    }

    /// The maximum size of the converted records in one response, in bytes.
    pub(crate) fn answer_bytes_max(&self) -> usize {
        self.share.total() / 4
    }

    /// Whether a conversion waits for memory.
    pub(crate) fn is_short(&self) -> bool {
        self.share.is_short()
    }

    /// Waits until another conversion may start. The caller must hold no memory for responses.
    pub(crate) async fn permit(&self) -> ConversionPermit {
        // The semaphore is never closed.
        let permit = self.permits.clone().acquire_owned().await.ok();
        ConversionPermit { conversions: self.clone(), permit: Arc::new(permit), holds_memory: false }
    }
}

/// A permit to convert records for one request.
pub(crate) struct ConversionPermit {
    conversions: Conversions,
    permit: Arc<Option<OwnedSemaphorePermit>>,
    /// Whether results of this permit hold memory. If so, it must not wait for more.
    holds_memory: bool,
}

/// The memory that converted records hold.
#[derive(Debug)]
pub(crate) struct Room {
    share: Reservation,
    responses: Reservation,
}

impl Room {
    pub(crate) fn shrink(&mut self, bytes: usize) {
        self.share.shrink(bytes);
        self.responses.shrink(bytes);
    }
}

/// The records to convert.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Input {
    /// The size in bytes.
    pub(crate) size: usize,
    /// The memory that the conversion usually needs in bytes, if it decompresses or compresses any part.
    pub(crate) codec_memory: Option<usize>,
    /// The number of bytes that `convert` loads into memory. They count as memory of the conversion.
    pub(crate) loaded: usize,
}

impl ConversionPermit {
    /// Runs a conversion, and returns its result with the memory that it holds. `convert` gets the number of
    /// bytes that it may use in addition to its input. If they do not suffice, it is called again with more.
    pub(crate) async fn convert<T: Send + 'static>(
        &mut self,
        input: Input,
        convert: impl Fn(usize) -> Result<T, ConvertError> + Clone + Send + 'static,
    ) -> Result<(T, Room), Unconverted> {
        let most = self.conversions.share.total();
        let work = input.codec_memory.unwrap_or(4 * input.size + (64 << 10));
        // Budgets count in units of 64 bytes. Rounding up here keeps the sum of several parts within the
        // total.
        let mut bytes = (input.loaded + work).next_multiple_of(64).min(most);
        if bytes <= input.loaded {
            return Err(ConvertError::Memory.into());
        }
        let mut room = self.reserve(bytes).await?;
        loop {
            let allowed = if bytes == most { most.max(CONVERSION_BYTES_MIN) } else { bytes } - input.loaded;
            let converted = if input.codec_memory.is_none() && input.size <= INLINE_BYTES {
                convert(allowed)
            } else {
                let (convert, permit) = (convert.clone(), self.permit.clone());
                // The thread keeps the memory and the permit until it has finished, even if the request was
                // cancelled.
                let work = spawn_blocking(move || {
                    let converted = convert(allowed);
                    drop(permit);
                    (converted, room)
                });
                let (converted, returned) =
                    work.await.unwrap_or_else(|error| resume_unwind(error.into_panic()));
                room = returned;
                converted
            };
            match converted {
                Err(ConvertError::Memory) if bytes < most => {
                    // Without its memory, the conversion may queue for the larger size.
                    drop(room);
                    bytes = most.min(2 * bytes);
                    room = self.reserve(bytes).await?;
                }
                converted => {
                    let converted = converted?;
                    self.holds_memory = true;
                    return Ok((converted, room));
                }
            }
        }
    }

    async fn reserve(&self, bytes: usize) -> Result<Room, Unconverted> {
        let Conversions { broker, responses, share, .. } = &self.conversions;
        if self.holds_memory {
            return self.try_reserve(bytes).ok_or(Unconverted::Busy);
        }
        let reserving = async {
            let share = share.reserve(bytes).await?;
            let responses = match bytes > responses.total() / WAITED_FOR {
                true => timeout(LARGE_WAIT_MAX, responses.reserve(bytes)).await.ok()?,
                false => responses.reserve(bytes).await,
            };
            Some(Room { share, responses: responses? })
        };
        broker.wait_for_memory(MemoryFor::Responses, reserving).await.ok_or(Unconverted::Busy)
    }

    fn try_reserve(&self, bytes: usize) -> Option<Room> {
        let Conversions { responses, share, .. } = &self.conversions;
        let share = share.try_reserve(bytes)?;
        Some(Room { share, responses: responses.try_reserve(bytes)? })
    }
}
