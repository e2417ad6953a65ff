//! The rows that produce as fast as the broker allows, and the cost of each acknowledgement.

use std::time::{Duration, Instant};

use ottla_bench_harness::{
    broker::{Broker, Kind},
    disk,
    failure::{Doing, Result},
    process,
};

use crate::{
    client::{Topic, create_topic},
    frames::{self, Batch, Template},
    generator::{Generator, Outcome, Until, Work},
    rows::{Context, Figures, Reading, Used, load, sorting},
    trace,
};

/// How requests are distributed over partitions.
#[derive(Debug, Clone, Copy)]
pub enum Spread {
    /// Each connection sends to all partitions in turn, without end. Each starts at a different one.
    Rotating,
    /// Each connection sends to its own equal share of the partitions in turn, and ends after a number of
    /// requests.
    Own {
        /// The number of requests per connection.
        requests: u64,
    },
}

/// Produce requests that only differ in their partition.
pub struct Writes {
    template: Template,
    partitions: u64,
    connections: u64,
    spread: Spread,
}

impl Writes {
    /// Distributes `template` from `connections` connections over `partitions` partitions.
    pub fn new(template: Template, partitions: u64, connections: u64, spread: Spread) -> Writes {
        Writes { template, partitions, connections, spread }
    }

    fn partition(&self, connection: usize, sequence: u64) -> i32 {
        let start = connection as u64 * self.partitions / self.connections;
        let partition = match self.spread {
            Spread::Rotating => (start + sequence) % self.partitions,
            Spread::Own { .. } => {
                let end = (connection as u64 + 1) * self.partitions / self.connections;
                start + sequence % (end - start)
            }
        };
        partition as i32
    }
}

impl Work for Writes {
    fn template(&self, _connection: usize) -> &Template {
        &self.template
    }

    fn prepare(&mut self, connection: usize, sequence: u64, head: &mut [u8]) -> bool {
        if let Spread::Own { requests } = self.spread
            && sequence >= requests
        {
            return false;
        }
        self.template.patch(head, sequence as i32, self.partition(connection, sequence));
        true
    }

    fn check(&mut self, connection: usize, sequence: u64, seen: &[u8]) -> std::result::Result<u64, String> {
        let due = self.partition(connection, sequence);
        match self.template.read_produced(seen) {
            Ok((partition, frames::NONE, offset)) if partition == due && offset >= 0 => {
                Ok(self.template.batch_bytes as u64)
            }
            Ok((partition, code, offset)) => {
                let name = frames::error_name(code);
                Err(format!(
                    "produce to partition {due}: partition {partition}, error {code} ({name}), offset {offset}"
                ))
            }
            Err(error) => Err(format!("produce to partition {due}: {error}")),
        }
    }
}

/// A way to produce.
#[derive(Clone)]
pub struct Case {
    prefix: &'static str,
    /// The number of partitions that the topic needs.
    pub partitions: i32,
    /// The batch of each request.
    pub batch: Batch,
    connections: usize,
    in_flight: usize,
    measured: Duration,
    /// Whether a round ends only when the broker's data is on the disk.
    synced: bool,
}

impl Case {
    /// Batches of 16 KiB to 16 partitions, 16 x 5. `prefix` comes before the name of each figure.
    pub fn usual(context: &Context, prefix: &'static str) -> Case {
        let batch = Batch::filled(16 << 10, 100, context.now_ms());
        let measured = context.round();
        Case { prefix, partitions: 16, batch, connections: 16, in_flight: 5, measured, synced: false }
    }

    /// Batches of 1 MB to 4 partitions, 4 x 5.
    pub fn large(context: &Context) -> Case {
        let batch = Batch::filled(1_000_000, 1 << 10, context.now_ms());
        Case { partitions: 4, batch, connections: 4, ..Case::usual(context, "") }
    }

    /// Single records of 100 B to 16 partitions, 64 x 1.
    pub fn small(context: &Context) -> Case {
        let batch = Batch::single(100, context.now_ms());
        Case { batch, connections: 64, in_flight: 1, ..Case::usual(context, "") }
    }

