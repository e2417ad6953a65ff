//! The facts that a program or a URL gets with a job, and the outcomes of an attempt.

use ottla_client::consumer::Record;

/// Systems limit the size of variables and headers.
const KEY_BYTES_MAX: usize = 1024;

/// One delivery of a record.
pub struct Job {
    pub record: Record,
    /// From 1.
    pub delivery: u16,
}

/// How an attempt has ended.
pub enum Outcome {
    Done,
    /// `code` is the exit code or the HTTP status, if there is one.
    Failed {
        code: Option<u16>,
        reason: String,
    },
    /// The fault is the worker's, so it must take no further job.
    NotStarted(String),
}

impl Job {
    /// The names and values of the job's variables or headers. The key has no value unless it is a short text.
    pub fn facts(&self) -> [(&'static str, Option<String>); 5] {
        let key = self.record.key().filter(|it| it.len() <= KEY_BYTES_MAX);
        let key = key.and_then(|it| str::from_utf8(it).ok()).filter(|it| !it.contains(char::is_control));
        [
            ("TOPIC", Some(self.record.topic().to_string())),
            ("PARTITION", Some(self.record.partition().to_string())),
            ("OFFSET", Some(self.record.offset().to_string())),
            ("DELIVERY", Some(self.delivery.to_string())),
            ("KEY", key.map(String::from)),
        ]
    }

    pub fn value(&self) -> &[u8] {
        self.record.value().unwrap_or_default()
    }
}

impl Outcome {
    /// A failure without a code.
    pub fn failed(reason: String) -> Self {
        Self::Failed { code: None, reason }
    }
}
