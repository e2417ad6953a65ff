//! The cost of many small idle groups, and whether a restart loses any of them.

mod create;

use std::{
    io,
    time::{Duration, Instant},
};

use hdrhistogram::Histogram;
use ottla_bench_harness::{
    broker::{Broker, Kind},
    failure::{Doing, Result},
};

use self::create::Created;
use crate::{
    calls::Calls,
    client::{Client, Topic, await_groups, create_topic},
    frames::{self, groups},
    generator::latencies,
    rows::{Context, Figures, Reading, start},
};

/// The number of pairs of connections. In each pair, one connection is for the first members of groups and
/// the other for the second ones.
const PAIRS: usize = 8;
/// The number of groups to create before memory is first measured, so that one-time allocations of the broker
/// do not count.
const WARM_UP: usize = 200;
/// Java's default for `heartbeat.interval.ms`.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);
/// The number of heartbeats in flight while all members are checked.
const WINDOW: usize = 256;
/// How long a broker may take to accept all members after a restart.
const PATIENCE: Duration = Duration::from_secs(120);

/// The row `idle-groups`.
pub fn idle(context: &Context, kind: Kind) -> Result<Figures> {
    super::measure(start(context, kind)?, |broker, figures| idle_in(context, broker, figures))
}

/// The row `group-restart`.
pub fn restart(context: &Context, kind: Kind) -> Result<Figures> {
    super::measure(start(context, kind)?, |broker, figures| {
        let created = create(context, broker, "group", context.options.groups)?;
        for (prefix, stop) in [("term.", Broker::terminate as fn(&mut Broker) -> _), ("kill.", Broker::kill)]
        {
            context.settle()?;
            stop(broker)?;
            broker.restart()?;
            let first = first_heartbeat(context, broker, &created)?;
            let all = all_heartbeats(context, broker, &created)?;
            figures.set(format!("{prefix}first_heartbeat_ms"), first.as_secs_f64() * 1e3);
            figures.set(format!("{prefix}all_heartbeats_ms"), all.as_secs_f64() * 1e3);
            figures.set(format!("{prefix}cpu_ms"), broker.cpu()?.as_secs_f64() * 1e3);
        }
        figures.set("groups", context.options.groups as f64);
        Ok(())
    })
}

/// Creates the topic that the members subscribe to, and waits until the broker coordinates groups.
pub fn prepare(context: &Context, broker: &mut Broker) -> Result<()> {
    create_topic(context, broker, &Topic::new(create::TOPIC, create::PARTITIONS))?;
    await_groups(context, broker)
}

fn start(context: &Context, kind: Kind) -> Result<Broker> {
    let mut broker = context.start(kind)?;
    prepare(context, &mut broker)?;
    Ok(broker)
}

fn idle_in(context: &Context, broker: &Broker, figures: &mut Figures) -> Result<()> {
    let mut calls = Calls::connect(broker.addr(), 2 * PAIRS, &context.interrupted)?;
    create::run(&mut calls, "warm-up", WARM_UP)?;
    context.pause(Duration::from_secs(1))?;
    let (before, _) = broker.memory()?;
    let started = Instant::now();
    let created = create::run(&mut calls, "group", context.options.groups)?;
    let count = context.options.groups as f64;
    figures.set("groups", count);
    figures.set("groups_per_s", count / started.elapsed().as_secs_f64());
    // Work that the broker does after its responses must not count as the cost of idle groups.
    context.settle()?;
    context.pause(Duration::from_secs(2))?;

    let time = context.round();
    let reading = Reading::take(context, broker)?;
    context.pause(time)?;
    let used = Reading::take(context, broker)?.since(reading);
    figures.set("silent_cpu_percent", used.broker_cpu.as_secs_f64() / time.as_secs_f64() * 1e2);

    let time = context.round() * 3;
    let reading = Reading::take(context, broker)?;
    let latency = heartbeats(&mut calls, &created, time)?;
    let used = Reading::take(context, broker)?.since(reading);
    let answered = latency.len() as f64;
    figures.set("heartbeats_per_s", answered / time.as_secs_f64());
    figures.set("heartbeat_cpu_percent", used.broker_cpu.as_secs_f64() / time.as_secs_f64() * 1e2);
    figures.set("heartbeat_cpu_us", used.broker_cpu.as_secs_f64() * 1e6 / answered);
    figures.set("generator_heartbeat_cpu_us", used.own_cpu.as_secs_f64() * 1e6 / answered);
    figures.set_latencies("heartbeat_", &latency);
    figures.set_stops("heartbeat_", used.stops);

    let (after, _) = broker.memory()?;
    let kib = |after: u64, before: u64| (after as f64 - before as f64) / 1024.0 / count;
    figures.set("resident_kib_per_group", kib(after.resident, before.resident));
    figures.set("anonymous_kib_per_group", kib(after.anonymous, before.anonymous));
    Ok(())
}

