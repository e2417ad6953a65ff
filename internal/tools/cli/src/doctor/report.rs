//! The doctor's report, and its three formats. The form for people shortens long lists; the others are complete.

use ottla_health::{
    Cause, Finding, Severity,
    catalogue::{DISK_ALMOST_FULL, DISK_FULL},
};
pub use ottla_text::amounts::counted;
use serde::{Deserialize, Serialize, Serializer};

use crate::{
    table::{self, Format},
    terminal::{self, Style, escaped, styled},
};

/// How many lines of a list people see.
const LINES_MAX: usize = 5;
/// The column at which the summary of a check starts.
const SUMMARY_AT: usize = 21;

/// The outcome of a check, from best to worst.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    /// The whole check ran and found nothing. A broker's note has this status too.
    #[serde(alias = "note")]
    Ok,
    /// The check, or a part of it, could not run.
    Skipped,
    /// The cluster works, but something is at risk.
    Warning,
    /// Something does not work.
    Problem,
}

/// A kind of fault. Its texts are owned if a broker has supplied them.
#[derive(Debug, Deserialize, Serialize)]
pub struct Fault<Text = &'static str> {
    /// A stable name for scripts. Related faults can share it.
    pub code: Text,
    /// A warning or a problem.
    pub severity: Status,
    /// The fault, as a sentence.
    pub what: Text,
    /// Why it matters.
    pub why: Text,
    /// How to mend it. This introduces the commands.
    pub fix: Text,
}

/// One area that the doctor examines.
#[derive(Debug, Serialize)]
pub struct Check {
    name: &'static str,
    status: Status,
    summary: String,
    notes: Vec<String>,
    skipped: Vec<String>,
    findings: Vec<Cases>,
    /// Whether its warnings are about the future, and so leave the exit code at 0.
    #[serde(skip)]
    warns_early: bool,
}

/// All checks.
#[derive(Debug, Serialize)]
pub struct Report {
    status: Status,
    checks: Vec<Check>,
}

/// The findings of one fault. There is at least one.
#[derive(Debug)]
struct Cases(Vec<Finding>);

impl Fault {
    /// A fault that brokers report too.
    pub fn of(&Cause { code, severity, what, why, fix, .. }: &Cause) -> Self {
        Self { code, severity: Status::of(severity), what, why, fix }
    }
}

/// The command of a cause, for one that needs neither flags nor an argument.
pub fn command_of(cause: &Cause) -> String {
    cause.command.as_ref().map_or_else(String::new, |it| it.words.to_string())
}

impl Check {
    /// A check without findings. `summary` says what was examined.
    pub fn new(name: &'static str, summary: impl Into<String>) -> Self {
        let summary = summary.into();
        Self {
            name,
            status: Status::Ok,
            summary,
            notes: Vec::new(),
            skipped: Vec::new(),
            findings: Vec::new(),
            warns_early: false,
        }
    }

    /// A check that did not run at all.
    pub fn skipped(name: &'static str, reason: impl Into<String>) -> Self {
        Self { status: Status::Skipped, ..Self::new(name, reason) }
    }

    /// The same check, whose warnings do not change the exit code.
    pub fn with_early_warnings(self) -> Self {
        Self { warns_early: true, ..self }
    }

