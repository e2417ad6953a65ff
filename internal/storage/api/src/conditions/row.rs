//! The cases of one cause, with limits for their memory and for their lines in the log.
//!
//! A full list keeps the [most important](by_importance) cases. The others are left out, and only their fingerprints remain.

use std::{
    collections::{HashMap, HashSet},
    mem,
    time::Duration,
};

use ottla_health::{Weight, by_importance};
use ottla_records::crc::crc32c;

use super::{Case, CaseSize, Cause, CommandKind, Named, Severity};

/// The most cases of a cause.
pub(super) const CASES_MAX: usize = 100;
/// Further cases are left out when the texts of a cause reach this length. The name of a group alone can have 32 KiB.
const BYTES_MAX: usize = 48 << 10;
/// The most fingerprints in a [`Condition`].
pub(super) const FINGERPRINTS_MAX: usize = 1000;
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
    /// In the order in which they were listed. Empty if the fault is absent.
    pub cases: Vec<OpenCase>,
    /// How many further cases did not fit, at least.
    pub left_out: usize,
    /// Those cases with their sizes, as far as the limit allows.
    pub fingerprints: Vec<(Fingerprint, u64)>,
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

/// Tells the cases of a cause apart without their texts. It is the same in every broker and every run.
pub type Fingerprint = u32;

pub fn fingerprint(subject: &str) -> Fingerprint {
    crc32c(subject.as_bytes())
}

pub(super) struct Row {
    /// Only [`at`](Self::at) fills in the cases that are left out.
    pub(super) condition: Condition,
    /// The latest to be left out comes first, or after a measurement the most important.
    left_out: Vec<LeftOutCase>,
    /// Until this time, there are further cases of which nothing is known.
    has_more_until: Duration,
    lines: LineLimit,
}

struct LeftOutCase {
    fingerprint: Fingerprint,
    size: u64,
    began: Duration,
    logged: Option<Duration>,
    ends_at: Duration,
}

#[derive(Default)]
struct LineLimit {
    until: Duration,
    written: u32,
    suppressed: u64,
}

impl Row {
    pub(super) fn new(cause: &'static Cause) -> Self {
        let condition =
            Condition { cause, cases: Vec::new(), left_out: 0, fingerprints: Vec::new(), unknown: None };
        Self { condition, left_out: Vec::new(), has_more_until: Duration::ZERO, lines: LineLimit::default() }
    }

    pub(super) fn raise(&mut self, case: Case, now: Duration) {
        self.expire(now);
        let Condition { cause, cases, .. } = &mut self.condition;
        let at = cases.iter().position(|open| open.case.subject == case.subject).unwrap_or(cases.len());
        if let Some(open) = cases.get_mut(at) {
            open.case = case;
            open.last_raised = now;
        } else {
            let wanted = fingerprint(&case.subject);
            let earlier = self.left_out.extract_if(.., |it| it.fingerprint == wanted).next();
            cases.push(OpenCase::new(case, earlier, now));
        }
        self.lines.log_if_due(cause, &mut cases[at], now);
        // A case that only its work can end must keep its place. Once left out, it would end by time.
        let may_displace = cause.ends_after.is_some();
        let left_out = self.take_excess(may_displace, LEFT_OUT_TIME);
        self.left_out.splice(..0, left_out);
        while self.left_out.len() > FINGERPRINTS_MAX {
            self.has_more_until = self.has_more_until.max(self.left_out.pop().map_or(now, |it| it.ends_at));
        }
    }

    /// It remembers every case that is left out, so that none counts as new in the next measurement. That takes less memory than `cases`.
    pub(super) fn set(&mut self, cases: Vec<Case>, has_more: bool, now: Duration) {
        let subjects: HashSet<_> = cases.iter().map(|case| &*case.subject).collect();
        self.retain(&|open| subjects.contains(&*open.case.subject));
        let mut earlier: HashMap<_, _> = self.left_out.drain(..).map(|it| (it.fingerprint, it)).collect();
        let listed = &mut self.condition.cases;
        let mut places: HashMap<_, _> =
            listed.iter().map(|open| open.case.subject.clone()).zip(0..).collect();
        for case in cases {
            let at = *places.entry(case.subject.clone()).or_insert(listed.len());
            if let Some(open) = listed.get_mut(at) {
                open.case = case;
                open.last_raised = now;
            } else {
                let earlier = earlier.remove(&fingerprint(&case.subject));
                listed.push(OpenCase::new(case, earlier, now));
            }
        }
        self.left_out = self.take_excess(true, Duration::MAX);
        self.has_more_until = if has_more { Duration::MAX } else { Duration::ZERO };
        let Condition { cause, cases, unknown, .. } = &mut self.condition;
        cases.iter_mut().for_each(|open| self.lines.log_if_due(cause, open, now));
        *unknown = None;
    }

