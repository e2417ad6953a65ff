//! Joins the lines of a stack trace into one record, for `--multiline`.

use std::mem;

use bytes::Bytes;
use regex_lite::Regex;

const PYTHON_START: &[u8] = b"Traceback (most recent call last)";
const GO_STARTS: [&[u8]; 3] = [b"panic: ", b"fatal error: ", b"SIGQUIT: "];
/// The lines that continue the traces of Java, Rust, Go and Python without an indentation.
const ANY_TRACE: [&[u8]; 2] = [b"Caused by:", b"stack backtrace:"];
const GO_TRACE: [&[u8]; 4] = [b"goroutine ", b"created by ", b"[signal ", b"runtime stack:"];
const PYTHON_TRACE: [&[u8]; 3] = [b"During handling of ", b"The above exception ", PYTHON_START];

pub struct Joiner {
    /// Matches the lines that continue a record. Without it, the rules for known languages apply.
    pattern: Option<Regex>,
    bytes_max: usize,
    /// The record so far, and when its first line was read.
    record: Option<(Vec<u8>, i64)>,
    was_indented: bool,
}

impl Joiner {
    pub fn new(pattern: Option<Regex>, bytes_max: usize) -> Self {
        Self { pattern, bytes_max, record: None, was_indented: false }
    }

    /// Returns the previous record if this line begins another.
    pub fn push(&mut self, line: &[u8], read_at_ms: i64) -> Option<(Bytes, i64)> {
        let was_indented = mem::replace(&mut self.was_indented, is_indented(line));
        if let Some((record, _)) = &mut self.record
            && record.len() + 1 + line.len() <= self.bytes_max
            && match &self.pattern {
                Some(pattern) => pattern.is_match(&String::from_utf8_lossy(line)),
                None => continues_trace(record, was_indented, line),
            }
        {
            record.push(b'\n');
            record.extend_from_slice(line);
            return None;
        }
        self.record.replace((line.to_vec(), read_at_ms)).map(|(record, at)| (record.into(), at))
    }

    /// Ends the record, because the input has paused or ended.
    pub fn take(&mut self) -> Option<(Bytes, i64)> {
        self.record.take().map(|(record, at)| (record.into(), at))
    }
}

fn continues_trace(record: &[u8], was_indented: bool, line: &[u8]) -> bool {
    let begins = |text: &[u8], starts: &[&[u8]]| starts.iter().any(|it| text.starts_with(it));
    // Node ends the trace of an error that has fields with a brace.
    if is_indented(line) || begins(line, &ANY_TRACE) || (was_indented && line == b"}") {
        true
    } else if record.starts_with(PYTHON_START) {
        // The exception follows the last frame. An empty line comes before each part of a chain.
        was_indented || line.is_empty() || (record.ends_with(b"\n") && begins(line, &PYTHON_TRACE))
    } else {
        begins(record, &GO_STARTS) && (line.is_empty() || line.ends_with(b")") || begins(line, &GO_TRACE))
    }
}

fn is_indented(line: &[u8]) -> bool {
    line.starts_with(b" ") || line.starts_with(b"\t")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(pattern: Option<&str>, bytes_max: usize, records: &[&str]) {
        let mut joiner = Joiner::new(pattern.map(|it| Regex::new(it).unwrap()), bytes_max);
        let text = records.join("\n");
        let mut joined = Vec::from_iter(text.split('\n').filter_map(|line| joiner.push(line.as_bytes(), 0)));
        joined.extend(joiner.take());
        assert_eq!(Vec::from_iter(joined.into_iter().map(|it| it.0)), records);
    }

    #[test]
    fn the_traces_of_known_languages_become_one_record_each() {
        let java = "java.io.IOException: gone\n\tat a.B.c(B.java:3)\nCaused by: x.Y\n\t... 2 more";
        let frame = "Traceback (most recent call last):\n  File \"a.py\", line 1\n    f()\nKeyError: 1";
        let python = format!(
            "{frame}\n\nDuring handling of the above exception, another exception occurred:\n\n{frame}"
        );
        let go = "panic: boom\n\ngoroutine 1 [running]:\nmain.(*A).f(0x1)\n\t/a.go:9 +0x1d\ncreated by main.main\n\t/a.go:3";
        check(
            None,
            1000,
            &[
                "{\"msg\":1}",
                java,
                "Error: one",
                "Error: two\n    at f (a.js:1) {\n  code: 1\n}",
                &python,
                frame,
                "done (ok)",
                go,
                "exit status 2",
            ],
        );
    }

    #[test]
    fn a_pattern_replaces_the_rules_and_no_record_exceeds_the_limit() {
        check(Some("^[^0-9]"), 10, &["1 a\nb\n c", "2 a\nbcdefg", "h\ni"]);
    }
}
