//! The thread that writes the topic list. Additions that wait together share one sync.

use std::{
    io::{self, ErrorKind, IoSlice},
    path::PathBuf,
    sync::{
        Arc,
        mpsc::{Receiver, RecvTimeoutError},
    },
    time::Duration,
};

use ottla_records::LogId;
use ottla_storage::{
    Access, AccessMark, Disk, FileKind, IfMarked, TopicRow,
    conditions::{Case, Conditions, catalogue::DISK_UNRELIABLE},
};
use ottla_storage_files::{
    data_dir::write_access,
    disk::{is_full, replace_file},
    faults::Faults,
};
use ottla_storage_state::{Facts, StateDb, TOPIC_LIST, TopicList, read_topic_list};
use tokio::sync::oneshot;

use crate::space::Space;

/// A file of up to this many bytes is never written again only to drop deleted topics.
const SLACK: u64 = 64 << 10;
/// How often an outdated list looks for space on a full disk.
const RETRY: Duration = Duration::from_secs(1);

pub(super) enum Job {
    /// The answer says whether the addition is durable.
    Add(TopicList, oneshot::Sender<bool>),
    /// Compares the file with the database.
    Verify,
    /// Writes the access file, which changes too rarely for a thread of its own.
    Mark(AccessMark, IfMarked, oneshot::Sender<io::Result<()>>),
    Stop,
}

pub(super) struct ListWriter {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    state: Arc<StateDb>,
    space: Arc<Space>,
    conditions: Conditions,
    /// These facts stay until the broker stops, because they are listed before the database has them.
    facts: Facts,
    /// The length of the file. `None` while it differs from the database.
    len: Option<u64>,
    /// Its length after the last comparison with the database.
    compared_len: u64,
}

impl ListWriter {
    pub(super) fn new(
        disk: Arc<dyn Disk>,
        dir: PathBuf,
        state: Arc<StateDb>,
        space: Arc<Space>,
        conditions: Conditions,
    ) -> Self {
        Self { disk, dir, state, space, conditions, facts: Facts::default(), len: None, compared_len: 0 }
    }

    /// Runs until it is stopped or the disk fails. `loaded` has the topics and the next log id of the start.
    pub(super) fn run(mut self, loaded: (Vec<TopicRow>, LogId), jobs: &Receiver<Job>, faults: &Faults) {
        if let Err(error) = self.serve(loaded, jobs) {
            faults.report(&format!("cannot write {}: {error}", self.dir.join(TOPIC_LIST).display()));
        }
    }

    fn serve(&mut self, loaded: (Vec<TopicRow>, LogId), jobs: &Receiver<Job>) -> io::Result<()> {
        unless_passing(self.verify(Some(loaded)))?;
        let mut is_stopped = false;
        while !is_stopped {
            let first = jobs.recv_timeout(if self.len.is_some() { Duration::MAX } else { RETRY });
            is_stopped = matches!(first, Err(RecvTimeoutError::Disconnected));
            let mut text = String::new();
            let mut answers = Vec::new();
            let mut is_due = false;
            for job in first.into_iter().chain(jobs.try_iter()) {
                match job {
                    Job::Add(addition, answer) => {
                        let facts = self.facts.and(&addition.facts);
                        if facts != self.facts || !addition.topics.is_empty() {
                            text += &addition.encode();
                        }
                        self.facts = facts;
                        answers.push(answer);
                    }
                    Job::Mark(mark, if_marked, answer) => {
                        drop(answer.send(write_access(self.disk.as_ref(), &self.dir, &mark, if_marked)));
                    }
                    Job::Verify => is_due = true,
                    Job::Stop => is_stopped = true,
                }
            }
            unless_passing(self.append(&text))?;
            if (is_due || self.len.is_none_or(|len| len > 2 * self.compared_len + SLACK))
                && !self.space.is_full()
            {
                unless_passing(self.verify(None))?;
            }
            for answer in answers {
                // The caller may no longer wait.
                let _ = answer.send(self.len.is_some());
            }
        }
        Ok(())
    }

    fn append(&mut self, text: &str) -> io::Result<()> {
        let Some(len) = self.len.take_if(|_| !text.is_empty()) else { return Ok(()) };
        let file = self.disk.open(&self.dir.join(TOPIC_LIST), Access::Write, FileKind::Cached)?;
        if file.len()? == len {
            file.write_all_at(&[IoSlice::new(text.as_bytes())], len)?;
            file.sync()?;
            self.len = Some(len + text.len() as u64);
        }
        Ok(())
    }

    /// Writes the file again if it is missing, damaged, different from the database, or too long.
    fn verify(&mut self, loaded: Option<(Vec<TopicRow>, LogId)>) -> io::Result<()> {
        let bytes = read_topic_list(self.disk.as_ref(), &self.dir)?;
        let found = TopicList::parse(&bytes);
        let len = bytes.len() as u64;
        let is_whole = found.complete_below.is_some();
        let is_start = loaded.is_some();
        let Some(mut expected) = self.state.topic_list(loaded) else {
            // The database reports its own damage. Additions go on, because its repair will need them.
            if is_start {
                self.len = is_whole.then_some(len);
                self.compared_len = len;
            }
            return Ok(());
        };
        self.facts = self.facts.and(&expected.facts);
        expected.facts = self.facts.clone();
        let is_same =
            is_whole && found.facts == expected.facts && found.live_topics().eq(expected.live_topics());
        if !is_whole && self.len.is_some() {
            self.conditions
                .raise(&DISK_UNRELIABLE, Case::new(TOPIC_LIST, &"it is missing, incomplete or damaged"));
        }
        let is_too_long = len > SLACK && found.count_logs() > 2 * expected.count_logs();
        self.len = is_same.then_some(len);
        self.compared_len = len;
        if (is_same && !is_too_long) || self.space.is_full() {
            return Ok(());
        }
        self.len = None;
        let text = expected.encode();
        replace_file(self.disk.as_ref(), &self.dir, TOPIC_LIST, &text)?;
        self.len = Some(text.len() as u64);
        self.compared_len = text.len() as u64;
        if is_start && !is_whole && !bytes.is_empty() {
            // No condition: a crash during an addition leaves the same.
            tracing::warn!(
                "{TOPIC_LIST} was incomplete or damaged, and has been written again; nothing is lost"
            );
        }
        Ok(())
    }
}

/// Ignores the errors after which a later attempt can succeed.
fn unless_passing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if is_full(&error) || error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