    /// The same load on this many connections.
    pub fn with_connections(self, connections: usize) -> Case {
        Case { connections, ..self }
    }

    /// Batches of 1 KiB to this many partitions, 16 x 5.
    pub fn wide(context: &Context, prefix: &'static str, partitions: i32) -> Case {
        let batch = Batch::filled(1 << 10, 100, context.now_ms());
        Case { partitions, batch, ..Case::usual(context, prefix) }
    }

    /// One connection that keeps five of these batches in flight to one partition.
    pub fn of_one_partition(context: &Context, batch: Batch) -> Case {
        Case { partitions: 1, batch, connections: 1, ..Case::usual(context, "") }
    }

    /// The same load for this long.
    pub fn lasting(&self, measured: Duration) -> Case {
        Case { measured, ..self.clone() }
    }

    fn sustained(self, context: &Context, kind: Kind) -> Case {
        Case { measured: context.long_round(kind), synced: true, ..self }
    }
}

/// The row `sustained`.
pub fn sustained(context: &Context, kind: Kind) -> Result<Figures> {
    one(context, kind, Case::usual(context, "").sustained(context, kind))
}

/// The row `sustained-wide`.
pub fn sustained_wide(context: &Context, kind: Kind) -> Result<Figures> {
    one(context, kind, Case { partitions: 256, ..Case::usual(context, "") }.sustained(context, kind))
}

/// The row `sustained-widest`. The first write to each partition is not measured.
pub fn sustained_widest(context: &Context, kind: Kind) -> Result<Figures> {
    let case = Case { partitions: 10_000, ..Case::usual(context, "") }.sustained(context, kind);
    super::measure(context.start(kind)?, |broker, figures| {
        let topic = Topic::on(broker, "rows", case.partitions);
        create_topic(context, broker, &topic)?;
        touch(context, broker, &topic, &case)?;
        rounds(context, broker, &topic, &case, figures)?;
        sorting::report(context, broker, figures)
    })
}

/// The row `sustained-expiring`. Each partition keeps only one small segment.
pub fn sustained_expiring(context: &Context, kind: Kind) -> Result<Figures> {
    let case = Case::usual(context, "").sustained(context, kind);
    super::measure(context.start(kind)?, |broker, figures| {
        let topic = Topic {
            segment_bytes: 8 << 20,
            retention_bytes: Some(128 << 20),
            ..Topic::on(broker, "rows", case.partitions)
        };
        create_topic(context, broker, &topic)?;
        rounds(context, broker, &topic, &case, figures)?;
        let files = disk::files(&broker.data()).doing("list the data")?;
        let bytes: u64 = files.iter().filter_map(|path| path.metadata().ok()).map(|it| it.len()).sum();
        figures.set("stored_mb", bytes as f64 / 1e6);
        sorting::report(context, broker, figures)
    })
}

/// The row `sustained-large`.
pub fn sustained_large(context: &Context, kind: Kind) -> Result<Figures> {
    one(context, kind, Case::large(context).sustained(context, kind))
}

/// The row `burst`.
pub fn burst(context: &Context, kind: Kind) -> Result<Figures> {
    one(context, kind, Case::usual(context, "").lasting(context.burst()))
}

/// The row `burst-large`.
pub fn burst_large(context: &Context, kind: Kind) -> Result<Figures> {
    one(context, kind, Case::large(context).lasting(context.burst()))
}

/// The row `small-batches`.
pub fn small_batches(context: &Context, kind: Kind) -> Result<Figures> {
    super::measure(context.start(kind)?, |broker, figures| {
        let small = Case::small(context);
        let topic = Topic::on(broker, "rows", small.partitions);
        create_topic(context, broker, &topic)?;
        let cases = [("", small.connections), ("8.", 8), ("2.", 2)];
        for &(prefix, connections) in if context.options.brief { &cases[..1] } else { &cases } {
            rounds(context, broker, &topic, &Case { prefix, connections, ..small.clone() }, figures)?;
        }
        Ok(())
    })
}