    pub(super) fn name(&self) -> &'static str {
        self.name
    }

    pub(super) fn has_found(&self, code: &str) -> bool {
        self.findings.iter().any(|it| it.first().code == code)
    }

    /// Records why parts of the check did not run.
    pub fn skip(&mut self, reasons: &[String]) {
        if !reasons.is_empty() {
            self.status = self.status.max(Status::Skipped);
            self.skipped.extend_from_slice(reasons);
        }
    }

    /// Adds a fact that is no fault.
    pub fn note(&mut self, note: impl Into<String>) {
        self.notes.push(note.into());
    }

    /// Marks the check as failed because of a fault that another check reports.
    pub fn fail_with(&mut self, note: String) {
        self.status = Status::Problem;
        self.notes.push(note);
    }

    /// Adds a case of a fault.
    pub fn find(&mut self, fault: &Fault<impl AsRef<str>>, subject: &str, detail: String, command: String) {
        self.status = self.status.max(fault.severity);
        let [code, what, why, fix] = [&fault.code, &fault.what, &fault.why, &fault.fix].map(AsRef::as_ref);
        // Scripts know one code for a disk that is full or almost full.
        let code = if code == DISK_ALMOST_FULL.code { DISK_FULL.code } else { code };
        let [code, what, why, fix, subject] = [code, what, why, fix, subject].map(String::from);
        let severity = if fault.severity == Status::Problem { Severity::Problem } else { Severity::Warning };
        let command = Some(command).filter(|it| !it.is_empty());
        let finding =
            Finding { code, severity, what, why, fix, subject, detail, command, ..Finding::default() };
        match self
            .findings
            .iter_mut()
            .find(|it| it.first().code == finding.code && it.first().what == finding.what)
        {
            Some(cases) => cases.0.push(finding),
            None => self.findings.push(Cases(vec![finding])),
        }
    }

    fn for_people(&self, width: usize) -> String {
        let head = format!("{}{:12}", self.status.styled(&format!("{:9}", self.status.name())), self.name);
        let mut text = format!("{head}{}", wrapped(&self.summary, SUMMARY_AT, width));
        let skipped = shortened(self.skipped.iter().map(|it| format!("not checked: {it}")));
        for line in shortened(self.notes.iter().cloned()).chain(skipped) {
            text += &format!("{:SUMMARY_AT$}{}", "", wrapped(&line, SUMMARY_AT, width));
        }
        text
    }

    fn plain(&self) -> String {
        let line = |kind: &str, fields: &[&str]| {
            let fields: Vec<_> = fields.iter().map(|it| escaped(it)).collect();
            format!("{}\t{kind}\t{}\n", self.name, fields.join("\t"))
        };
        let mut text = line(self.status.name(), &[&self.summary]);
        text.extend(self.notes.iter().map(|it| line("note", &[it])));
        text.extend(self.skipped.iter().map(|it| line("not-checked", &[it])));
        let findings = self.findings.iter().flat_map(|it| &it.0);
        text.extend(findings.map(|it| line("finding", &[&it.code, &it.subject, &it.detail, command(it)])));
        text
    }
}

impl Report {
    /// A report whose status is that of its worst check.
    pub fn new(checks: Vec<Check>) -> Self {
        Self { status: checks.iter().map(|it| it.status).max().unwrap_or(Status::Ok), checks }
    }

    /// The report with more checks. Each replaces a check of its name that has only skipped parts, and keeps those.
    pub fn with(mut self, mut more: Vec<Check>) -> Self {
        for check in &mut more {
            let replaced =
                self.checks.extract_if(.., |it| it.name == check.name && it.status == Status::Skipped);
            check.skip(&Vec::from_iter(replaced.flat_map(|it| it.skipped)));
        }
        Self::new(self.checks.into_iter().chain(more).collect())
    }

    /// The status of the worst check.
    pub fn status(&self) -> Status {
        self.status
    }

    /// Whether there is a problem, or a warning about the present.
    pub fn needs_attention(&self) -> bool {
        self.checks
            .iter()
            .any(|it| it.status == Status::Problem || (it.status == Status::Warning && !it.warns_early))
    }

    /// The escaped text to print.
    pub fn render(&self, format: Format) -> String {
        match format {
            Format::Json => table::json(self),
            Format::Plain => self.checks.iter().map(Check::plain).collect(),
            Format::Table => self.for_people(terminal::width().map_or(usize::MAX, usize::from)),
        }
    }

    fn for_people(&self, width: usize) -> String {
        let mut text: String = self.checks.iter().map(|it| it.for_people(width)).collect();
        let mut totals = Vec::new();
        for severity in [Severity::Problem, Severity::Warning] {
            let findings =
                self.checks.iter().flat_map(|it| &it.findings).filter(|it| it.first().severity == severity);
            let findings: Vec<_> = findings.map(|it| it.for_people(width)).collect();
            totals.extend((!findings.is_empty()).then(|| counted(findings.len(), severity.name())));
            text.extend(findings);
        }
        let found = if totals.is_empty() { "no fault".into() } else { totals.join(" and ") };
        let verdict = match self
            .checks
            .iter()
            .filter(|it| it.status == Status::Skipped || !it.skipped.is_empty())
            .count()
        {
            0 if totals.is_empty() => "All is well.".into(),
            0 => format!("Found {found}."),
            skipped => format!("Found {found}. Could not complete {}.", counted(skipped, "check")),
        };
        format!("{text}\n{}\n", self.status.styled(&verdict))
    }
}

