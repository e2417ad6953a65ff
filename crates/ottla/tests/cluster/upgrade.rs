//! A cluster of the last release changes its binary broker by broker, under load. `.ci/long upgrade` runs these tests.

use std::{env, path::PathBuf};

use ottla_testing_internal::eventually;
use rustix::process::Signal;

use super::{deployment::Deployment, faults::Trial};

/// Counts the brokers that have the row which the guard against older releases asks for.
const ADMITTED_BROKERS: &str =
    "SELECT count(*) FROM ottla.broker JOIN ottla.counter ON name = 'lends:' || node AND value = life";

#[test]
#[ignore = "needs an older binary: run .ci/long upgrade"]
fn no_record_is_lost_and_no_group_rebalances() {
    upgrade(Deployment::prepare(3, "64MiB")).finish();
}

#[test]
#[ignore = "needs an older binary: run .ci/long upgrade"]
fn without_a_bucket_no_record_is_lost_and_space_is_freed() {
    let mut deployment = Deployment::prepare(3, "64MiB");
    deployment.bucket.clear();
    let trial = upgrade(deployment);
    for query in [
        "SELECT count(*) > 0 FROM blob WHERE chunk_table > 0",
        // A table was used and truncated.
        "SELECT count(*) > 0 FROM pg_class WHERE relname ~ '^chunk_[0-9]+$' AND relfilenode <> oid",
    ] {
        assert!(eventually(|| trial.deployment.sql(query) == "t"), "{query}");
    }
    trial.finish();
}

fn upgrade(mut deployment: Deployment) -> Trial {
    let old =
        PathBuf::from(env::var_os("OTTLA_OLD_BINARY").expect("OTTLA_OLD_BINARY names the older release"));
    deployment.brokers.iter_mut().for_each(|broker| broker.binary = Some(old.clone()));
    deployment.start_missing();
    let mut trial = Trial::on(deployment);
    // Each release takes over from the other after a stop and after a crash. One broker goes back on the way.
    for (at, signal, is_new, new_brokers) in [
        (0, Signal::TERM, true, "1"),
        (0, Signal::KILL, false, "0"),
        (0, Signal::TERM, true, "1"),
        (1, Signal::KILL, true, "2"),
        (0, Signal::TERM, true, "2"),
        (2, Signal::TERM, true, "3"),
        (1, Signal::KILL, true, "3"),
    ] {
        let stall = trial.survive(
            |it| assert_eq!(it.brokers[at].end(signal), (signal == Signal::TERM).then_some(0)),
            |it| it.brokers[at].binary = (!is_new).then(|| old.clone()),
        );
        assert_eq!(trial.deployment.sql(ADMITTED_BROKERS).trim(), "3");
        println!(
            "{signal:?} to broker {}: a stall of {:.2?}, then {new_brokers} new brokers",
            at + 1,
            stall.all
        );
    }
    trial
}
