//! The catalogue of conditions, and the rules of health. Each rule is a pure function of observations, which the broker and `ottla doctor` make in their own ways.
//!
//! | module | contents |
//! |---|---|
//! | `cause` | describes a kind of fault, and one occurrence of it |
//! | [`catalogue`] | every condition, with all facts about it |
//! | `finding` | a case with its advice, as doctor, the console and the alerts report it |
//! | `importance` | which cases stay when a list is full |
//! | [`consumers`] | judges groups and queues by their history |
//! | [`certificate`], [`disk`], [`queues`], [`transaction`] | the rule of each subject |
//! | [`gaps`] | the offsets that restores have skipped |
//! | [`lag`] | counts the lag of a group, and judges the group by a single observation |
//! | [`reset`] | plans new offsets for a group or a queue |
//! | [`deletion`] | the plan of a change that deletes records, and its confirmation |
//! | [`retention`] | tells which records new settings of a topic delete, and when |

pub mod catalogue;
mod cause;
pub mod certificate;
pub mod consumers;
pub mod deletion;
pub mod disk;
mod finding;
pub mod gaps;
mod importance;
pub mod lag;
pub mod queues;
pub mod reset;
pub mod retention;
pub mod transaction;

pub use cause::{
    AFTER_LOSS, AFTER_REFUSAL, Case, CaseSize, Cause, Command, CommandKind, DoctorCheck, ExplainsLag,
    FAILURE_PAUSE_MAX, FormerCode, LARGER_BUDGET, Named, Severity, Stage, Successor, shortened,
};
pub use finding::Finding;
pub use importance::{Weight, by_importance};
