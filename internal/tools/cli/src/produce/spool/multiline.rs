//! Joins the lines of a stack trace into one record, for `--multiline`.

use std::mem;

use bytes::Bytes;
use memchr::memmem;
use regex_lite::Regex;

const PYTHON_START: &[u8] = b"Traceback (most recent call last)";
const GO_STARTS: [&[u8]; 3] = [b"panic: ", b"fatal error: ", b"SIGQUIT: "];
/// The lines that continue the traces of Java, Rust, Go and Python without an indentation.
const ANY_TRACE: [&[u8]; 3] = [b"Caused by:", RUST_BACKTRACE, b"Stack backtrace:"];
const GO_TRACE: [&[u8]; 4] = [b"goroutine ", b"created by ", b"[signal ", b"runtime stack:"];
const PYTHON_TRACE: [&[u8]; 3] = [b"During handling of ", b"The above exception ", PYTHON_START];
const RUST_ENDS: [&[u8]; 3] =
    [b"note: run with `RUST_BACKTRACE", b"note: Some details are omitted", b"fatal runtime error: "];
const RUST_BACKTRACE: &[u8] = b"stack backtrace:";
/// The most lines of a panic's message. A program with its own panic hook may never print the line that ends it.
const RUST_MESSAGE_LINES_MAX: u8 = 200;
const NODE_FILES: [&[u8]; 5] = [b"/", b"file://", b"node:", b"[eval]", b"[stdin]"];

pub struct Joiner {
    /// Matches the lines that continue a record. Without it, the rules for known languages apply.
    pattern: Option<Regex>,
    bytes_max: usize,
    /// The record so far, and when its first line was read.
    record: Option<(Vec<u8>, i64)>,
    was_indented: bool,
    crash: Option<Crash>,
    /// Whether a known line will follow the message of the next panic. Rust prints a backtrace each time, but its note only once.
    expects_panic_end: bool,
}

/// The part of a crash of Rust or Node at which the record ends so far. Their lines have no common mark.
#[derive(Clone, Copy)]
enum Crash {
    /// `thread 'main' panicked at src/main.rs:4:41:`, and the first lines of its message.
    RustPlace {
        lines_left: u8,
    },
    /// The message of a panic, or the error that `main` has returned.
    RustMessage,
    /// `/app/main.js:1`
    NodePlace,
    NodeSource,
    /// From the carets below the source to the first frame.
    NodeMessage,
    NodeFrames,
}

impl Joiner {
    pub fn new(pattern: Option<Regex>, bytes_max: usize) -> Self {
        Self { pattern, bytes_max, record: None, was_indented: false, crash: None, expects_panic_end: true }
    }

    /// Returns the previous record if this line begins another.
    pub fn push(&mut self, line: &[u8], read_at_ms: i64) -> Option<(Bytes, i64)> {
        let was_indented = mem::replace(&mut self.was_indented, is_indented(line));
        self.expects_panic_end |= line.starts_with(RUST_BACKTRACE);
        let crash = self.crash.take().and_then(|it| it.continued_by(line));
        if let Some((record, _)) = &mut self.record
            && record.len() + 1 + line.len() <= self.bytes_max
            && match &self.pattern {
                Some(pattern) => pattern.is_match(&String::from_utf8_lossy(line)),
                None => crash.is_some() || continues_trace(record, was_indented, line),
            }
        {
            record.push(b'\n');
            record.extend_from_slice(line);
            self.crash = crash;
            return None;
        }
        self.crash = Crash::begun_by(line);
        if let Some(Crash::RustPlace { lines_left }) = &mut self.crash
            && mem::take(&mut self.expects_panic_end)
        {
            *lines_left = RUST_MESSAGE_LINES_MAX;
        }
        self.record.replace((line.to_vec(), read_at_ms)).map(|(record, at)| (record.into(), at))
    }

    /// Ends the record, because the input has paused or ended.
    pub fn take(&mut self) -> Option<(Bytes, i64)> {
        self.record.take().map(|(record, at)| (record.into(), at))
    }
}

