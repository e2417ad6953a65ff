//! Tiered logs with default settings, on a disk that is far smaller than one default segment.

use std::{sync::Arc, time::Duration};

use ottla_records::{LogId, Offset};
use ottla_simulator::simulate;
use ottla_storage::{AppendError, Clock, LogSettings, Tiering};
use ottla_storage_local::Sorting;
use ottla_sweep::sample_or_full;
use ottla_testing_internal::SimDisk;

use crate::harness::{Machine, Store, batch, pass_seconds};

const SIZE: u64 = 24 << 20;
const RECORD_BYTES: usize = 64 << 10;
const RECORDS_PER_DISK: usize = SIZE as usize / RECORD_BYTES;

pub fn with_size(machine: Machine, bytes: u64) -> Machine {
    let disk = SimDisk::from_image(SimDisk::recording(machine.path()).image());
    disk.set_size(bytes);
    Machine { disk: Arc::new(disk), ..machine }
}

struct SmallStore {
    store: Store,
    machine: Machine,
    logs: Vec<LogId>,
    written: usize,
}

impl SmallStore {
    fn open(seed: u64, logs: u8, percent: Option<u8>, sorting: Sorting) -> Self {
        let mut machine = with_size(Machine::new(seed), SIZE);
        let options = &mut machine.options;
        options.retention_disk_percent = percent;
        options.wal_max = Some(2 << 20);
        options.sorting = sorting;
        machine.copy.interval = Duration::from_secs(5);
        machine.settings =
            LogSettings { tiering: Some(Tiering::default()), is_expendable: true, ..LogSettings::default() };
        let store = machine.open();
        Self { logs: (1..=logs).map(|topic| store.create(topic)).collect(), store, machine, written: 0 }
    }

    /// Writes to the logs in turn, 1 MiB a second.
    fn write(&mut self, records: usize) -> Result<(), AppendError> {
        for _ in 0..records {
            let log = self.logs[self.written % self.logs.len()];
            self.store.try_append(log, batch(self.machine.clock.wall(), None, &value(self.written)))?;
            self.written += 1;
            if self.written.is_multiple_of(16) {
                pass_seconds(1);
            }
        }
        Ok(())
    }

    fn check(&self) {
        for (first, log) in self.logs.iter().enumerate() {
            let expected = (first..self.written).step_by(self.logs.len()).map(value);
            assert!(self.store.values(*log).into_iter().eq(expected), "log {log}");
        }
        assert_eq!(self.store.cases("retention-fails"), [""; 0]);
    }
}

fn value(number: usize) -> String {
    format!("{number:8}").repeat(RECORD_BYTES / 8)
}

#[test]
fn topics_outgrow_the_disk_without_a_refused_write() {
    let cases = [(1, Sorting::ByLoad), (20, Sorting::ByLoad), (3, Sorting::Never)];
    for &(logs, sorting) in sample_or_full(&cases[..1], &cases) {
        simulate(1, move |seed| {
            let mut small = SmallStore::open(seed, logs, None, sorting);
            assert_eq!(small.write(2 * RECORDS_PER_DISK), Ok(()), "{logs} logs");
            small.check();
            let local: u64 = small.logs.iter().map(|log| small.store.log(*log).local_size()).sum();
            // Without sorting, the reserve takes another 3 MiB, and these large batches fill only two thirds of a sealed file.
            let least = if matches!(sorting, Sorting::Never) { SIZE / 5 } else { SIZE / 4 };
            assert!(local > least, "the newest records stay, but {logs} logs have {local} bytes");
        });
    }
}

#[test]
fn a_disk_that_an_outage_has_filled_recovers_with_all_records() {
    for percent in sample_or_full(vec![None], vec![None, Some(75)]) {
        simulate(1, move |seed| {
            let mut small = SmallStore::open(seed, 3, percent, Sorting::ByLoad);
            let untiered = small.store.create(9);
            small
                .store
                .log(untiered)
                .set_settings(LogSettings { is_expendable: true, ..LogSettings::default() });
            ottla_storage::deletion_notes(&*small.store.log(untiered)).set_hold(Offset(i64::MAX));
            for number in 0..32 {
                small.store.append(untiered, &value(number));
            }
            small.machine.sim.set_down(true);
            assert_eq!(small.write(2 * RECORDS_PER_DISK), Err(AppendError::DiskFull));
            pass_seconds(10);
            small.machine.sim.set_down(false);
            pass_seconds(70);
            small.write(RECORDS_PER_DISK).unwrap();
            assert_eq!(small.store.log(untiered).bounds().log_start, Offset::ZERO);
            small.check();
        });
    }
}
