//! Delivery: the broker itself passes dead letters and scheduled records on to their topics.
//!
//! ```text
//! a failed job in a queue ── dead_letters ──┐
//!                                           ├─► pending records in the database ── append ──► the target topic
//! a topic with a schedule ── schedules ─────┤
//! a dead letter's job ────── resend ────────┘
//! ```
//!
//! | module | contents |
//! |---|---|
//! | `dead_letters` | turns failed jobs into dead letters |
//! | `default_topic` | finds, creates and extends the dead-letter topic of a group that names none |
//! | `deleted_queues` | cancels the pending records of a queue that is deleted |
//! | `schedules` | copies the records of topics with `schedule.target` |
//! | `partitioner` | chooses their partitions in the target |
//! | `scheduled` | lists and cancels them |
//! | `scan`, `uncopied` | find the scheduled records to list or cancel: in the database, and in their source topic |
//! | `undelete` | reads a schedule from a backup, and stores it again |
//! | `append` | serves the routes whose records are due, in rounds |
//! | `agenda` | remembers when each route is due, and spaces the rounds |
//! | `outgoing`, `producers` | appends each batch exactly once; the idempotent producers for that |
//! | `permissions` | checks the owners of routes |
//! | `routes` | decides where pending records go, and moves them when their topic appears or changes |
//! | `resend` | lists a group's dead letters, and sends their jobs again or discards them |
//! | `marks`, `open_letters` | which letters nobody has handled yet, and their number |
//! | `letter` | the headers of a dead letter |
//! | `copies` | copies a record for another topic |
//! | `context` | [`Delivery`]: the parts that all of these use, and the reports of oversized records |
//!
//! `topics/waiting_records.rs` cancels scheduled records when their topics are deleted. `docs/internals/queues.md` explains the whole.

mod agenda;
mod append;
mod context;
mod copies;
mod dead_letters;
mod default_topic;
mod deleted_queues;
mod letter;
mod marks;
mod open_letters;
mod outgoing;
mod partitioner;
mod permissions;
mod producers;
mod resend;
mod routes;
mod scan;
mod scheduled;
mod schedules;
mod uncopied;
mod undelete;

use ottla_budget::as_own_holder;

#[cfg(feature = "fuzzing")]
pub use self::marks::rewritten_mark;
pub(crate) use self::open_letters::count_letters_of;
pub use self::{
    context::Delivery,
    default_topic::LetterTopic,
    open_letters::count_open_letters,
    resend::{Resend, ResendError},
    routes::{Obstacle, Waiting},
    scheduled::{ScheduleError, schedule_change},
};
pub use crate::metadata::internal_topics::RESEND_GROUP_PREFIX;
use crate::{
    Watcher,
    records::{BatchAppender, TopicKeys},
};

impl Delivery {
    /// Never returns.
    pub(crate) async fn run(&self, appender: &BatchAppender, watcher: &Watcher) {
        // Schedules must not add records if the limit was reached before the start. `append_pending` reports a failure.
        let _ = self.measure_routes().await;
        let keys = TopicKeys::new(self.env.clone(), self.reader.clone());
        tokio::join!(
            keys.forget_idle(),
            as_own_holder(self.write_dead_letters()),
            as_own_holder(self.resume_dead_records()),
            as_own_holder(self.read_schedules(watcher, &keys)),
            as_own_holder(self.append_pending(appender, &keys))
        );
    }
}