impl Crash {
    fn begun_by(line: &[u8]) -> Option<Self> {
        let has = |text: &[u8]| memmem::find(line, text).is_some();
        let is_place = || {
            let number = line.rsplit(|it| *it == b':').next().unwrap_or_default();
            !number.is_empty() && number.iter().all(u8::is_ascii_digit) && !has(b" ")
        };
        if line.starts_with(b"thread '") && (has(b" panicked at ") || has(b" has overflowed its stack")) {
            Some(if line.ends_with(b":") { Self::RustPlace { lines_left: 1 } } else { Self::RustMessage })
        } else if line.starts_with(b"Error: ") {
            Some(Self::RustMessage)
        } else {
            (begins(line, &NODE_FILES) && is_place()).then_some(Self::NodePlace)
        }
    }

    /// Returns `None` if the line is no part of this crash.
    fn continued_by(self, line: &[u8]) -> Option<Self> {
        let text = line.trim_ascii();
        let is_detail = line.is_empty() || is_indented(line);
        match self {
            Self::RustPlace { lines_left: left @ 2.. }
                if !line.starts_with(RUST_BACKTRACE) && !begins(line, &RUST_ENDS) =>
            {
                Some(Self::RustPlace { lines_left: left - 1 })
            }
            Self::RustPlace { .. } => Some(Self::RustMessage),
            Self::RustMessage => {
                (is_detail || begins(line, &ANY_TRACE) || begins(line, &RUST_ENDS)).then_some(self)
            }
            Self::NodePlace => Some(Self::NodeSource),
            // At the end of a file, there is nothing to point at.
            Self::NodeSource if text.is_empty() => Some(self),
            Self::NodeSource => {
                (text.starts_with(b"^") || text.starts_with(b"SyntaxError")).then_some(Self::NodeMessage)
            }
            Self::NodeMessage if !text.starts_with(b"at ") && !line.starts_with(b"Node.js v") => Some(self),
            Self::NodeMessage | Self::NodeFrames => (is_detail
                || begins(line, &[b"}", b"Emitted 'error' event", b"Node.js v"]))
            .then_some(Self::NodeFrames),
        }
    }
}

fn begins(text: &[u8], starts: &[&[u8]]) -> bool {
    starts.iter().any(|it| text.starts_with(it))
}

fn continues_trace(record: &[u8], was_indented: bool, line: &[u8]) -> bool {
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
    fn the_crashes_of_rust_and_node_become_one_record_each() {
        for crash in [
            "thread 'main' (7) panicked at src/main.rs:4:41:\nno config\nnote: run with `RUST_BACKTRACE=1` environment variable",
            "thread 'a' panicked at a.rs:1:1:\nassertion failed\n  left: 1\n right: 2\nstack backtrace:\n   0: f\nnote: Some details are omitted, run",
            "thread 'main' has overflowed its stack\nfatal runtime error: stack overflow",
            "Error: no config\n\nCaused by:\n    not found\n\nStack backtrace:\n   0: f",
            "/app/a.js:1\nfunction f() { throw e }\n       ^\n\nError: two\nlines\n    at f (/app/a.js:1:22)\n\nNode.js v20.20.2",
            "node:events:502\n      throw er;\n      ^\n\nError: x\n    at f\nEmitted 'error' event on Server instance at:\n    at g {\n  code: 1\n}\n\nNode.js v22.1.0",
            "file:///a.mjs:1\nthrow 'tea'\n^\ntea\n(Use `node --trace-uncaught ...`)\n\nNode.js v22.1.0",
            "/a.js:2\n\n\n\nSyntaxError: Unexpected end of input\n    at f\n\nNode.js v22.1.0",
        ] {
            check(None, 1000, &["before", crash, "after", "/a/b.go:23: port:80", "note: tea"]);
        }
    }

    #[test]
    fn the_message_of_a_panic_goes_on_until_the_line_that_rust_prints_after_it() {
        let panic = |rest: &str| format!("thread 'a' panicked at a.rs:1:1:\n{rest}");
        let noted = panic("no config\nlooked in /etc\n\nand here\nnote: run with `RUST_BACKTRACE=1`");
        check(None, 1000, &[&noted, "after", &panic("the second panic has no note"), "after"]);
        let traced = panic("no config\nlooked in /etc\nstack backtrace:\n   0: f");
        check(None, 1000, &[&traced, "after", &traced, "after"]);
        check(None, 1000, &[&panic(&["a"; RUST_MESSAGE_LINES_MAX as usize].join("\n")), "after"]);
    }

    #[test]
    fn a_pattern_replaces_the_rules_and_no_record_exceeds_the_limit() {
        check(Some("^[^0-9]"), 10, &["1 a\nb\n c", "2 a\nbcdefg", "h\ni"]);
    }
}
