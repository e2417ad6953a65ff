//! Scaling under load, and the leaders of new partitions.

use ottla_testing_internal::{Signal, eventually};

use super::{deployment::Deployment, load::Load};

/// The numbers of partitions that the brokers lead in the topics whose names match a pattern, in order.
fn led(deployment: &Deployment, pattern: &str) -> String {
    let query = format!(
        "SELECT count(*) FROM ottla.log JOIN ottla.topic ON topic.id = log.topic JOIN ottla.shard ON shard.id = log.id % 1024
         WHERE name ~ '{pattern}' AND owner IS NOT NULL GROUP BY owner ORDER BY 1"
    );
    Vec::from_iter(deployment.sql(&query).split_whitespace()).join("/")
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn new_brokers_get_their_share_of_partitions_and_traffic() {
    let mut deployment = Deployment::prepare(3, "64MiB");
    deployment.arguments = &["--set", "cluster.balance.interval.ms=500"];
    let later = deployment.brokers.split_off(1);
    deployment.start_missing();
    let load = Load::start(&deployment);
    deployment.ask(0, "topic create idle --partitions 6");
    let has_facts =
        "SELECT count(*) FROM ottla.fact WHERE name IN ('plan', 'traffic:1') AND length(value) > 9";
    assert!(eventually(|| deployment.sql(has_facts).trim() == "2"));

    deployment.brokers.extend(later);
    deployment.start_missing();
    let shares = || [led(&deployment, "."), led(&deployment, "large")];
    assert!(eventually(|| shares() == ["4/4/4", "1/1/1"]), "{:?}", shares());
    load.await_progress();
    load.finish();

    // Each broker creates one of the topics.
    for broker in 0..3 {
        deployment.ask(broker, &format!("topic create new-{broker} --partitions 2"));
    }
    assert_eq!(led(&deployment, "new"), "2/2/2");
    assert_eq!(deployment.sql("SELECT count(DISTINCT id % 1024) FROM ottla.log").trim(), "18");
    deployment.brokers[0].end(Signal::KILL);
    assert!(eventually(|| led(&deployment, ".") == "9/9"), "{}", led(&deployment, "."));
    deployment.check_storage();
}
