//! The clients continue with a broker that is restored from the bucket, once for each cut.

use ottla_mqtt::{MqttConfig, Routes};
use ottla_simulator::simulate;
use ottla_storage_local::{Options, Sorting};
use ottla_testing_internal::{
    Setup,
    mqtt::device::{Device, TOPICS},
};

use super::{
    bucket::{Moment, Site},
    connection::Target,
    events::{Event, History},
    machine::{Durability, Machine},
    run::{Dice, Run},
    workload::{conclude, load, prepare},
};

#[test]
fn transactions() {
    Run::simulate(|run, dice| {
        restore_each_cut(run, dice, Machine::new(dice.pick(&[Durability::Fsync, Durability::Os])).options);
    });
}

#[test]
fn transactions_with_unsorted_records() {
    Run::simulate(|run, dice| {
        restore_each_cut(
            run,
            dice,
            Machine::with_sorting(dice.pick(&[Sorting::Never, Sorting::Random])).options,
        );
    });
}

/// The broker cuts before each packet of the device, and may still work on the earlier ones then.
#[test]
fn mqtt_sessions() {
    simulate(1, |seed| {
        let mqtt = MqttConfig::new(Routes::new(Vec::new(), "mqtt").unwrap());
        let setup = Setup { mqtt: Some(mqtt), ..Setup::default() };
        let site = Site { options: Machine::new(Durability::Fsync).options, setup, dice: &Dice::new(seed) };
        let host = site.start();
        let mut states = Vec::new();
        let persist = |device: &Device| {
            states.push((host.cut(site.dice.one_in(4)), device.clone()));
            true
        };
        assert_eq!(Device::new(5, "n/#", 2).run(host.broker.mqtt_address(), 4, persist), Ok(true));
        for (cut, mut device) in states.into_iter().step_by(Run::sample_or_full(5, 1)) {
            let restored = site.restore(&host.store, cut);
            let total = device.published + TOPICS;
            assert_eq!(device.run(restored.broker.mqtt_address(), total, |_| true), Ok(true), "cut {cut}");
        }
    });
}

/// The second broker takes over at a random cut of the first, so its own cuts refer to the objects of both.
fn restore_each_cut(run: &mut Run, dice: &Dice, options: Options) {
    let site = Site { options, setup: Setup::default(), dice };
    let mut host = site.start();
    let mut history = History::default();
    prepare(Target::new(host.broker.address()), &history);
    for _ in 0..2 {
        let mut moments = Vec::new();
        let events_before_cuts = 50 + dice.below(Run::sample_or_full(100, 500));
        load(Target::new(host.broker.address()), &history, dice, events_before_cuts, || {
            moments = host.cut_at_random(dice, &|| {
                history.record(Event::BackingUp);
                *history.slow_from.lock() = Some(history.len() + 100);
                history.len()
            });
        });
        let store = host.store.clone();
        let events = history.into_events();
        drop(host);
        for moment in moments.iter().step_by(Run::sample_or_full(5, 1)) {
            println!("{moment:?}");
            let restored = site.restore(&store, moment.cut);
            let history = restored_history(&events, *moment);
            conclude(&mut Target::new(restored.broker.address()).connect(), &history);
            run.check(&format!("{moment:?}"), &history.into_events());
        }
        let moment = dice.pick(&moments);
        host = site.take_over(&store, moment.cut);
        history = restored_history(&events, moment);
    }
}

/// The history in which the disk is lost after this cut.
fn restored_history(events: &[Event], moment: Moment) -> History {
    let history = History::default();
    for (at, event) in events[..moment.possible].iter().enumerate() {
        // The checker ignores a refusal, and the other events keep their numbers.
        let is_of_later_cut = at >= moment.certain && matches!(event, Event::BackingUp);
        history.record(if is_of_later_cut { Event::Refused } else { event.clone() });
    }
    history.record(Event::Restored);
    history
}
