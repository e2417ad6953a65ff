//! The facts that a program or a URL gets with a job, and the outcomes of an attempt.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use ottla_client::consumer::Record;
use serde_json::json;

/// How much of the end of an error output a dead letter gets.
pub const OUTPUT_BYTES_MAX: usize = 2048;
/// Systems limit the size of variables and headers.
const TEXT_BYTES_MAX: usize = 1024;
/// The limits for a record's headers together. Many web servers refuse a request with more than 100 headers or 8 KiB of them.
const HEADERS_MAX: usize = 50;
const HEADERS_BYTES_MAX: usize = 4096;

/// One delivery of a record.
pub struct Job {
    pub record: Record,
    /// From 1.
    pub delivery: u16,
}

/// How an attempt has ended.
pub enum Outcome {
    Done,
    Failed(Fault),
    /// The fault is the worker's, so it must take no further job.
    NotStarted(String),
    /// The URL has got no byte of the job.
    NotSent(String),
}

/// Why an attempt has failed.
#[derive(Default)]
pub struct Fault {
    /// The exit code or the HTTP status, if there is one.
    pub code: Option<u16>,
    pub reason: String,
    /// Only with `--error-output`.
    pub output: Vec<u8>,
    /// The least wait before the next attempt.
    pub delay: Option<Duration>,
}

impl Job {
    /// The job's variables or HTTP headers, without their prefix. The names have only capitals, digits and underscores.
    pub fn facts(&self) -> BTreeMap<String, String> {
        let (mut facts, omitted) = self.headers();
        facts.insert("TOPIC".into(), self.record.topic().to_string());
        facts.insert("PARTITION".into(), self.record.partition().to_string());
        facts.insert("OFFSET".into(), self.record.offset().to_string());
        facts.insert("DELIVERY".into(), self.delivery.to_string());
        let key = self.record.key().map(short_text);
        facts.extend(key.flatten().map(|key| ("KEY".into(), key.into())));
        let mut lists = Vec::from_iter((key == Some(None)).then(|| "KEY".to_owned()));
        lists.extend((!omitted.is_empty()).then(|| short_list(&omitted)));
        facts.extend((!lists.is_empty()).then(|| ("OMITTED".into(), lists.join(","))));
        facts
    }

    pub fn value(&self) -> &[u8] {
        self.record.value().unwrap_or_default()
    }

    /// The value of the record's last header `content-type`.
    pub fn content_type(&self) -> Option<&[u8]> {
        self.record.headers().filter(|it| it.name.eq_ignore_ascii_case("content-type")).last()?.value
    }

    /// The last header of a name counts. Also returns the names of the headers that the job does not get.
    fn headers(&self) -> (BTreeMap<String, String>, BTreeSet<String>) {
        let mut headers = BTreeMap::new();
        let mut omitted = BTreeSet::new();
        let mut bytes = 0;
        let plain = |it: char| if it.is_ascii_alphanumeric() { it.to_ascii_uppercase() } else { '_' };
        for header in self.record.headers() {
            let name = String::from_iter("HEADER_".chars().chain(header.name.chars().map(plain)));
            if headers.remove(&name).is_some() {
                omitted.insert(name.clone());
            }
            if let Some(value) = header.value.and_then(short_text)
                && headers.len() < HEADERS_MAX
                && bytes + name.len() + value.len() <= HEADERS_BYTES_MAX
            {
                bytes += name.len() + value.len();
                headers.insert(name, value.to_owned());
            } else {
                omitted.insert(name);
            }
        }
        (headers, omitted)
    }
}

impl Outcome {
    /// A failure without a code.
    pub fn failed(reason: String) -> Self {
        Self::Failed(Fault { reason, ..Fault::default() })
    }
}

impl Fault {
    /// The note for the broker about the job at this offset. `ottla_engine::queues::FailureNote` defines its JSON.
    pub fn note(&self, offset: i64) -> Vec<u8> {
        let output = (!self.output.is_empty()).then(|| String::from_utf8_lossy(&self.output));
        let delay_ms = self.delay.map(|it| u64::try_from(it.as_millis()).unwrap_or(u64::MAX));
        json!([offset, { "error": self.reason, "output": output, "delay_ms": delay_ms }]).to_string().into()
    }
}

/// The note for the broker about a job that has not started, so that its delivery does not count.
pub fn unstarted_note(offset: i64, reason: &str) -> Vec<u8> {
    json!([offset, { "error": reason, "unstarted": true }]).to_string().into()
}

/// Joins names with commas. The list ends with `...` if it lacks space for some.
fn short_list(names: &BTreeSet<String>) -> String {
    let mut bytes = 0;
    let mut listed = Vec::new();
    for name in names.iter().filter(|it| it.len() < TEXT_BYTES_MAX) {
        bytes += name.len() + 1;
        listed.extend((bytes <= TEXT_BYTES_MAX).then_some(name.as_str()));
    }
    if listed.len() < names.len() {
        listed.push("...");
    }
    listed.join(",")
}

fn short_text(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|it| it.len() <= TEXT_BYTES_MAX && !it.contains(char::is_control))
}
