//! The row `rebalance`: how long a large group takes to settle, at first and after one more member has joined. Measured
//! with both group protocols.
//!
//! Each member is a separate client with its own connection, and behaves like Java's consumer. It has one
//! request in flight, sends the next heartbeat one interval after the last request, and acts on responses
//! immediately. Members have no records, so they release partitions immediately.

mod classic;
mod consumer;

use std::time::{Duration, Instant};

use ottla_bench_harness::{
    broker::{Broker, Kind},
    failure::{Doing, Result},
};

pub use self::classic::Member;
use crate::{
    calls::Calls,
    client::{Client, Topic, await_groups, create_topic},
    frames::groups,
    rows::{Context, Figures, Reading},
};

const MEMBERS: usize = 500;
const PARTITIONS: i32 = 5000;
/// How long a group may take to settle.
const PATIENCE: Duration = Duration::from_secs(180);

/// The clients of one protocol: their requests, and how they react to responses.
trait Clients {
    /// The first request of a client.
    fn join(&mut self, client: usize) -> Vec<u8>;

    /// Processes a response. Returns the next step of the client.
    fn answered(&mut self, client: usize, answer: &[u8]) -> Result<Next>;

    /// The heartbeat that a client sends if it has nothing else to do.
    fn heartbeat(&self, client: usize) -> Vec<u8>;

    /// The time from one request to the next heartbeat.
    fn interval(&self) -> Duration;

    /// Whether the first `joined` clients have their final assignments, and each partition has exactly one
    /// owner.
    fn settled(&self, joined: usize) -> Result<bool>;

    /// Describes the current assignments, for the error if a group does not settle.
    fn state(&self, joined: usize) -> String;

    /// The requests with which all members leave.
    fn leave(&self, joined: usize) -> Vec<Vec<u8>>;

    /// The error code of a response to one of these requests.
    fn read_left(&self, answer: &[u8]) -> Result<i16>;
}

/// The next step of a client after a response.
enum Next {
    /// Join again with this request.
    Rejoin(Vec<u8>),
    /// Send this request immediately.
    Send(Vec<u8>),
    /// Wait until the next heartbeat is due.
    Wait,
}

/// The row `rebalance`.
pub fn run(context: &Context, kind: Kind) -> Result<Figures> {
    super::measure(context.start(kind)?, |broker, figures| {
        let topic = Topic::on(broker, "shared", PARTITIONS);
        create_topic(context, broker, &topic)?;
        await_groups(context, broker)?;
        // A round waits 26 s for heartbeats, and Ottla has no code to warm up.
        let rounds = if kind.is_ottla() { 1 } else { context.options.rounds };
        for round in 1..=rounds {
            let group = broker.scoped(&format!("classic-{round}"));
            let clients = classic::Members::new(group, &topic, MEMBERS + 1);
            one_round(context, broker, clients, "classic.", figures)?;
        }
        for round in 1..=rounds {
            let group = broker.scoped(&format!("consumer-{round}"));
            let clients = consumer::Members::new(group, &topic, MEMBERS + 1);
            one_round(context, broker, clients, "consumer.", figures)?;
        }
        Ok(())
    })
}

/// Lets this many members join a classic group, and waits until it has settled.
pub fn form_group(
    context: &Context,
    broker: &Broker,
    name: &str,
    topic: &Topic,
    members: usize,
) -> Result<Vec<Member>> {
    let calls = Calls::connect(broker.addr(), members, &context.interrupted)?;
    let mut group = Group::new(calls, classic::Members::new(name.to_owned(), topic, members));
    (0..members).try_for_each(|_| group.join())?;
    group.until_settled()?;
    Ok(group.clients.members)
}

/// All clients join, then one more, and then all leave. Later rounds replace the figures of earlier ones.
fn one_round(
    context: &Context,
    broker: &Broker,
    clients: impl Clients,
    prefix: &str,
    figures: &mut Figures,
) -> Result<()> {
    context.settle()?;
    let calls = Calls::connect(broker.addr(), MEMBERS + 1, &context.interrupted)?;
    let mut group = Group::new(calls, clients);
    let mut set = |name: &str, value: f64| figures.set(format!("{prefix}{name}"), value);

    let before = Reading::take(context, broker)?;
    let started = Instant::now();
    for _ in 0..MEMBERS {
        group.join()?;
    }
    set("first_ms", group.until_settled()?.duration_since(started).as_secs_f64() * 1e3);
    let used = Reading::take(context, broker)?.since(before);
    set("first_cpu_ms", used.broker_cpu.as_secs_f64() * 1e3);

    let before = Reading::take(context, broker)?;
    group.spread()?;
    let used = Reading::take(context, broker)?.since(before);
    set("steady_cpu_percent", used.broker_cpu.as_secs_f64() / group.clients.interval().as_secs_f64() * 1e2);

    let before = Reading::take(context, broker)?;
    let started = Instant::now();
    group.join()?;
    let settled = group.until_settled()?;
    set("join_ms", settled.duration_since(started).as_secs_f64() * 1e3);
    set("join_rest_ms", settled.duration_since(group.last_join.max(group.last_beat)).as_secs_f64() * 1e3);
    let answered = group.first_answer.map_or(f64::NAN, |at| at.duration_since(started).as_secs_f64() * 1e3);
    set("join_answer_ms", answered);
    let used = Reading::take(context, broker)?.since(before);
    set("join_cpu_ms", used.broker_cpu.as_secs_f64() * 1e3);
    set("generator_join_cpu_ms", used.own_cpu.as_secs_f64() * 1e3);
    group.leave(broker)
}

