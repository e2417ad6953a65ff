//! A batch before it has its offsets, and its answer.

use bytes::BytesMut;
use ottla_records::{BatchHeader, BatchMut, LeaderEpoch, LogId, Offset};
use ottla_storage::{AppendError, Appended, Sender, Stamp, Ticket, TicketSender};

/// The memory for a pending batch, besides its bytes.
pub(crate) const APPEND_BYTES: usize = 320;

/// Where the result of an append goes.
#[derive(Debug)]
pub(crate) struct Reply {
    /// The number of the appender. Markers have none.
    pub(crate) appender: Option<usize>,
    pub(crate) ticket: TicketSender,
}

/// A batch that has no offsets yet.
#[derive(Debug)]
pub(crate) struct Append {
    pub(crate) log: LogId,
    pub(crate) header: BatchHeader,
    pub(crate) bytes: BytesMut,
    pub(crate) stamp: Stamp,
    pub(crate) reply: Reply,
    pub(crate) view_batch: Option<Box<ViewBatch>>,
    pub(crate) terms: Terms,
}

/// Further conditions for the batch of a producer that may use a relay.
#[derive(Debug, Default)]
pub(crate) struct Terms {
    /// The leader epoch that the relay has seen. In a later one, another owner may have appended the batches behind this one.
    pub(crate) epoch: Option<LeaderEpoch>,
    /// The answer if the log lacks the producer's previous batch.
    pub(crate) gap_error: Option<AppendError>,
    /// Whether earlier batches of its producer can be with another relay.
    pub(crate) may_overtake: bool,
    /// Whether it must stay out of the database, which may be in another zone.
    pub(crate) must_upload: bool,
}

/// The copy of a batch for the view of its ordered topic.
#[derive(Debug)]
pub(crate) struct ViewBatch {
    pub(crate) log: LogId,
    pub(crate) header: BatchHeader,
    pub(crate) bytes: BytesMut,
}

impl Append {
    /// Copies a batch. `None` if the bytes are not one.
    pub(crate) fn new(
        appender: Option<usize>,
        log: LogId,
        order_view: Option<LogId>,
        batch: &[u8],
        stamp: Stamp,
        terms: Terms,
    ) -> Option<(Self, Ticket)> {
        let mut bytes = BytesMut::from(batch);
        let mut copy = BatchMut::parse(&mut bytes).ok().filter(|it| it.header().last_offset_delta >= 0)?;
        stamp.apply(&mut copy);
        let header = *copy.header();
        let (ticket, answer) = Ticket::new();
        let view_batch = order_view.map(|log| {
            let mut bytes = bytes.clone();
            let mut view_batch = BatchMut::parse(&mut bytes).expect("it was parsed above");
            view_batch.remove_sequence();
            Box::new(ViewBatch { log, header: *view_batch.header(), bytes })
        });
        Some((
            Self { log, header, bytes, stamp, reply: Reply { appender, ticket }, view_batch, terms },
            answer,
        ))
    }

    pub(crate) fn copies(&self) -> usize {
        1 + usize::from(self.view_batch.is_some())
    }

    pub(crate) fn memory(&self) -> usize {
        (self.bytes.len() + APPEND_BYTES) * self.copies()
    }
}

/// The answer for a pending batch.
#[derive(Debug)]
pub(super) struct Answer {
    /// It is due when its log reaches this end.
    pub(super) until: Offset,
    pub(super) reply: Reply,
    pub(super) appended: Appended,
    pub(super) sender: Option<Sender>,
}
