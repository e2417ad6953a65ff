//! Describes a kind of fault, and one occurrence of it.

use std::{
    borrow::Cow,
    fmt::{self, Display},
    time::Duration,
};

/// The longest subject or detail in bytes. Clients choose parts of them.
const TEXT_MAX: usize = 600;

/// A kind of fault, with every fact about it. Each is a row of the [catalogue](crate::catalogue).
pub struct Cause {
    /// A stable name for scripts and alert rules.
    pub code: &'static str,
    pub severity: Severity,
    /// When the broker raises it, and how long it lasts. This is Markdown for the manual's list.
    pub meaning: &'static str,
    /// The fault, as a sentence.
    pub what: &'static str,
    /// Why it matters.
    pub why: &'static str,
    /// How to fix it. If there is a command, this introduces it.
    pub fix: &'static str,
    /// Whether a broker that has restarted finds the fault again by itself, so that its alert can end as resolved.
    /// It is false if the broker notices the fault only when the same work fails again.
    pub found_after_start: bool,
    /// It must not delete records or groups, because operators paste it without reading. `fix` may name a command that does.
    pub command: Option<Command>,
    /// A case also ends when it was not raised for this long. This suits work that nobody may try again.
    pub ends_after: Option<Duration>,
    /// Whether a case can end while its fault remains, for another reason than `ends_after`.
    pub may_end_unfixed: bool,
    /// The conditions that can take over from a case with the same subject. They decide how its alert ends.
    pub continues_as: &'static [Successor],
    /// Whether it can take over from a case with a different subject. For example, all cases about the disk mean the same disk.
    pub continues_any_subject: bool,
    /// The stages of one fault share one alert.
    pub stage: Option<Stage>,
    pub explains_lag: ExplainsLag,
    /// Its [kind](Self::kind), if that was released under another name, or if the monitor's `findings/` already use the code's name.
    pub console_kind: Option<&'static str>,
    /// Whether its findings in the console belong to no single broker.
    pub is_cluster_wide: bool,
    /// The check under which doctor lists it. `None` stands for the check `conditions`.
    pub doctor_check: Option<DoctorCheck>,
    /// Whether doctor finds the fault itself too, and knows more about it. Its finding then replaces the broker's.
    pub judged_by_doctor: bool,
    /// The conditions that were merged into this one. The merged condition needs a new code.
    /// Otherwise an existing entry of `alert.ignore` would also silence the other conditions.
    pub former_codes: &'static [FormerCode],
}

/// A condition that takes over from a case.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Successor {
    /// The fault goes on as this note. Its alert stays open, without reminders.
    AsNote(&'static Cause),
    /// The alert of this condition tells the rest, so the first alert ends without a message.
    ReplacedBy(&'static Cause),
    /// This note shows that the fault is gone.
    RepairedBy(&'static Cause),
}

/// The place of a condition among the stages of one fault.
#[derive(Clone, Copy, Debug)]
pub struct Stage {
    /// The stage with rank 0, which identifies the fault.
    pub worst: &'static Cause,
    /// The alert shows the present stage with the lowest rank.
    pub rank: u8,
}

/// Whether a group's case of a condition makes a [finding about its lag](crate::lag::judge) needless.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ExplainsLag {
    Never,
    /// Hides the finding only if the group has stopped, and has not exceeded a limit that the user set.
    IfStopped,
    /// A limit that the user has chosen wins.
    UnlessUserLimit,
    /// The condition tells why a queue waits, and more workers would not help.
    Always,
}

/// A check of `ottla doctor` that lists conditions.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum DoctorCheck {
    Backup,
    Certificate,
    Disks,
    Groups,
    Producers,
    Queues,
}

/// A condition that was merged into another one. Operators, stored alerts and older brokers still know its code.
#[derive(Clone, Copy, Debug)]
pub struct FormerCode {
    pub code: &'static str,
    /// The merged condition puts this prefix before the old subject. If several prefixes fit a subject, the longest one counts.
    pub subject_prefix: &'static str,
}

impl Cause {
    /// The kind of its findings in the console and over HTTP.
    pub fn kind(&self) -> String {
        self.console_kind.map_or_else(|| self.code.replace('-', "_"), String::from)
    }

    /// The code and the subject that a case had before a merge.
    pub fn former_case<'a>(&self, subject: &'a str) -> Option<(&'static str, &'a str)> {
        let fitting = self
            .former_codes
            .iter()
            .filter_map(|it| Some((it.code, subject.strip_prefix(it.subject_prefix)?)));
        fitting.min_by_key(|(_, rest)| rest.len())
    }
}

impl PartialEq for Cause {
    fn eq(&self, other: &Self) -> bool {
        self.code == other.code
    }
}

/// Causes refer to each other in circles, so a derived implementation would not end.
impl fmt::Debug for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.code)
    }
}

impl DoctorCheck {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Backup => "backup",
            Self::Certificate => "certificate",
            Self::Disks => "disks",
            Self::Groups => "groups",
            Self::Producers => "producers",
            Self::Queues => "queues",
        }
    }
}

