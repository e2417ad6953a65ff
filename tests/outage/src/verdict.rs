//! The limits of a run, and the measured values.

use std::fmt;

/// The result of a run.
#[derive(Debug, Default)]
pub struct Verdict {
    findings: Vec<Finding>,
    notes: Vec<String>,
}

#[derive(Debug)]
struct Finding {
    is_kept: bool,
    is_about_speed: bool,
    limit: String,
    reached: String,
}

impl Verdict {
    /// Adds a limit, whether it was kept, and the measured value.
    pub fn limit(&mut self, limit: impl Into<String>, is_kept: bool, reached: impl Into<String>) {
        let limit = limit.into();
        let reached = reached.into();
        self.findings.push(Finding { is_kept, is_about_speed: false, limit, reached });
    }

    /// Adds a limit that a busy machine may miss. The verdict then marks it with `SLOW` instead of `NOT`.
    pub fn speed_limit(&mut self, limit: impl Into<String>, is_kept: bool, reached: impl Into<String>) {
        let limit = limit.into();
        let reached = reached.into();
        self.findings.push(Finding { is_kept, is_about_speed: true, limit, reached });
    }

    /// Adds information that is not judged.
    pub fn note(&mut self, note: impl Into<String>) {
        self.notes.push(note.into());
    }

    /// Whether all limits were kept.
    pub fn is_good(&self) -> bool {
        self.findings.iter().all(|finding| finding.is_kept)
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for note in &self.notes {
            writeln!(f, "      {note}")?;
        }
        for Finding { is_kept, is_about_speed, limit, reached } in &self.findings {
            let word = match (is_kept, is_about_speed) {
                (true, _) => "kept",
                (false, true) => "SLOW",
                (false, false) => "NOT ",
            };
            writeln!(f, "{word}  {limit}: {reached}")?;
        }
        write!(f, "verdict: {}", if self.is_good() { "good" } else { "NOT GOOD" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_exceeded_limit_makes_the_verdict_bad() {
        let mut verdict = Verdict::default();
        verdict.note("as it was");
        verdict.limit("wrong outcomes: 0", true, "0");
        assert_eq!(verdict.to_string(), "      as it was\nkept  wrong outcomes: 0: 0\nverdict: good");
        verdict.limit("log lines: at most 60", false, "61");
        assert!(!verdict.is_good());
        assert!(verdict.to_string().ends_with("NOT   log lines: at most 60: 61\nverdict: NOT GOOD"));
    }
}
