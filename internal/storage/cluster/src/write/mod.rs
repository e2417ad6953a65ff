//! The way of a batch from its append to its acknowledgement.
//!
//! 1. `sequencer` checks its producer, gives it its offsets, and puts it into a draft of the `intake`. The `allowance` limits
//!    the small draft.
//! 2. `writer` makes objects of the drafts. A small object travels inside its row, and a large one goes to the bucket.
//! 3. `writer` commits the rows. The high watermark rises, and `outbox` sends the answers.
//!
//! `transactions` verifies the first batch of a transaction in a log, and writes the markers. `relay` brings batches
//! from other brokers to step 1. `upload_limit` finds out how large an object may be.
//!
//! Invariant: a batch that has its offsets is committed, unless the incarnation ends. So nothing is ever undone.

mod relay;
mod sequencer;
mod transactions;
mod upload_limit;
mod writer;

pub(crate) use self::{
    relay::{relay_batches, serve_relays},
    transactions::follow_transactions,
    upload_limit::measure_upload_limit,
    writer::{commit_objects, upload_objects},
};
