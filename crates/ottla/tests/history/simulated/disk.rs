//! One broker on the simulated disk.

use std::time::Duration;

use ottla_storage::PRODUCER_BYTES;
use ottla_testing_internal::{MachineImage, NOTHING, Setup, SimMachine};

use super::{
    clients,
    network::{HOST, Network, port},
    pause, start_log,
};
use crate::history::{
    connection::Target,
    events::{Event, History},
    machine::{Durability, Machine, check_sealing},
    run::{Dice, Run},
};

const POWER_CUTS: usize = 3;

pub fn run(seed: u64) {
    start_log();
    let dice = &Dice::new(seed);
    let history = History::default();
    let network = Network::new(1, dice);
    let mut options = Machine::new(Durability::Fsync).options;
    options.checkpoint_interval = dice.time(1000);
    // The broker forgets evicted producers when it starts. So a run has either evictions or power cuts.
    let evicts = seed % 4 == 1;
    if evicts {
        options.producer_bytes = 10 * PRODUCER_BYTES;
    }
    options.retention_interval = Duration::from_millis(500);
    let start = |image, settings: &[&str]| {
        let setup =
            Setup { settings, advertise: Some((HOST, port(0))), seed: dice.seed(), ..Setup::default() };
        let machine = SimMachine::start(image, &options, &setup);
        network.route(0, Some(machine.address()));
        machine
    };
    let mut machine = start(MachineImage::default(), &[clients::KEEP_RECORDS]);
    clients::prepare(Target::new(machine.address()));
    let mut has_sealed = false;
    let machine = clients::load(&network, &history, dice, || {
        for _ in 0..Run::sample_or_full(1, POWER_CUTS) {
            pause(dice, 3000);
            if dice.one_in(2) {
                machine.disk().set_full(true);
                pause(dice, 1000);
                machine.disk().set_full(false);
                pause(dice, 2000);
            }
            network.route(0, None);
            if evicts {
                network.route(0, Some(machine.address()));
                continue;
            }
            // The clients have seen nothing that is later than this step.
            let first_step = machine.disk().record().ops().len();
            pause(dice, 5);
            let recording = machine.stop();
            has_sealed |= recording.has_sealed();
            let steps = Vec::from_iter(recording.steps().into_iter().filter(|step| *step >= first_step));
            history.record(Event::Crashed { may_lose: false });
            pause(dice, 1000);
            // The operator sometimes forgets the configuration.
            let settings = &[clients::KEEP_RECORDS][..dice.below(2)];
            machine = start(recording.cut(dice.pick(&steps), dice.seed(), NOTHING), settings);
        }
        pause(dice, 1000);
        machine
    });
    clients::check("disk", seed, Target::new(machine.address()), history);
    check_sealing(&options, has_sealed || machine.stop().has_sealed());
}