/// A group of clients, of which some have joined.
struct Group<'a, C> {
    calls: Calls<'a>,
    clients: C,
    /// When each client sends its next heartbeat. `None` while it has a request in flight.
    due: Vec<Option<Instant>>,
    /// When any client last sent a request to join.
    last_join: Instant,
    /// When the last client to join last sent a regular heartbeat.
    last_beat: Instant,
    /// When the last client to join got its first response.
    first_answer: Option<Instant>,
}

impl<'a, C: Clients> Group<'a, C> {
    fn new(calls: Calls<'a>, clients: C) -> Group<'a, C> {
        let now = Instant::now();
        Group { calls, clients, due: Vec::new(), last_join: now, last_beat: now, first_answer: None }
    }

    /// Lets one more client join.
    fn join(&mut self) -> Result<()> {
        let client = self.due.len();
        self.due.push(None);
        self.last_join = Instant::now();
        self.first_answer = None;
        let frame = self.clients.join(client);
        self.calls.send(client, client, &frame)
    }

    /// Sends all requests that are due, and processes responses.
    fn turn(&mut self) -> Result<()> {
        let now = Instant::now();
        let mut wake = now + Duration::from_secs(1);
        for client in 0..self.due.len() {
            match self.due[client] {
                Some(due) if due <= now => {
                    self.due[client] = None;
                    if client + 1 == self.due.len() {
                        self.last_beat = now;
                    }
                    let frame = self.clients.heartbeat(client);
                    self.calls.send(client, client, &frame)?;
                }
                Some(due) => wake = wake.min(due),
                None => {}
            }
        }
        for answer in self.calls.wait(wake)? {
            let client = answer.tag;
            if client + 1 == self.due.len() {
                self.first_answer.get_or_insert(answer.at);
            }
            match self.clients.answered(client, &answer.frame)? {
                Next::Rejoin(frame) => {
                    self.last_join = Instant::now();
                    self.calls.send(client, client, &frame)?;
                }
                Next::Send(frame) => self.calls.send(client, client, &frame)?,
                Next::Wait => self.due[client] = Some(answer.sent + self.clients.interval()),
            }
        }
        Ok(())
    }

    /// Continues until the group has settled. Returns when that was.
    fn until_settled(&mut self) -> Result<Instant> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            self.turn()?;
            let joined = self.due.len();
            if self.clients.settled(joined)? {
                return Ok(Instant::now());
            }
            if Instant::now() >= deadline {
                let state = self.clients.state(joined);
                return Err(
                    format!("the group has not settled within {} s: {state}", PATIENCE.as_secs()).into()
                );
            }
        }
    }

    /// Continues for one interval. In this time, the heartbeats of all clients are distributed evenly, as in
    /// a group that has grown slowly.
    ///
    /// There are no heartbeats in the first and last twentieth of the interval, because another client joins
    /// at its end. All other clients learn of the join after that, and release their partitions before the
    /// next heartbeat of the new client. Otherwise, both would depend on chance, and could take one more
    /// interval.
    fn spread(&mut self) -> Result<()> {
        while self.due.iter().any(Option::is_none) {
            self.turn()?;
        }
        let start = Instant::now();
        let interval = self.clients.interval();
        let clients = self.due.len() as u32;
        for (client, due) in self.due.iter_mut().enumerate() {
            *due = Some(start + interval / 20 + interval * 9 / 10 * client as u32 / clients);
        }
        while start.elapsed() < interval {
            self.turn()?;
        }
        Ok(())
    }

    fn leave(self, broker: &Broker) -> Result<()> {
        drop(self.calls);
        let mut client = Client::connect(broker.addr(), Duration::from_secs(60)).doing("connect")?;
        for frame in self.clients.leave(self.due.len()) {
            let answer = client.call(&frame).doing("leave the group")?;
            groups::expect_none("leave the group", self.clients.read_left(&answer)?)?;
        }
        Ok(())
    }
}

/// The owner of each partition. Fails if a partition has two owners or does not belong to the topic.
fn owners<'a>(owned: impl Iterator<Item = &'a [i32]>) -> Result<Vec<Option<usize>>> {
    let mut owners = vec![None; PARTITIONS as usize];
    for (client, partitions) in owned.enumerate() {
        for &partition in partitions {
            let slot = usize::try_from(partition).ok().and_then(|index| owners.get_mut(index));
            match slot {
                Some(slot @ None) => *slot = Some(client),
                Some(Some(other)) => {
                    return Err(format!("members {other} and {client} both own partition {partition}").into());
                }
                None => return Err(format!("member {client} was given partition {partition}").into()),
            }
        }
    }
    Ok(owners)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_with_two_owners_is_an_error() {
        let owned: [&[i32]; 2] = [&[0, 4999], &[1]];
        let found = owners(owned.into_iter()).unwrap();
        assert_eq!((found[0], found[1], found[2], found[4999]), (Some(0), Some(1), None, Some(0)));
        let twice: [&[i32]; 2] = [&[0], &[1, 0]];
        assert!(owners(twice.into_iter()).unwrap_err().to_string().contains("0 and 1 both own partition 0"));
        for wrong in [-1, 5000] {
            assert!(owners([&[wrong][..]].into_iter()).is_err());
        }
    }
}
