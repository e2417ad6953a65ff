//! Failed work and refused requests raise conditions, and those end again.

use std::time::Duration;

use ottla_engine::settings::{Brokers, SettingChange, SettingChanges};
use ottla_protocol::messages::{init_producer_id::InitProducerIdRequest, list_groups::ListGroupsRequest};
use ottla_storage::{SettingsOwner, StateStoreError};
use ottla_testing_internal::{TestBroker, eventually};

use crate::share_groups::configure;

#[test]
fn only_a_lasting_failure_is_a_condition() {
    let (broker, clock) = TestBroker::with_clock(&[]);
    broker.memory_storage().groups().fail(Some(StateStoreError::DiskFull));
    let cases = [0, 1, 1, 5, 100, 5, 5].map(|seconds| {
        clock.advance(Duration::from_secs(seconds));
        broker.client().call(0, &ListGroupsRequest::default());
        broker.cases("work-fails").iter().filter(|it| it.starts_with("listing groups")).count()
    });
    assert_eq!(cases, [0, 0, 0, 0, 0, 0, 1]);
    broker.memory_storage().groups().fail(None);
    broker.expect_passing_case(&clock, "work-fails", "is full");
}

#[test]
fn a_failed_task_is_a_condition_until_it_succeeds() {
    let broker = TestBroker::start(&["transaction.remove.expired.transaction.cleanup.interval.ms=20"]);
    broker.memory_storage().groups().fail(Some(StateStoreError::DiskFull));
    broker.expect_case("task-failed", "deleting expired transactional ids");
    broker.memory_storage().groups().fail(None);
    assert!(eventually(|| broker.cases("task-failed").is_empty()));
}

#[test]
fn a_request_beyond_a_limit_names_the_setting() {
    let (broker, clock) = TestBroker::with_clock(&[]);
    let request = InitProducerIdRequest {
        transactional_id: Some("a".into()),
        transaction_timeout_ms: i32::MAX,
        ..Default::default()
    };
    broker.client().call(1, &request);
    broker.expect_passing_case(&clock, "refused-requests", "transaction.max.timeout.ms");
}

#[test]
fn paused_retention_is_a_condition_until_it_resumes() {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory(dir.path(), &[]);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    for (change, cases) in [(SettingChange::Set("true".into()), 1), (SettingChange::Reset, 0)] {
        let changes = SettingChanges::Some(vec![("log.retention.paused".into(), change)]);
        runtime.block_on(broker.broker().controller().alter_broker(Brokers::All, changes, false)).unwrap();
        assert_eq!(broker.cases("retention-paused").len(), cases);
    }
}

#[test]
fn an_invalid_stored_setting_is_a_condition_until_it_is_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let name = "share.delivery.count.limit";
    let broker = TestBroker::in_directory(dir.path(), &[]);
    let owner = SettingsOwner::Group("q".into());
    let invalid = [(name.into(), "many".into())].into();
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    assert!(runtime.block_on(broker.storage().settings().replace_settings(owner, invalid, 0)).unwrap());
    drop(broker);
    let broker = TestBroker::in_directory(dir.path(), &[]);
    broker.expect_case("ignored-settings", name);
    configure(&mut broker.client(), &[(name, "3")]);
    assert_eq!(broker.cases("ignored-settings"), [""; 0]);
}
