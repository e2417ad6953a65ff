//! Row h: 100,000 disconnected sessions with ten filters each.
//!
//! The row has three phases, with a restart between them. Each phase publishes to all sessions, and then resumes a sample of its own.

use std::net::{SocketAddr, TcpStream};
use std::ops::Range;
use std::time::Instant;

use super::messages::{self, Inbox, Message};
use super::{Figures, RESTARTS};
use crate::Result;
use crate::broker::Broker;
use crate::clients::{self, Session};
use crate::report::grouped;
use crate::wire;

const SESSIONS: usize = 100_000;
/// The sessions that are connected together while the row creates them.
const GROUP: usize = 50;
/// A sample has one in this many sessions.
const SAMPLE_STEP: usize = 1000;
const BROADCAST: &str = "fleet/broadcast";

pub fn measure(broker: &mut Broker, figures: &mut Figures<'_>) -> Result<()> {
    let start = Instant::now();
    let peak = broker.peak_memory_during(|| create(broker.address))?;
    figures.time(
        &format!("time to create {} sessions with ten filters each", grouped(SESSIONS)),
        start.elapsed(),
    );
    figures.memory("peak RssAnon meanwhile", peak);

    let mut peak = broker.peak_memory_during(|| run_phase(broker.address, 0))?;
    for (phase, (stop, signal)) in (1..).zip(RESTARTS) {
        figures.time(&format!("start after {signal}, until MQTT answers"), broker.restart(stop)?);
        peak = peak.max(broker.peak_memory_during(|| run_phase(broker.address, phase))?);
    }
    figures.memory("peak RssAnon while all sessions get messages", peak);
    Ok(())
}

fn create(broker: SocketAddr) -> Result<()> {
    for first in (0..SESSIONS).step_by(GROUP) {
        let sockets = connect(broker, first..first + GROUP, Session::Persistent)?;
        clients::subscribe_to_several(&sockets, 1, |index| filters(first + index))?;
        clients::disconnect(sockets)?;
    }
    Ok(())
}

fn run_phase(broker: SocketAddr, phase: usize) -> Result<()> {
    let own = (0..SESSIONS).flat_map(|device| own_messages(device, phase));
    messages::publish(broker, own.chain([broadcast(phase)]))?;
    for device in (phase..SESSIONS).step_by(SAMPLE_STEP) {
        let missed =
            (0..=phase).flat_map(|phase| own_messages(device, phase).into_iter().chain([broadcast(phase)]));
        let mut inbox = Inbox::new(connect(broker, device..device + 1, Session::Resumed)?.remove(0));
        inbox
            .expect(&missed.collect::<Vec<_>>())
            .and_then(|()| inbox.expect_no_more(broker, &command_topic(device, 0)))
            .map_err(|error| format!("device{device} in phase {phase}: {error}"))?;
    }
    Ok(())
}

fn connect(broker: SocketAddr, devices: Range<usize>, session: Session) -> Result<Vec<TcpStream>> {
    let packet = |index| wire::connect(&format!("device{}", devices.start + index), false);
    clients::connect_with(broker, devices.len(), session, packet)
        .map_err(|error| format!("devices {devices:?}: {error}").into())
}

fn filters(device: usize) -> [String; 10] {
    std::array::from_fn(|number| match number {
        8 => format!("devices/{device}/settings/+"),
        9 => BROADCAST.into(),
        _ => command_topic(device, number),
    })
}

fn command_topic(device: usize, number: usize) -> String {
    format!("devices/{device}/commands/{number}")
}

/// One message for a plain filter, and one for the filter with the wildcard.
fn own_messages(device: usize, phase: usize) -> [Message; 2] {
    [command_topic(device, phase), format!("devices/{device}/settings/rate")]
        .map(|topic| Message::new(topic, phase))
}

fn broadcast(phase: usize) -> Message {
    Message::new(BROADCAST.into(), phase)
}
