//! Fits the advice to raise the memory budget to the host.

use super::{Case, Cause, Command, CommandKind};

/// The command of each cause that a larger budget fixes. The table completes its cases by the [`BudgetAdvice`].
pub const LARGER_BUDGET: Option<Command> = Command::local(WORDS);
const WORDS: &str = "ottla serve --memory SIZE";

/// Whether the host has the memory for a larger budget.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum BudgetAdvice {
    RaiseTo {
        mib: u64,
    },
    /// The text names the limit that must rise first.
    HostTooSmall(String),
}

impl BudgetAdvice {
    pub(super) fn complete(&self, cause: &Cause, case: &mut Case) {
        if cause.command.as_ref().is_none_or(|command| command.words != WORDS) {
            return;
        }
        match self {
            Self::RaiseTo { mib } => {
                let words = WORDS.replace("SIZE", &format!("{mib}MiB")).into();
                case.command.get_or_insert(Command { words, kind: CommandKind::Local });
            }
            Self::HostTooSmall(why) => case.detail = format!("{}; {why}", case.detail),
        }
    }
}
