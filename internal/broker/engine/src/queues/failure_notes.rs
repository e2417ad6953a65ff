//! Keeps a worker's account of a failed attempt until the job's dead letter is stored.
//!
//! Notes are only in memory. A crash between the answer and the commit of the letter leaves that letter without its note.

use std::{collections::BTreeMap, time::Duration};

use ottla_budget::Reservation;
use ottla_coordinator::share::{Acknowledgement, Holder, Outcome, State, Window};
use ottla_operator::LastError;
use serde::{Deserialize, Serialize};

use super::queue::Queue;

/// How many bytes a note keeps from the start of its error, and from the end of its output.
const ERROR_BYTES: usize = 256;
const OUTPUT_BYTES: usize = 2048;
/// About the memory of a note without its texts.
const NOTE_BYTES: usize = 160;

/// Why an attempt has failed. Its JSON is a part of the protocols with workers and between brokers.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct FailureNote {
    /// Such as an exit code or a status.
    pub error: Option<String>,
    /// The end of the error output. It may contain secrets.
    pub output: Option<String>,
    /// The least wait before the next attempt.
    pub delay_ms: Option<u64>,
}

/// A note as the member of a group sends it.
#[derive(Deserialize)]
struct MemberNote {
    #[serde(flatten)]
    failure: FailureNote,
    /// Whether the worker releases the job without having started it.
    #[serde(default)]
    unstarted: bool,
}

/// The notes of one queue, by offset.
#[derive(Default)]
pub(super) struct Notes(BTreeMap<i64, (FailureNote, Reservation)>);

/// Reads the notes that a member has sent with these ascending acknowledgements. The release of a job that has not started
/// undoes its delivery, and is removed from the acknowledgements.
pub fn follow_notes(queue: &Queue, holder: Holder, json: &[u8], acknowledgements: &mut Vec<Acknowledgement>) {
    let notes = serde_json::Deserializer::from_slice(json).into_iter::<(i64, MemberNote)>();
    for (offset, note) in notes.map_while(Result::ok) {
        let at = acknowledgements.partition_point(|it| it.offsets.end <= offset);
        let release = acknowledgements
            .get(at)
            .filter(|it| it.outcome == Outcome::Release && it.offsets.contains(&offset));
        let is_held = || queue.with(|it| it.window.run_at(offset).is_held_by(holder)).unwrap_or(false);
        if let Some(Acknowledgement { offsets, outcome }) =
            release.filter(|_| note.unstarted && is_held()).cloned()
        {
            queue.put_back(holder, offset..offset + 1);
            let rest =
                [offsets.start..offset, offset + 1..offsets.end].into_iter().filter(|it| !it.is_empty());
            acknowledgements.splice(at..=at, rest.map(|offsets| Acknowledgement { offsets, outcome }));
        } else {
            explain_failure(queue, holder, offset, note.failure);
        }
    }
}

/// Attaches a note to the next answer of a worker for one of its jobs. The note is dropped if the queues lack the memory.
pub fn explain_failure(queue: &Queue, holder: Holder, offset: i64, note: FailureNote) {
    let error = note.error.map(|it| it[..it.floor_char_boundary(ERROR_BYTES)].to_owned());
    let output =
        note.output.map(|it| it[it.ceil_char_boundary(it.len().saturating_sub(OUTPUT_BYTES))..].to_owned());
    let bytes = NOTE_BYTES + error.iter().chain(&output).map(String::len).sum::<usize>();
    let _ = queue.with(|it| {
        if !it.window.run_at(offset).is_held_by(holder) {
            return;
        }
        if let Some(error) = error.clone() {
            let time = queue.context.env.clock.wall().0;
            queue.context.last_errors.set(&queue.key, LastError { time, error });
        }
        if let Ok(memory) = queue.context.reserve(bytes) {
            it.notes.0.insert(offset, (FailureNote { error, output, ..note }, memory));
        }
    });
}

impl Notes {
    /// Applies the delays of the jobs that were answered, and keeps only the notes that a letter may still need.
    pub(super) fn follow(&mut self, window: &mut Window, now: Duration) {
        self.0.retain(|offset, (note, _)| {
            if let Some(ms) = note.delay_ms {
                window.postpone(*offset, Duration::from_millis(ms), now);
            }
            matches!(window.run_at(*offset).state, State::Held(..) | State::Dead(_))
        });
    }

    pub(super) fn get(&self, offset: i64) -> Option<FailureNote> {
        self.0.get(&offset).map(|(note, _)| note.clone())
    }
}

impl FailureNote {
    /// Stands for the note of a worker that has not answered.
    pub(super) fn of_silence() -> Self {
        let error = "no answer: the worker has died, or the lock has expired";
        Self { error: Some(error.into()), ..Self::default() }
    }
}
