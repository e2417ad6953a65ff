//! Row j: a million retained topics.

use std::net::{SocketAddr, TcpStream};
use std::time::Instant;

use super::messages::{self, Inbox, Message};
use super::{Figures, RESTARTS};
use crate::Result;
use crate::broker::Broker;
use crate::clients::{self, Session};
use crate::report::grouped;

const TOPICS: usize = 1_000_000;
/// The topic that gets a second message.
const UPDATED: usize = TOPICS / 2;

pub fn measure(broker: &mut Broker, figures: &mut Figures<'_>) -> Result<()> {
    let start = Instant::now();
    let peak =
        broker.peak_memory_during(|| messages::publish(broker.address, (0..TOPICS).map(first_message)))?;
    figures.time(&format!("time to publish to {} retained topics", grouped(TOPICS)), start.elapsed());
    figures.memory("peak RssAnon meanwhile", peak);
    broker.check_taken(TOPICS as u64)?;

    let start = Instant::now();
    messages::publish(broker.address, [last_message(UPDATED)])?;
    let stale = read_update(broker.address)?;
    figures.time("time to update one topic and read it back", start.elapsed());
    figures.with_target("stale values before the update", &stale.to_string(), "0", stale == 0);

    let start = Instant::now();
    let peak = broker.peak_memory_during(|| read_all(broker.address))?;
    figures.time("time until a `#` subscriber has all", start.elapsed());
    figures.memory("peak RssAnon meanwhile", peak);

    for (stop, signal) in RESTARTS {
        figures.time(&format!("start after {signal}, until MQTT answers"), broker.restart(stop)?);
        read_all(broker.address).map_err(|error| format!("after {signal}: {error}"))?;
    }
    Ok(())
}

/// A new subscriber of the updated topic must get the update. Returns the number of messages before it.
fn read_update(broker: SocketAddr) -> Result<usize> {
    let update = last_message(UPDATED);
    let mut inbox = Inbox::new(subscriber(broker, &update.topic)?);
    let first = inbox.next()?;
    if first == update {
        return Ok(0);
    }
    // A broker that is still behind with the retained messages sends the update as an ordinary message.
    let stale = first == first_message(UPDATED);
    let update = Message { retain: false, ..update };
    let got = if stale { inbox.next()? } else { first };
    if got == update { Ok(stale.into()) } else { Err(format!("expected {update:?}, got {got:?}").into()) }
}

/// A new subscriber must get the last message of each topic once, in any order.
fn read_all(broker: SocketAddr) -> Result<()> {
    let mut inbox = Inbox::new(subscriber(broker, "#")?);
    let mut seen = vec![false; TOPICS];
    for count in 0..TOPICS {
        let got = inbox.next().map_err(|error| format!("after {count} retained messages: {error}"))?;
        let index = got.number % TOPICS;
        if got != last_message(index) || std::mem::replace(&mut seen[index], true) {
            return Err(format!("{got:?} is wrong or repeated").into());
        }
    }
    inbox.expect_no_more(broker, "end")
}

fn subscriber(broker: SocketAddr, filter: &str) -> Result<TcpStream> {
    let mut sockets = clients::connect(broker, "subscriber", 1, Session::Clean)?;
    clients::subscribe(&sockets, 1, |_| filter.into())?;
    Ok(sockets.remove(0))
}

fn first_message(index: usize) -> Message {
    Message { topic: format!("devices/{index}/state"), number: index, retain: true }
}

fn last_message(index: usize) -> Message {
    Message { number: if index == UPDATED { index + TOPICS } else { index }, ..first_message(index) }
}
