//! Finds the topics that an undelete has not completed. The command marks such a topic with an offset of its own group.

use ottla_health::catalogue::UNDELETE_UNFINISHED;
use ottla_records::copied::UNDELETE_GROUP;
use ottla_storage::conditions::{Case, Named};
use tokio::time::timeout;

use super::{CHECK_TIMEOUT, ConditionChecks};
use crate::topics::losses;

pub(super) async fn measure(checks: &ConditionChecks) {
    let env = &checks.env;
    // In a cluster, the command pauses no queue.
    if env.storage.cluster().is_some() {
        return;
    }
    let why = match timeout(CHECK_TIMEOUT, losses::offsets_of(env, UNDELETE_GROUP)).await {
        Ok(Ok(marks)) => {
            let case = |name: &str| {
                Case::new(name, &"its undelete is not complete").naming(Named::Topic(name.into()))
            };
            return env
                .conditions
                .set(&UNDELETE_UNFINISHED, marks.iter().map(|it| case(&it.topic_name)).collect());
        }
        Ok(Err(error)) => error.to_string(),
        Err(_) => "timed out".into(),
    };
    env.conditions.set_unknown(&UNDELETE_UNFINISHED, &format_args!("cannot read the database: {why}"));
}