/// The row `one-in-flight`.
pub fn one_in_flight(context: &Context, kind: Kind) -> Result<Figures> {
    super::measure(context.start(kind)?, |broker, figures| {
        let sizes = [
            ("16k.", Batch::filled(16 << 10, 100, context.now_ms())),
            ("100b.", Batch::single(100, context.now_ms())),
        ];
        for (prefix, batch) in sizes {
            let case = Case { prefix, in_flight: 1, ..Case::of_one_partition(context, batch) };
            let topic = Topic::on(broker, &format!("{prefix}d"), case.partitions);
            create_topic(context, broker, &topic)?;
            rounds(context, broker, &topic, &case, figures)?;
        }
        Ok(())
    })
}

/// The row `many-partitions`. The broker is warmed up on another topic, so that the first second shows the cost of the first
/// write to each of 1,000 partitions, and not of a cold virtual machine.
pub fn many_partitions(context: &Context, kind: Kind) -> Result<Figures> {
    super::measure(context.start(kind)?, |broker, figures| {
        let measured = context.round();
        let mut case = Case::wide(context, "warm_up.", 16);
        let warm_up = Topic::on(broker, "warm-up", case.partitions);
        create_topic(context, broker, &warm_up)?;
        rounds(context, broker, &warm_up, &case, figures)?;

        case.partitions = 1000;
        let topic = Topic::on(broker, "wide", case.partitions);
        create_topic(context, broker, &topic)?;
        // The measured round takes at least two seconds, because the first second is a separate figure.
        case.measured = measured.max(Duration::from_secs(2));
        let (first, used) = round(context, broker, &topic, &case)?;
        figures.set_round("first.", &first, &used);
        figures.set("first_second_requests_per_s", first.per_second[0] as f64);
        // Write to each partition before measuring the steady rate. This can take Apache Kafka many seconds.
        touch(context, broker, &topic, &case)?;
        case.measured = measured;
        let (steady, used) = round(context, broker, &topic, &case)?;
        figures.set_round("", &steady, &used);
        Ok(())
    })
}

/// The row `not-durable`. Both brokers acknowledge a record when the operating system has it.
pub fn not_durable(context: &Context, kind: Kind) -> Result<Figures> {
    let broker = match kind {
        Kind::Ottla | Kind::Baseline => {
            context.prepare(kind)?.with_args(&["--set", "durability=os"]).start()?
        }
        _ => context.start(kind)?,
    };
    let case = Case { in_flight: 1, ..Case::of_one_partition(context, Batch::single(100, context.now_ms())) };
    super::measure(broker, |broker, figures| measure(context, broker, &case, figures))
}

/// Creates a topic, and runs all rounds of a case on it.
pub fn measure(context: &Context, broker: &mut Broker, case: &Case, figures: &mut Figures) -> Result<()> {
    let topic = Topic::on(broker, "rows", case.partitions);
    create_topic(context, broker, &topic)?;
    rounds(context, broker, &topic, case, figures)
}

fn one(context: &Context, kind: Kind, case: Case) -> Result<Figures> {
    super::measure(context.start(kind)?, |broker, figures| {
        measure(context, broker, &case, figures)?;
        if case.synced {
            sorting::report(context, broker, figures)?;
        }
        Ok(())
    })
}

/// Runs the warm-up rounds and the measured round, and another one under strace if requested.
pub fn rounds(
    context: &Context,
    broker: &mut Broker,
    topic: &Topic,
    case: &Case,
    figures: &mut Figures,
) -> Result<()> {
    for time in context.warm_ups(broker, broker.tls().is_some()) {
        round(context, broker, topic, &case.lasting(time))?;
    }
    let (outcome, used) = round(context, broker, topic, case)?;
    figures.set_round(case.prefix, &outcome, &used);
    if context.options.strace {
        let tracer = trace::Tracer::attach(broker)?;
        let (outcome, _) = round(context, broker, topic, case)?;
        figures.set(format!("{}strace.requests", case.prefix), outcome.requests as f64);
        for (call, count) in tracer.finish()? {
            figures.set(format!("{}strace.{call}", case.prefix), count as f64);
        }
    }
    Ok(())
}

