//! Three brokers register schemas at once.

use ottla_testing_internal::eventually;
use rustix::process::Signal;

use super::deployment::{Broker, Deployment};
use crate::http::registry::{assert_has_all, register_across_kill};

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn no_id_has_two_schemas_and_a_kill_loses_none() {
    let mut deployment = Deployment::prepare(3, "64MiB");
    deployment.arguments = &["--registry", "127.0.0.1:0"];
    deployment.start_missing();
    let urls = Vec::from_iter(deployment.brokers.iter().map(url));
    let names = register_across_kill(&urls, || assert_eq!(deployment.brokers[0].end(Signal::KILL), None));
    deployment.start_missing();
    deployment.brokers.iter().for_each(|broker| assert_has_all(&url(broker), &names));
}

fn url(broker: &Broker) -> String {
    let find =
        || broker.output().lines().find_map(|line| Some(line.strip_prefix("  registry ")?.trim().to_owned()));
    assert!(eventually(|| find().is_some()));
    find().unwrap()
}