    pub(super) fn clear(&mut self, subject: &str) {
        self.retain(&|open| open.case.subject != subject);
        let cleared = fingerprint(subject);
        self.left_out.retain(|it| it.fingerprint != cleared);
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
        Condition {
            left_out: self.left_out.len() + usize::from(now < self.has_more_until),
            fingerprints: self
                .left_out
                .iter()
                .take(FINGERPRINTS_MAX)
                .map(|it| (it.fingerprint, it.size))
                .collect(),
            ..self.condition.clone()
        }
    }

    fn expire(&mut self, now: Duration) {
        if let Some(time) = self.condition.cause.ends_after {
            self.retain(&|open| now < open.last_raised + time);
        }
        self.left_out.retain(|it| now < it.ends_at);
    }

    /// Removes the cases that do not fit, and returns them with the most important first. They count for `time`, unless their cause has an
    /// end by time. Without `may_displace`, the cases that came first stay.
    fn take_excess(&mut self, may_displace: bool, time: Duration) -> Vec<LeftOutCase> {
        let Condition { cause, cases, .. } = &mut self.condition;
        if cases.len() <= CASES_MAX
            && cases.iter().map(|open| text_len(&open.case)).sum::<usize>() < BYTES_MAX
        {
            return Vec::new();
        }
        let weight = |open: &OpenCase| Weight { size: open.case.size(), began: open.began.as_nanos() as i64 };
        let order = match may_displace {
            true => by_importance(&Vec::from_iter(cases.iter().map(weight))),
            false => Vec::from_iter(0..cases.len()),
        };
        let mut stays = vec![false; cases.len()];
        let mut bytes = 0;
        let mut excess = Vec::new();
        for (place, at) in order.into_iter().enumerate() {
            let OpenCase { ref case, began, last_raised, logged } = cases[at];
            stays[at] = place < CASES_MAX && bytes < BYTES_MAX;
            bytes += text_len(case);
            if !stays[at] {
                let ends_at = last_raised.saturating_add(cause.ends_after.unwrap_or(time));
                excess.push(LeftOutCase {
                    fingerprint: fingerprint(&case.subject),
                    size: case.size(),
                    began,
                    logged,
                    ends_at,
                });
            }
        }
        let mut stays = stays.into_iter();
        cases.retain(|_| stays.next() == Some(true));
        cases.shrink_to(CASES_MAX + 1);
        excess
    }
}

impl OpenCase {
    /// `earlier` is the same case, if it has been left out so far.
    fn new(case: Case, earlier: Option<LeftOutCase>, now: Duration) -> Self {
        let (began, logged) = earlier.map_or((now, None), |it| (it.began, it.logged));
        Self { case, began, last_raised: now, logged }
    }
}

impl LineLimit {
    fn log_if_due(&mut self, cause: &Cause, open: &mut OpenCase, now: Duration) {
        let is_due = |logged| cause.severity > Severity::Note && now >= logged + REMINDER_INTERVAL;
        if open.logged.is_none_or(is_due) && self.log(cause, &open.case, now) {
            open.logged = Some(now);
        }
    }

    /// Returns whether the limit has allowed the line.
    fn log(&mut self, cause: &Cause, case: &Case, now: Duration) -> bool {
        if now >= self.until {
            self.until = now + LOG_INTERVAL;
            self.written = 0;
        }
        if self.written == LINES_MAX {
            self.suppressed += 1;
            return false;
        }
        self.written += 1;
        let suppressed = Some(mem::take(&mut self.suppressed)).filter(|count| *count > 0);
        let condition = cause.code;
        let line = log_line(cause, case);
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
