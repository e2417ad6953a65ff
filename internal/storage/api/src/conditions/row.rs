//! The cases of one cause, with limits for their memory and for their lines in the log.

use std::{mem, time::Duration};

use super::{Case, Cause, CommandKind, Named, Severity};

/// The most cases of a cause.
pub(super) const CASES_MAX: usize = 100;
/// Further cases are left out when the texts of a cause reach this length. The name of a group alone can have 32 KiB.
const BYTES_MAX: usize = 48 << 10;
/// The log gets at most so many new cases of a cause in each [`LOG_INTERVAL`].
const LINES_MAX: u32 = 5;
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// The log repeats a case that is still being raised after this time.
const REMINDER_INTERVAL: Duration = Duration::from_secs(3600);
/// How long a case that was left out counts, if its cause has no end by time. Work that still fails raises it again.
const LEFT_OUT_TIME: Duration = Duration::from_secs(600);

/// The state of a cause at one moment.
#[derive(Clone, Debug)]
pub struct Condition {
    pub cause: &'static Cause,
    /// Oldest first. Empty if the fault is absent.
    pub cases: Vec<OpenCase>,
    /// How many further cases did not fit, at least.
    pub left_out: usize,
    /// Why the last measurement has failed.
    pub unknown: Option<String>,
}

/// A case that has not ended. Its times are those of [`Clock::monotonic`](crate::Clock::monotonic).
#[derive(Clone, Debug)]
pub struct OpenCase {
    pub case: Case,
    pub began: Duration,
    pub last_raised: Duration,
    logged: Option<Duration>,
}

pub(super) struct Row {
    pub(super) condition: Condition,
    left_out_until: Duration,
    lines: LineLimit,
}

#[derive(Default)]
struct LineLimit {
    until: Duration,
    written: u32,
    suppressed: u64,
}

impl Row {
    pub(super) fn new(cause: &'static Cause) -> Self {
        let condition = Condition { cause, cases: Vec::new(), left_out: 0, unknown: None };
        Self { condition, left_out_until: Duration::ZERO, lines: LineLimit::default() }
    }

    pub(super) fn raise(&mut self, case: Case, now: Duration) {
        self.expire(now);
        if let Some(case) = self.insert(case, now) {
            let cause = self.condition.cause;
            self.lines.log(cause, &case, now);
            self.condition.left_out = self.condition.left_out.max(1);
            self.left_out_until = now + cause.ends_after.unwrap_or(LEFT_OUT_TIME);
        }
    }

    pub(super) fn set(&mut self, mut cases: Vec<Case>, now: Duration) {
        let mut left_out = cases.len().saturating_sub(CASES_MAX);
        cases.truncate(CASES_MAX);
        self.retain(&|open| cases.iter().any(|case| case.subject == open.case.subject));
        left_out += cases.into_iter().filter_map(|case| self.insert(case, now)).count();
        (self.condition.left_out, self.condition.unknown, self.left_out_until) =
            (left_out, None, Duration::MAX);
    }

    pub(super) fn retain(&mut self, stays: &dyn Fn(&OpenCase) -> bool) {
        let Condition { cause, cases, .. } = &mut self.condition;
        for ended in cases.extract_if(.., |open| !stays(open)).filter(|open| open.logged.is_some()) {
            let subject = Some(&ended.case.subject).filter(|it| !it.is_empty());
            tracing::info!(condition = %cause.code, subject, "the condition has ended");
        }
    }

    pub(super) fn at(&mut self, now: Duration) -> Condition {
        self.expire(now);
        self.condition.clone()
    }

    fn expire(&mut self, now: Duration) {
        if let Some(time) = self.condition.cause.ends_after {
            self.retain(&|open| now < open.last_raised + time);
        }
        if now >= self.left_out_until {
            self.condition.left_out = 0;
        }
    }

    /// Returns the case if it does not fit.
    fn insert(&mut self, case: Case, now: Duration) -> Option<Case> {
        let Condition { cause, cases, .. } = &mut self.condition;
        let known = cases.iter().position(|open| open.case.subject == case.subject);
        let at = known.unwrap_or(cases.len());
        let grows = known.is_none_or(|at| text_len(&case) > text_len(&cases[at].case));
        let fits = !grows || cases.iter().map(|open| text_len(&open.case)).sum::<usize>() < BYTES_MAX;
        match known {
            Some(_) if fits => cases[at].case = case,
            Some(_) => {}
            None if fits && at < CASES_MAX => {
                cases.push(OpenCase { case, began: now, last_raised: now, logged: None })
            }
            None => return Some(case),
        }
        let open = &mut cases[at];
        open.last_raised = now;
        let is_due = |logged| cause.severity > Severity::Note && now >= logged + REMINDER_INTERVAL;
        if open.logged.is_none_or(is_due) && self.lines.log(cause, &open.case, now) {
            open.logged = Some(now);
        }
        None
    }
}

impl LineLimit {
    /// Returns whether the limit has allowed the line.
    fn log(&mut self, cause: &Cause, case: &Case, now: Duration) -> bool {
        if now >= self.until {
            (self.until, self.written) = (now + LOG_INTERVAL, 0);
        }
        if self.written == LINES_MAX {
            self.suppressed += 1;
            return false;
        }
        self.written += 1;
        let suppressed = Some(mem::take(&mut self.suppressed)).filter(|count| *count > 0);
        let (condition, line) = (cause.code, log_line(cause, case));
        match cause.severity {
            Severity::Note => tracing::info!(%condition, suppressed, "{line}"),
            Severity::Warning => tracing::warn!(%condition, suppressed, "{line}"),
            Severity::Problem => tracing::error!(%condition, suppressed, "{line}"),
        }
        true
    }
}

/// The fault and its advice, on one line whatever a client has put into them.
pub(super) fn log_line(cause: &Cause, case: &Case) -> String {
    let parts = [cause.what, &case.subject, &case.detail].map(|part| part.trim_end_matches('.'));
    let fault = Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join(": ");
    let mut line = format!("{fault}. {}", cause.fix);
    if let Some(command) = case.command.as_ref().or(cause.command.as_ref()) {
        let last = match command.kind {
            CommandKind::OnDataDir => " DIR",
            _ if case.argument.is_some() => " NAME",
            _ => "",
        };
        line += &format!(" `{}{last}`", command.words);
    }
    line.replace(char::is_control, " ")
}

fn text_len(case: &Case) -> usize {
    let name_len =
        |(Named::Topic(name) | Named::Group(name) | Named::TransactionalId(name)): &Named| name.len();
    case.subject.len() + case.detail.len() + case.names.iter().map(name_len).sum::<usize>()
}
