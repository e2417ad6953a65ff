//! The monitor of a broker that has neither HTTP nor alerts.

use std::{sync::Arc, thread, time::Duration};

use ottla_protocol::ErrorCode;
use ottla_records::BatchBuilder;
use ottla_storage::{Clock, ManualClock, SeededRandom, SystemClock};
use ottla_storage_local::{Environment, LocalStorage, Options};
use ottla_testing_internal::{Setup, SimDisk, TestBroker, eventually, scratch_dir};

use crate::http::traffic::{create, produce};

#[test]
#[expect(clippy::disallowed_methods, reason = "the monitor samples by the time of the machine")]
fn a_broker_without_http_and_alerts_warns_that_its_disk_is_filling() {
    let dir = scratch_dir();
    let disk = SimDisk::from_image(SimDisk::recording(dir.path()).image());
    disk.set_size(256 << 20);
    let clock = Arc::new(ManualClock::at(SystemClock::new().wall().0));
    let environment = Environment {
        disk: Arc::new(disk),
        clock: clock.clone(),
        random: Arc::new(SeededRandom::new(1)),
        faults: Arc::new(|_| {}),
    };
    let options = Options { arena_bytes: 16 << 20, wal_max: Some(32 << 20), ..Options::default() };
    let storage = LocalStorage::open(environment, dir.path(), &options).unwrap();
    let settings = &["http.listen=off", "log.retention.ms=-1"];
    let broker = TestBroker::over(storage, &Setup { settings, clock: clock.clone(), ..Setup::default() });
    create(&mut broker.client(), "orders", 1);
    assert!(broker.measured("disk-filling").is_empty());

    // The topic grows by 8 MiB an hour. The monitor takes a sample each real second, and needs two.
    assert!(eventually(|| {
        clock.advance(Duration::from_hours(1));
        let mut client = broker.client();
        for _ in 0..16 {
            let answer = client.call(9, &produce("orders", BatchBuilder::new(), 1, &vec![7; 512 << 10]).0);
            assert_eq!(answer.responses[0].partition_responses[0].error_code, ErrorCode::NONE);
        }
        thread::sleep(Duration::from_secs(1));
        !broker.measured("disk-filling").is_empty()
    }));
}
