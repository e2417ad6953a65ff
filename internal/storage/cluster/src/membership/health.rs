//! Tests the bucket when calls to it fail, here or in another broker.
//!
//! A broker that alone cannot reach the bucket gives up its shards. If no broker can, all keep theirs: small batches go on.

use std::{convert::Infallible, time::Duration};

use ottla_health::catalogue::{BUCKET_CREDENTIALS_NOT_RENEWED, BUCKET_FAILS};
use ottla_storage::conditions::Case;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::{membership::Member, meta::Condition};

const TEST_INTERVAL: Duration = Duration::from_millis(500);
const TEST_MAX: Duration = Duration::from_secs(3);
/// The bucket counts as failing when tests have failed for this long.
const FAILING_AFTER: Duration = Duration::from_secs(2);

/// The outcome of the latest tests. It outlasts an incarnation.
pub(super) struct Health(Mutex<Condition>);

impl Default for Health {
    fn default() -> Self {
        Self(Mutex::new(Condition::Normal))
    }
}

impl Health {
    /// The condition that the broker reports to the others.
    pub(super) fn condition(&self, member: &Member) -> Condition {
        if !member.status.is_serving() {
            Condition::Stopping
        } else if member.status.is_unreachable() {
            // Earlier releases would take a new condition for `Normal`, and leave shards to this broker.
            Condition::Withdrawn
        } else {
            *self.0.lock()
        }
    }

    /// Tests the bucket whenever there is a reason.
    pub(super) async fn watch(&self, member: &Member) -> Infallible {
        let key = format!("test/{}", member.options.node.id);
        let store = member.bucket.name();
        let mut failing_since = None;
        loop {
            let has_doubts = timeout(TEST_INTERVAL, member.bucket.doubts.notified()).await.is_ok();
            if member.database.is_full() {
                self.await_space(member).await;
                failing_since = None;
            }
            let is_asked = others_are(member, Condition::Failing) || others_are(member, Condition::Withdrawn);
            if !(has_doubts || is_asked || failing_since.is_some()) {
                self.set(member, Condition::Normal);
                report(member, None);
                continue;
            }
            // Only a proof from before this test shows that the failure is this broker's own.
            let began = Instant::now();
            let was_proven = others_are(member, Condition::Proven);
            let test = member.bucket.objects.test(&key);
            let error = match timeout(TEST_MAX, test).await {
                Ok(Ok(())) => None,
                Ok(Err(error)) => Some(error.to_string()),
                Err(_) => Some(format!("no answer within {TEST_MAX:?}")),
            };
            failing_since = error.as_ref().and(failing_since.or(Some(began)));
            let was_failing = member.bucket.is_failing();
            match error {
                None => {
                    self.set(member, Condition::Proven);
                    report(member, None);
                }
                Some(error) if failing_since.is_some_and(|since| since.elapsed() >= FAILING_AFTER) => {
                    report(member, Some(format!("the {store} fails, so large batches are refused: {error}")));
                    let is_alone = was_failing && was_proven && others_are(member, Condition::Proven);
                    let is_withdrawn = is_alone || *self.0.lock() == Condition::Withdrawn;
                    self.set(member, if is_withdrawn { Condition::Withdrawn } else { Condition::Failing });
                }
                Some(_) => self.set(member, Condition::Normal),
            }
            if has_doubts {
                sleep(TEST_INTERVAL).await;
            }
        }
    }

    /// A full database fails for all brokers, so none withdraws.
    async fn await_space(&self, member: &Member) {
        report(member, Some("the disk of the database is full, so records are refused".into()));
        self.set(member, Condition::Failing);
        while member.database.is_full() {
            sleep(TEST_INTERVAL).await;
        }
        self.set(member, Condition::Normal);
    }

    fn set(&self, member: &Member, condition: Condition) {
        if std::mem::replace(&mut *self.0.lock(), condition) != condition {
            member.bucket.set_failing(matches!(condition, Condition::Failing | Condition::Withdrawn));
            member.status.heartbeat_now.notify_one();
        }
    }
}

/// Publishes the failure of a test, or else that of real calls.
fn report(member: &Member, failure: Option<String>) {
    let case = failure
        .or_else(|| member.bucket.lasting_failure())
        .map(|why| member.bucket.with_doctor(Case::of_broker(&why)));
    member.conditions.set(&BUCKET_FAILS, Vec::from_iter(case));
    let renewal = member.bucket.objects.renewal_failure().map(|why| Case::of_broker(&why));
    member.conditions.set(&BUCKET_CREDENTIALS_NOT_RENEWED, Vec::from_iter(renewal));
}

fn others_are(member: &Member, condition: Condition) -> bool {
    let Some(incarnation) = member.state.incarnation() else { return false };
    incarnation
        .roster
        .borrow()
        .brokers
        .iter()
        .any(|row| row.incarnation != incarnation.id && row.condition == condition)
}