/// Creates `count` groups of two members. Their names start with `prefix`.
pub fn create(context: &Context, broker: &Broker, prefix: &str, count: usize) -> Result<Created> {
    let mut calls = Calls::connect(broker.addr(), 2 * PAIRS, &context.interrupted)?;
    create::run(&mut calls, prefix, count)
}

/// Sends a heartbeat for every member every three seconds, evenly distributed, for `time`. Then waits for the
/// remaining responses. Returns the latencies.
fn heartbeats(calls: &mut Calls<'_>, created: &Created, time: Duration) -> Result<Histogram<u64>> {
    let members = created.heartbeats.len();
    let started = Instant::now();
    let due = |number: usize| HEARTBEAT_INTERVAL.mul_f64(number as f64 / members as f64);
    let mut latency = latencies();
    let mut sent = 0;
    let mut answered = 0;
    loop {
        while due(sent) <= started.elapsed() && due(sent) < time {
            let member = sent % members;
            calls.send(connection(member), member, &created.heartbeats[member])?;
            sent += 1;
        }
        if started.elapsed() >= time && answered == sent {
            return Ok(latency);
        }
        if started.elapsed() >= time + PATIENCE {
            return Err(format!("{} heartbeats were not answered", sent - answered).into());
        }
        let until = if due(sent) < time { due(sent) } else { time + PATIENCE };
        for answer in calls.wait(started + until)? {
            groups::expect_none("heartbeat", groups::read_error(&answer.frame).doing("heartbeat")?)?;
            latency.saturating_record(answer.at.duration_since(answer.sent).as_nanos() as u64);
            answered += 1;
        }
    }
}

/// The time from the start of the process to the first accepted heartbeat.
fn first_heartbeat(context: &Context, broker: &mut Broker, created: &Created) -> Result<Duration> {
    let mut code = frames::NONE;
    let time = start::retry(context, broker, |addr| {
        let answer = Client::connect(addr, PATIENCE)?.call(&created.heartbeats[0])?;
        code = groups::read_error(&answer).map_err(io::Error::other)?;
        Ok(!groups::not_ready(code))
    })?;
    groups::expect_none("the first heartbeat after a restart", code)?;
    Ok(time)
}

/// The time from the start of the process until a heartbeat of every member was accepted in its generation.
fn all_heartbeats(context: &Context, broker: &Broker, created: &Created) -> Result<Duration> {
    let mut calls = Calls::connect(broker.addr(), 2 * PAIRS, &context.interrupted)?;
    let deadline = broker.started() + PATIENCE;
    let mut missing: Vec<usize> = (0..created.heartbeats.len()).collect();
    loop {
        missing = ask(&mut calls, created, missing, deadline)?;
        if missing.is_empty() {
            return Ok(broker.started().elapsed());
        }
        // Do not keep a broker busy with refused requests while it loads its groups.
        context.pause(Duration::from_millis(5))?;
    }
}

/// Sends a heartbeat for each of these members. Returns those whose group is not loaded yet. Any other error
/// means a rebalance or a lost group.
fn ask(
    calls: &mut Calls<'_>,
    created: &Created,
    mut members: Vec<usize>,
    deadline: Instant,
) -> Result<Vec<usize>> {
    let mut not_loaded = Vec::new();
    let mut under_way = 0;
    while !members.is_empty() || under_way > 0 {
        while under_way < WINDOW
            && let Some(member) = members.pop()
        {
            calls.send(connection(member), member, &created.heartbeats[member])?;
            under_way += 1;
        }
        for answer in calls.wait(deadline)? {
            under_way -= 1;
            let group = answer.tag / 2;
            let which = answer.tag % 2 + 1;
            match groups::read_error(&answer.frame).doing("heartbeat")? {
                frames::NONE => {}
                code if groups::not_ready(code) => not_loaded.push(answer.tag),
                code => {
                    let name = frames::error_name(code);
                    return Err(format!(
                        "after a restart member {which} of group {group} is refused: error {code} ({name})"
                    )
                    .into());
                }
            }
        }
        if Instant::now() >= deadline {
            let left = members.len() + under_way + not_loaded.len();
            return Err(format!("{left} members were not accepted within {} s", PATIENCE.as_secs()).into());
        }
    }
    Ok(not_loaded)
}

/// The connection of a member. Groups are distributed over the pairs, and the two members of a group have one
/// connection each.
fn connection(member: usize) -> usize {
    let group = member / 2;
    let which = member % 2;
    2 * (group % PAIRS) + which
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_members_of_a_group_use_both_connections_of_a_pair() {
        for group in 0..50 {
            let [first, second] = [2 * group, 2 * group + 1].map(connection);
            assert_eq!(second, first + 1);
            assert_eq!(first / 2, group % PAIRS);
            assert!(second < 2 * PAIRS);
        }
    }
}
