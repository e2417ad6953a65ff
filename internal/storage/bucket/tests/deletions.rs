//! The bucket lists the deleted topics for as long as it has them.

use std::time::Duration;

use ottla_conformance as conformance;
use ottla_simulator::simulate;
use ottla_storage::Storage;
use ottla_storage_bucket::cuts::{Target, deleted_topics};

use crate::harness::{Machine, block_on, pass_seconds};

#[test]
fn a_deletion_is_listed_despite_a_crash_until_its_last_moment_expires() {
    simulate(1, |seed| {
        let machine = Machine::new(seed);
        let topic = conformance::topic(1, 1);
        let store = machine.open();
        let log = store.create(1);
        store.append(log, "a");
        store.cut();
        pass_seconds(1);
        assert!(block_on(store.storage.topics().mark_all_deleting(vec![topic.id])).unwrap());
        pass_seconds(1);
        drop(store);
        assert_eq!(deleted_topics(&machine.bucket()).unwrap(), []);

        let store = machine.open();
        let [deleted] = &deleted_topics(&machine.bucket()).unwrap()[..] else { panic!() };
        assert_eq!((&deleted.name, deleted.id, deleted.partitions), (&topic.name, topic.id, 1));
        assert_eq!(machine.restore(Target::At(deleted.time)).unwrap().values(log), ["a"]);
        store.create(2);
        store.cut();
        let lists = || machine.sim.keys().iter().filter(|key| key.starts_with("deleted/")).count();
        assert_eq!(lists(), 1);
        machine.clock.shift.advance(Duration::from_hours(25));
        pass_seconds(5);
        assert_eq!((deleted_topics(&machine.bucket()).unwrap(), lists()), (Vec::new(), 0));
    });
}
