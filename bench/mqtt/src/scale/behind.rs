//! Row i: the broker's CPU time when sessions return that are 500,000 records behind.
//!
//! The log is the same for one session and for fifty. Only the number of sessions differs.

use std::time::{Duration, Instant};

use super::messages::{self, Inbox, Message};
use super::{Figures, with_ottla};
use crate::broker::Broker;
use crate::clients::{self, Session};
use crate::{Options, PATIENCE, Result};

const RECORDS: usize = 500_000;
const SESSIONS: usize = 50;
const RATIO_MAX: f64 = 2.0;

pub fn measure(options: &Options, figures: &mut Figures<'_>) -> Result<()> {
    for (name, log) in [("commands around a gap", with_gap()), ("commands spread evenly", spread())] {
        let one = with_ottla(options, |broker| catch_up(broker, &log, 1))?;
        figures.time(&format!("{name}: CPU time for one session"), one);
        let all = with_ottla(options, |broker| catch_up(broker, &log, SESSIONS))?;
        figures.time(&format!("{name}: CPU time for {SESSIONS} sessions"), all);
        let ratio = all.div_duration_f64(one);
        let target = format!("≤ {RATIO_MAX}x");
        figures.with_target(&format!("{name}: ratio"), &format!("{ratio:.2}x"), &target, ratio <= RATIO_MAX);
    }
    Ok(())
}

/// For each record, the session that it is a command for, if any.
type Log = Vec<Option<usize>>;

/// Each session has 1,001 commands before the foreign records, and one after them.
fn with_gap() -> Log {
    let commands = |count| (0..count * SESSIONS).map(|number| Some(number % SESSIONS));
    commands(1001).chain(std::iter::repeat_n(None, RECORDS)).chain(commands(1)).collect()
}

/// Each session has 2,000 of the records, at equal distances.
fn spread() -> Log {
    (0..RECORDS).map(|number| Some(number % (RECORDS / 2000)).filter(|session| *session < SESSIONS)).collect()
}

/// Returns the broker's CPU time from the return of the sessions until they have all their commands.
fn catch_up(broker: &Broker, log: &Log, sessions: usize) -> Result<Duration> {
    let sockets = clients::connect(broker.address, "device", sessions, Session::Persistent)?;
    clients::subscribe(&sockets, 1, command_topic)?;
    clients::disconnect(sockets)?;
    messages::publish(broker.address, (0..log.len()).map(|number| message(log, number)))?;
    let commands_of = |session| -> Vec<_> {
        (0..log.len())
            .filter(|number| log[*number] == Some(session))
            .map(|number| message(log, number))
            .collect()
    };
    let commands: Vec<_> = (0..sessions).map(commands_of).collect();
    wait_until_idle(broker)?;

    let before = broker.cpu_time()?;
    let sockets = clients::connect(broker.address, "device", sessions, Session::Resumed)?;
    let mut inboxes: Vec<_> = sockets.into_iter().map(Inbox::new).collect();
    std::thread::scope(|scope| {
        let readers: Vec<_> = inboxes
            .iter_mut()
            .zip(&commands)
            .map(|(inbox, commands)| {
                scope.spawn(|| inbox.expect(commands).map_err(|error| error.to_string()))
            })
            .collect();
        readers.into_iter().try_for_each(|reader| reader.join().map_err(|_| "a reader panicked")?)
    })?;
    let time = broker.cpu_time()? - before;

    for (session, inbox) in inboxes.into_iter().enumerate() {
        inbox.expect_no_more(broker.address, &command_topic(session))?;
    }
    Ok(time)
}

/// Waits until the broker uses less than 2% of a core, so that the measurement omits the work that publishing has left.
fn wait_until_idle(broker: &Broker) -> Result<()> {
    const INTERVAL: Duration = Duration::from_millis(500);
    let start = Instant::now();
    while start.elapsed() < PATIENCE {
        let before = broker.cpu_time()?;
        std::thread::sleep(INTERVAL);
        if broker.cpu_time()? - before < INTERVAL / 50 {
            return Ok(());
        }
    }
    Err(format!("the broker is still busy {PATIENCE:?} after the last message").into())
}

fn message(log: &Log, number: usize) -> Message {
    Message::new(log[number].map_or_else(|| format!("devices/{}/data", number % 1000), command_topic), number)
}

fn command_topic(session: usize) -> String {
    format!("devices/{session}/set")
}
