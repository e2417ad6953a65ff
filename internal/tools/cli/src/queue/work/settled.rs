//! Remembers the last jobs that this worker has accepted or rejected. A broker that has restarted may have missed those outcomes,
//! and then delivers the jobs again.

use std::{
    collections::VecDeque,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
};

use ottla_client::consumer::{Record, ShareRecord};

use super::job::Fault;

/// How many more jobs it keeps than the worker runs at a time.
const SPARE_JOBS: usize = 1000;

/// Tells jobs apart. A topic that was created again has other jobs at the same offsets, so the contents count too.
#[derive(Clone, Copy, PartialEq)]
pub struct JobId {
    offset: i64,
    hash: u64,
}

/// Each job has the fault for which it was rejected, or `None` if it was accepted.
pub struct Settled {
    jobs: VecDeque<(JobId, Option<Fault>)>,
    len_max: usize,
}

impl JobId {
    pub fn of(job: &Record) -> Self {
        let parts = (job.topic(), job.partition(), job.timestamp(), job.key(), job.value());
        Self { offset: job.offset(), hash: BuildHasherDefault::<DefaultHasher>::default().hash_one(parts) }
    }
}

impl Settled {
    pub fn new(running_max: usize) -> Self {
        Self { jobs: VecDeque::new(), len_max: running_max + SPARE_JOBS }
    }

    /// Accepts a job, or rejects it for a fault.
    pub fn settle(&mut self, id: JobId, record: ShareRecord, fault: Option<Fault>) {
        answer(record, fault.as_ref());
        if self.jobs.len() == self.len_max {
            self.jobs.pop_front();
        }
        self.jobs.push_back((id, fault));
    }

    /// Gives a job the outcome that it had before. Returns the record if the job is new.
    pub fn repeat(&self, id: JobId, record: ShareRecord) -> Option<ShareRecord> {
        let Some((_, fault)) = self.jobs.iter().find(|it| it.0 == id) else { return Some(record) };
        answer(record, fault.as_ref());
        None
    }
}

fn answer(mut record: ShareRecord, fault: Option<&Fault>) {
    let Some(fault) = fault else { return record.accept() };
    record.explain(fault.note(record.offset()));
    record.reject();
}