/// Sends the load of a case for one round, which starts without dirty pages.
pub fn round(context: &Context, broker: &Broker, topic: &Topic, case: &Case) -> Result<(Outcome, Used)> {
    context.settle()?;
    if !case.synced {
        return send(context, broker, topic, case);
    }
    let before = Reading::take(context, broker)?;
    let started = Instant::now();
    let (mut outcome, _) = send(context, broker, topic, case)?;
    let sync_started = Instant::now();
    let cpu_before = process::own_cpu();
    context.write_back()?;
    let sync_cpu = process::own_cpu() - cpu_before;
    outcome.elapsed = started.elapsed();
    let final_sync = Some(sync_started.elapsed());
    let used = Reading::take(context, broker)?.since(before);
    // The sync does work that the broker has left.
    let broker_cpu = used.broker_cpu + sync_cpu;
    let own_cpu = used.own_cpu - sync_cpu;
    Ok((outcome, Used { broker_cpu, own_cpu, final_sync, ..used }))
}

/// Sends the load of a case for one round.
pub fn send(context: &Context, broker: &Broker, topic: &Topic, case: &Case) -> Result<(Outcome, Used)> {
    let template = frames::produce(&topic.name, &case.batch);
    let work = Writes::new(template, case.partitions as u64, case.connections as u64, Spread::Rotating);
    let connections = case.connections;
    let in_flight = case.in_flight;
    load(context, broker, connections, in_flight, work, Until::Elapsed(case.measured))
}

/// Creates a topic, and sends a number of these requests to each partition. Waits until they are in segments.
pub fn fill(
    context: &Context,
    broker: &mut Broker,
    topic: &Topic,
    template: Template,
    requests: u64,
) -> Result<()> {
    create_topic(context, broker, topic)?;
    send_to_each(context, broker, topic, template, topic.partitions as usize, requests)?;
    sorting::finish(context, broker).map(drop)
}

/// Sends one request to every partition.
pub fn touch(context: &Context, broker: &Broker, topic: &Topic, case: &Case) -> Result<()> {
    let template = frames::produce(&topic.name, &case.batch);
    send_to_each(context, broker, topic, template, case.connections, 1).map(drop)
}

/// Sends a number of these requests to each partition, and returns the length of all batches. Some partitions get
/// more unless the connections have equally many partitions.
pub fn send_to_each(
    context: &Context,
    broker: &Broker,
    topic: &Topic,
    template: Template,
    connections: usize,
    requests: u64,
) -> Result<u64> {
    let partitions = topic.partitions as u64;
    let spread = Spread::Own { requests: requests * partitions.div_ceil(connections as u64) };
    let work = Writes::new(template, partitions, connections as u64, spread);
    Ok(Generator::connect(broker.addr(), connections, 5, work, &context.interrupted)?.run(Until::Done)?.bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partitions(spread: Spread, partitions: u64, connections: u64, each: u64) -> Vec<i32> {
        let template = frames::produce("t", &Batch::single(100, 0));
        let writes = Writes::new(template, partitions, connections, spread);
        (0..connections as usize)
            .flat_map(|connection| (0..each).map(move |sequence| (connection, sequence)))
            .map(|(connection, sequence)| writes.partition(connection, sequence))
            .collect()
    }

    #[test]
    fn every_partition_gets_its_share() {
        for (spread, connections, each) in [
            (Spread::Rotating, 16, 1000),
            (Spread::Own { requests: 63 }, 16, 63),
            (Spread::Own { requests: 500 }, 4, 500),
        ] {
            let mut counts = vec![0; 1000];
            for partition in partitions(spread, 1000, connections, each) {
                counts[partition as usize] += 1;
            }
            assert!(counts.iter().all(|&count| count >= 1), "{spread:?}");
        }
        let own = partitions(Spread::Own { requests: 500 }, 1000, 4, 500);
        assert!((0..1000).all(|partition| own.iter().filter(|&&found| found == partition).count() == 2));
    }

    #[test]
    fn connections_start_at_different_partitions() {
        assert_eq!(partitions(Spread::Rotating, 16, 16, 1), (0..16).collect::<Vec<_>>());
    }
}
