//! Has the continuous backup copy records before a request deletes them. Otherwise `ottla storage undelete` could not bring back
//! the records of the last seconds.

use std::{sync::Arc, time::Duration};

use ottla_records::Offset;
use ottla_storage::Log;

use crate::{Env, Requester, Topic};

/// Whether the backup lacks records of a partition before an offset, or any of its records.
pub(crate) fn lacks_records(env: &Env, log: &dyn Log, before: Option<Offset>) -> bool {
    env.storage.backup_lacks(log.id(), before.unwrap_or(Offset(i64::MAX)))
}

/// Makes a restore point, after which the request [begins](Requester::beginning). The wait is short even if the backup is behind.
pub(crate) async fn make(env: &Env, requester: &Requester) -> Requester {
    env.storage.back_up_now().await;
    // Times count in milliseconds, and that of the restore point must be earlier than that of the deletion.
    tokio::time::sleep(Duration::from_millis(1)).await;
    requester.beginning(env)
}

/// Like [`make`], but only if the backup lacks records of these topics.
pub(crate) async fn make_for(env: &Env, requester: &Requester, topics: &[Arc<Topic>]) -> Requester {
    let is_needed = topics.iter().flat_map(|it| &it.partitions).any(|log| lacks_records(env, &**log, None));
    if is_needed { make(env, requester).await } else { requester.beginning(env) }
}
