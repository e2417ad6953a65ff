//! The promises of QoS 1 and 2, with lost packets, restarts and power cuts. `OTTLA_SEEDS` makes the tests longer.

use std::{panic::catch_unwind, path::Path, time::Duration};

use ottla_mqtt::MqttConfig;
use ottla_simulator::simulate;
use ottla_storage::{Random, SeededRandom};
use ottla_storage_local::Options;
use ottla_sweep::sample_or_full;
use ottla_testing_internal::{Forgets, MachineImage, NOTHING, Op, Setup, SimMachine, TestBroker};

use crate::{
    device::{Device, TOPICS},
    support::{add_partitions, config, records},
};

fn setup(checkpoint_ms: u64) -> Setup<'static> {
    let mqtt = Some(MqttConfig { checkpoint_interval: Duration::from_millis(checkpoint_ms), ..config() });
    Setup { threads: 1, mqtt, ..Setup::default() }
}

fn options() -> Options {
    Options { arena_bytes: 16 << 20, wal_file_bytes: 64 << 10, wal_max: Some(2 << 20), ..Options::default() }
}

/// Completes a device's work. Each topic then gets one more number, which shows that no earlier one is missing or comes again.
pub fn finish(device: &mut Device, broker: &TestBroker) -> Result<(), String> {
    let total = device.published + TOPICS;
    assert!(device.run(broker.mqtt_address(), total, |_| true)?);
    let stored = Vec::from_iter(
        records(broker, "mqtt").iter().map(|it| it.value.as_ref().unwrap().parse::<u32>().unwrap()),
    );
    match (0..total).find(|number| !stored.contains(number)) {
        Some(lost) => Err(format!("{lost} is not in the log")),
        None => device.check(&stored),
    }
}

#[test]
fn lost_packets_and_restarts_neither_lose_nor_repeat() {
    simulate(4, |seed| {
        let random = SeededRandom::new(seed);
        let dir = tempfile::tempdir().unwrap();
        let filter = if seed % 3 == 0 { "$share/g/n/#" } else { "n/#" };
        let mut device = Device::new([4, 5][seed as usize / 2 % 2], filter, [2, 1][seed as usize % 2]);
        let start =
            || TestBroker::in_directory_with(dir.path(), &setup([2, 60_000][random.next_u64() as usize % 2]));
        let mut broker = start();
        add_partitions(&broker, 3);
        while !device
            .run(broker.mqtt_address(), 200, |_| !random.next_u64().is_multiple_of(12))
            .expect("seed")
        {
            if random.next_u64().is_multiple_of(25) {
                drop(broker);
                broker = start();
            }
        }
        assert_eq!(finish(&mut device, &broker), Ok(()), "seed {seed}");
    });
}

/// Cuts the power at each step of a run, and lets the device go on from what it knew then. Returns the first anomaly.
fn cut_at_each_step(
    mut device: Device,
    checkpoint_ms: u64,
    seed: u64,
    forgets: Forgets<'_>,
) -> Result<usize, String> {
    let machine = SimMachine::start(MachineImage::default(), &options(), &setup(checkpoint_ms));
    let mut states = Vec::new();
    add_partitions(machine.broker(), 3);
    let persist = |device: &Device| {
        machine.disk().mark(states.len() as u64);
        states.push(device.clone());
        true
    };
    assert!(device.run(machine.broker().mqtt_address(), 7, persist)?);
    let recording = machine.stop();
    let steps = Vec::from_iter(
        recording.steps().into_iter().filter_map(|step| Some((step, recording.mark_before(step)?))),
    );
    for (step, mark) in &steps {
        // Each kind of damage to the unfinished write comes in turn.
        let machine =
            SimMachine::start(recording.cut(*step, seed + *step as u64, forgets), &options(), &setup(60_000));
        finish(&mut states[*mark as usize].clone(), machine.broker())
            .map_err(|why| format!("step {step}: {why}"))?;
    }
    Ok(steps.len())
}

#[test]
fn a_power_cut_at_any_step_neither_loses_nor_repeats() {
    simulate(1, |seed| {
        let cases = [("n/#", 2, 60_000), ("n/#", 2, 1), ("$share/g/n/#", 2, 1), ("n/#", 1, 1)];
        for &(filter, qos, checkpoint_ms) in sample_or_full(&cases[1..2], &cases) {
            let steps = cut_at_each_step(Device::new(5, filter, qos), checkpoint_ms, seed, NOTHING);
            assert!(
                steps.as_ref().is_ok_and(|steps| *steps >= 3),
                "{filter} with QoS {qos}, seed {seed}: {steps:?}"
            );
        }
    });
}

#[test]
fn the_checks_catch_a_broker_that_does_not_sync_its_log() {
    let is_wal = |op: &Op, path: &Path| {
        matches!(op, Op::Write { at: 1.., durable: true, .. })
            && path.extension().is_some_and(|it| it == "wal")
    };
    // If a later write happens to survive an earlier one, the start finds the loss.
    match catch_unwind(|| cut_at_each_step(Device::new(5, "n/#", 2), 60_000, 0, &is_wal)) {
        Ok(outcome) => assert!(outcome.is_err()),
        Err(panic) => assert!(panic.downcast::<String>().unwrap().contains("the write-ahead log is damaged")),
    }
}
