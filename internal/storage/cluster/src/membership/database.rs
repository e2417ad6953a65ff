//! Reports a database that is read-only or lacks its standby. The broker may have no incarnation meanwhile.

use std::{convert::Infallible, time::Duration};

use ottla_health::catalogue::{DATABASE_LACKS_STANDBY, DATABASE_READ_ONLY};
use ottla_storage::conditions::{Case, Conditions};
use tokio::time::sleep;

use crate::meta::Database;

const INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn report(database: &dyn Database, conditions: &Conditions) -> Infallible {
    loop {
        let read_only =
            database.is_read_only().then(|| Case::of_broker(&"default_transaction_read_only is on"));
        conditions.set(&DATABASE_READ_ONLY, Vec::from_iter(read_only));
        let standby = database.absent_standby().map(|why| Case::of_broker(&why));
        conditions.set(&DATABASE_LACKS_STANDBY, Vec::from_iter(standby));
        sleep(INTERVAL).await;
    }
}