impl Successor {
    pub fn cause(self) -> &'static Cause {
        let (Self::AsNote(cause) | Self::ReplacedBy(cause) | Self::RepairedBy(cause)) = self;
        cause
    }
}

/// The usual [`Cause::ends_after`] for refused requests.
pub const AFTER_REFUSAL: Option<Duration> = Some(Duration::from_secs(600));
/// The usual [`Cause::ends_after`] for data that was given up. A daily check still sees it.
pub const AFTER_LOSS: Option<Duration> = Some(Duration::from_secs(25 * 3600));
/// Failures of an operation belong together if the pauses between them are shorter than this. Some work is tried only once a minute.
pub const FAILURE_PAUSE_MAX: Duration = Duration::from_secs(90);
/// The command of each cause that a larger budget fixes. The broker's table of conditions fills in a size that fits the host.
pub const LARGER_BUDGET: Option<Command> = Command::local("ottla serve --memory SIZE");

#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub enum Severity {
    /// A healthy broker can have it too. It causes no alert, and leaves doctor's exit code at 0.
    Note,
    /// The broker works, but something is at risk.
    #[default]
    Warning,
    /// Something does not work.
    Problem,
}

impl Severity {
    pub const ALL: [Self; 3] = [Self::Note, Self::Warning, Self::Problem];

    pub fn name(self) -> &'static str {
        match self {
            Self::Note => "note",
            Self::Warning => "warning",
            Self::Problem => "problem",
        }
    }
}

/// A command for a POSIX shell that fixes a fault or narrows it down.
#[derive(Clone, Debug)]
pub struct Command {
    /// They must be safe for a shell.
    pub words: Cow<'static, str>,
    pub kind: CommandKind,
}

/// Tells what follows the words of a command.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum CommandKind {
    /// It runs on the broker's machine as it is.
    Local,
    /// It runs on the broker's machine, and the data directory follows.
    OnDataDir,
    /// It connects to the broker, so the flags for that follow.
    Client,
}

impl Command {
    pub const fn local(words: &'static str) -> Option<Self> {
        Some(Self { words: Cow::Borrowed(words), kind: CommandKind::Local })
    }

    pub const fn on_data_dir(words: &'static str) -> Option<Self> {
        Some(Self { words: Cow::Borrowed(words), kind: CommandKind::OnDataDir })
    }

    pub const fn client(words: &'static str) -> Option<Self> {
        Some(Self { words: Cow::Borrowed(words), kind: CommandKind::Client })
    }
}

/// A name that only some users may learn.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Named {
    Topic(String),
    Group(String),
    TransactionalId(String),
}

/// One occurrence of a fault.
#[derive(Clone, Debug)]
pub struct Case {
    /// The affected thing, such as `topic orders`. It tells the cases of a cause apart. Empty for the whole broker.
    pub subject: String,
    pub detail: String,
    /// A user sees the case's texts only if it may describe all of these.
    pub names: Vec<Named>,
    /// Replaces the command of the cause.
    pub command: Option<Command>,
    /// The last argument of the command, without quotes.
    pub argument: Option<String>,
    /// Further labels for its metric. A change restarts the alert in Prometheus, so they hold no figures.
    pub labels: Vec<(&'static str, String)>,
    size: u64,
}

/// How large a fault is, for example in records. The operator hears again of a fault that has become ten times larger.
pub trait CaseSize {
    /// 0 if the fault has no size.
    fn size(&self) -> u64;

    #[must_use]
    fn with_size(self, size: u64) -> Self;
}

impl CaseSize for Case {
    fn size(&self) -> u64 {
        self.size
    }

    fn with_size(self, size: u64) -> Self {
        Self { size, ..self }
    }
}

impl Case {
    pub fn new(subject: &str, detail: &dyn Display) -> Self {
        Self {
            subject: shortened(subject).into(),
            detail: shortened(&detail.to_string()).into(),
            names: Vec::new(),
            command: None,
            argument: None,
            labels: Vec::new(),
            size: 0,
        }
    }

    /// A case that concerns the whole broker.
    pub fn of_broker(detail: &dyn Display) -> Self {
        Self::new("", detail)
    }

    /// A case whose subject is the name of a log, `TOPIC-PARTITION`.
    pub fn of_log(name: &str, detail: &dyn Display) -> Self {
        let topic = name.rsplit_once('-').map_or(name, |(topic, _)| topic);
        Self::new(name, detail).naming(Named::Topic(topic.into()))
    }

    #[must_use]
    pub fn naming(mut self, name: Named) -> Self {
        self.names.push(name);
        self
    }

    #[must_use]
    pub fn with_command(self, kind: CommandKind, words: String) -> Self {
        Self { command: Some(Command { words: words.into(), kind }), ..self }
    }

    #[must_use]
    pub fn with_argument(self, argument: &str) -> Self {
        Self { argument: Some(argument.into()), ..self }
    }
}

/// The part of a subject or a detail that a case keeps.
pub fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_MAX)]
}
