//! Three brokers over Postgres and S3. They are killed, stopped and cut off while all clients run.

use rustix::process::Signal;

use super::{
    connection::Target,
    events::{Event, History},
    run::Run,
    workload::{conclude, load, prepare},
};
use crate::cluster::deployment::Deployment;

/// The faults in one history.
const FAULTS: usize = 4;

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn brokers_fail() {
    Run::each_seed(|run, dice| {
        let mut world = Deployment::start(3);
        let history = History::default();
        let addresses = world.addresses();
        let target = Target { cluster: &addresses, ..Target::new(addresses[0]) };
        prepare(target, &history);
        for _ in 0..FAULTS {
            load(target, &history, dice, 50 + dice.below(300), || {
                let broker = &mut world.brokers[dice.below(3)];
                match dice.below(4) {
                    0 => _ = broker.end(Signal::TERM),
                    1 => broker.to_postgres.cut(),
                    _ => _ = broker.end(Signal::KILL),
                }
                let goal = history.len() + 100;
                assert!(ottla_testing_internal::eventually(|| history.len() >= goal), "the clients go on");
                world.start_missing();
            });
            history.record(Event::Crashed { may_lose: false });
        }
        conclude(&mut target.connect(), &history);
        run.check("cluster", &history.into_events());
        world.check_storage();
    });
}
