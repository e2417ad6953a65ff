//! The disk stops answering: producers wait, and their network thread goes on.

use std::path::Path;

use ottla_protocol::{ErrorCode, messages::api_versions::ApiVersionsRequest};
use ottla_storage_local::Options;
use ottla_testing_internal::{MachineImage, Setup, SimMachine, eventually};

use crate::{
    share_groups::records,
    support::{batch, create, produce, produce_request},
};

#[test]
fn fetches_and_health_checks_go_on_while_the_write_of_a_busy_wal_hangs() {
    let options = Options { wal_file_bytes: 1 << 20, ..Options::default() };
    let machine =
        SimMachine::start(MachineImage::default(), &options, &Setup { threads: 1, ..Setup::default() });
    let producer = &mut machine.broker().client();
    let topic = &create(producer, "orders", 1);
    for offset in 0..50 {
        assert_eq!(produce(producer, 9, topic, 0, &batch(&["early"])).base_offset, offset);
    }
    machine.disk().hold_writes(Path::new("/"));
    let held = producer.send(9, &produce_request(9, topic, &[(0, batch(&["held"]))]));
    assert!(eventually(|| machine.disk().holds_a_write()));

    let other = &mut machine.broker().client();
    // `ottla health` sends this request.
    let health = other.try_call(0, &ApiVersionsRequest::default());
    let seen =
        health.ok().map(|it| (it.error_code, records(other, "orders", 50).len(), producer.has_answer()));
    machine.disk().release_writes();
    assert_eq!(seen, Some((ErrorCode::NONE, 50, false)));
    assert_eq!(producer.receive(held).responses[0].partition_responses[0].base_offset, 50);
}