impl Cases {
    fn first(&self) -> &Finding {
        &self.0[0]
    }

    fn for_people(&self, width: usize) -> String {
        let Finding { severity, what, why, fix, .. } = self.first();
        let severity = Status::of(*severity);
        let mut text = format!("\n{}: {}", severity.styled(severity.name()), wrapped(what, 9, width));
        for line in shortened(self.0.iter().map(|it| format!("{}: {}", it.subject, it.detail))) {
            text += &format!("  - {}", wrapped(&line, 4, width));
        }
        text += &format!("  Why: {}  Fix: {}", wrapped(why, 7, width), wrapped(fix, 7, width));
        let mut commands: Vec<_> =
            self.0.iter().take(LINES_MAX).filter_map(|it| it.command.as_ref()).collect();
        commands.dedup();
        // A command stays on one line, so that it can be copied.
        text.extend(commands.iter().map(|it| format!("    {}\n", styled(Style::Bold, &escaped(it)))));
        text
    }
}

/// The JSON has the texts of the fault once, and then its cases.
impl Serialize for Cases {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Shown<'a> {
            #[serde(flatten)]
            fault: Fault<&'a String>,
            cases: Vec<Case<'a>>,
        }

        #[derive(Serialize)]
        struct Case<'a> {
            subject: &'a str,
            detail: &'a str,
            command: &'a str,
        }

        let Finding { code, severity, what, why, fix, .. } = self.first();
        let fault = Fault { code, severity: Status::of(*severity), what, why, fix };
        let cases =
            self.0.iter().map(|it| Case { subject: &it.subject, detail: &it.detail, command: command(it) });
        Shown { fault, cases: cases.collect() }.serialize(serializer)
    }
}

impl Status {
    fn of(severity: Severity) -> Self {
        if severity == Severity::Problem { Self::Problem } else { Self::Warning }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Skipped => "skipped",
            Self::Warning => "warning",
            Self::Problem => "problem",
        }
    }

    fn styled(self, text: &str) -> String {
        match self {
            Self::Ok => styled(Style::Green, text),
            Self::Skipped | Self::Warning => styled(Style::Yellow, text),
            Self::Problem => styled(Style::Red, text),
        }
    }
}

fn command(finding: &Finding) -> &str {
    finding.command.as_deref().unwrap_or_default()
}

fn shortened(lines: impl ExactSizeIterator<Item = String>) -> impl Iterator<Item = String> {
    let hidden = lines.len().saturating_sub(LINES_MAX);
    lines.take(LINES_MAX).chain((hidden > 0).then(|| format!("and {hidden} more (-o json lists all)")))
}

/// Escapes a text that starts at column `indent`, and breaks it between words.
fn wrapped(text: &str, indent: usize, width: usize) -> String {
    let mut lines: Vec<String> = Vec::new();
    let mut column = 0;
    for word in escaped(text).split(' ') {
        let length = word.chars().count();
        column += 1 + length;
        match lines.last_mut() {
            Some(line) if column <= width => line.extend([" ", word]),
            _ => {
                lines.push(word.into());
                column = indent + length;
            }
        }
    }
    lines.join(&format!("\n{:indent$}", "")) + "\n"
}

#[cfg(test)]
mod tests {
    use super::{Check, Report, Status};

    #[test]
    fn a_probed_bucket_keeps_the_gaps_that_brokers_report() {
        let mut reported = Check::new("bucket", "reported");
        reported.skip(&["no scrub yet".into()]);
        let report = Report::new(vec![reported]).with(vec![Check::new("bucket", "probed")]);
        let [Check { status, summary, skipped, .. }] = &report.checks[..] else { panic!("{report:?}") };
        assert_eq!((*status, &**summary, &*skipped.concat()), (Status::Skipped, "probed", "no scrub yet"));
    }

    #[test]
    fn text_is_escaped_and_fits_the_width() {
        assert_eq!(super::wrapped("one two three\n 4", 2, 9), "one two\n  three\\n\n  4\n");
    }
}
