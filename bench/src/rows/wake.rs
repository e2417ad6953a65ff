//! The row `delivery`: sends one record while a consumer's fetch waits on another connection.

use std::{
    io::{self, Read, Write},
    net::TcpStream,
    time::{Duration, Instant},
};

use ottla_bench_harness::{
    broker::{Broker, Kind},
    failure::{Doing, Result},
};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::{
    client::{Topic, create_topic},
    frames::{self, Batch, Template},
    generator::latencies,
    rows::{Context, Figures, Reading},
};

/// The time for the consumer's fetch to reach the broker before the record is sent.
const SETTLE: Duration = Duration::from_millis(1);

/// The row `delivery`.
pub fn run(context: &Context, kind: Kind) -> Result<Figures> {
    super::measure(context.start(kind)?, |broker, figures| {
        let topic = Topic::on(broker, "wake", 1);
        create_topic(context, broker, &topic)?;
        rounds(context, broker, &topic, "", figures)
    })
}

/// Runs all rounds on an empty topic. `prefix` comes before the name of each figure.
pub fn rounds(
    context: &Context,
    broker: &Broker,
    topic: &Topic,
    prefix: &str,
    figures: &mut Figures,
) -> Result<()> {
    let mut pair = Pair::connect(broker, topic, context.now_ms()).doing("connect")?;
    for time in context.rounds(broker, false) {
        context.settle()?;
        let before = Reading::take(context, broker)?;
        let mut acknowledged = latencies();
        let mut delivered = latencies();
        let started = Instant::now();
        while started.elapsed() < time {
            context.check_interrupted()?;
            let (to_ack, to_record) = pair.exchange()?;
            acknowledged.saturating_record(to_ack.as_nanos() as u64);
            delivered.saturating_record(to_record.as_nanos() as u64);
        }
        let used = Reading::take(context, broker)?.since(before);
        let records = delivered.len() as f64;
        for (name, histogram) in [("delivered_", &delivered), ("ack_", &acknowledged)] {
            figures.set_latencies(&format!("{prefix}{name}"), histogram);
            figures.set_stops(&format!("{prefix}{name}"), used.stops);
        }
        figures.set(format!("{prefix}records"), records);
        figures.set_threads(prefix, &used, time.as_secs_f64(), records, 0.0);
        figures
            .set(format!("{prefix}broker_cpu_us_per_request"), used.broker_cpu.as_secs_f64() * 1e6 / records);
        figures
            .set(format!("{prefix}generator_cpu_us_per_request"), used.own_cpu.as_secs_f64() * 1e6 / records);
    }
    Ok(())
}

/// A producer and a consumer of one partition.
struct Pair {
    producer: TcpStream,
    consumer: TcpStream,
    write: Template,
    read: Template,
    write_head: Vec<u8>,
    read_head: Vec<u8>,
    next_offset: i64,
    correlation_id: i32,
    scratch: [u8; 4096],
}

impl Pair {
    fn connect(broker: &Broker, topic: &Topic, now_ms: i64) -> io::Result<Pair> {
        let open = || {
            let stream = TcpStream::connect(broker.addr())?;
            stream.set_nodelay(true)?;
            stream.set_read_timeout(Some(Duration::from_secs(60)))?;
            Ok::<_, io::Error>(stream)
        };
        let write = frames::produce(&topic.name, &Batch::single(100, now_ms));
        let read = frames::fetch(&topic.name, 1 << 20, 30_000);
        Ok(Pair {
            producer: open()?,
            consumer: open()?,
            write_head: write.head.clone(),
            read_head: read.head.clone(),
            write,
            read,
            next_offset: 0,
            correlation_id: 0,
            scratch: [0; 4096],
        })
    }

    /// Sends a fetch and then a record. Returns the times until the acknowledgement and until the delivery.
    fn exchange(&mut self) -> Result<(Duration, Duration)> {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        self.read.patch(&mut self.read_head, self.correlation_id, 0);
        self.read.patch_offset(&mut self.read_head, self.next_offset);
        self.consumer.write_all(&self.read_head).doing("send a fetch")?;
        if self.ready(SETTLE)? != (false, false) {
            return Err("the fetch returned before a record was sent".to_owned().into());
        }
        self.write.patch(&mut self.write_head, self.correlation_id, 0);
        let sent = Instant::now();
        self.producer.write_all(&self.write_head).doing("send a record")?;
        let mut to_ack = None;
        let mut to_record = None;
        while to_ack.is_none() || to_record.is_none() {
            let (acknowledged, delivered) = self.ready(Duration::from_secs(60))?;
            if !acknowledged && !delivered {
                return Err("the broker sent no response for 60 s".to_owned().into());
            }
            if acknowledged {
                let length =
                    answer(&mut self.producer, &mut self.scratch).doing("read an acknowledgement")?;
                to_ack = Some(sent.elapsed());
                self.check_ack(length)?;
            }
            if delivered {
                let length = answer(&mut self.consumer, &mut self.scratch).doing("read a fetch's answer")?;
                to_record = Some(sent.elapsed());
                self.check_record(length)?;
            }
        }
        self.next_offset += 1;
        Ok((to_ack.expect("set above"), to_record.expect("set above")))
    }

    /// Whether the responses for the producer and the consumer have arrived. Waits for at most `timeout`.
    fn ready(&self, timeout: Duration) -> Result<(bool, bool)> {
        let mut fds =
            [PollFd::new(&self.producer, PollFlags::IN), PollFd::new(&self.consumer, PollFlags::IN)];
        let timeout = Timespec { tv_sec: timeout.as_secs() as i64, tv_nsec: timeout.subsec_nanos().into() };
        poll(&mut fds, Some(&timeout)).doing("wait for an answer")?;
        Ok((!fds[0].revents().is_empty(), !fds[1].revents().is_empty()))
    }

    fn check_ack(&self, length: usize) -> Result<()> {
        match frames::read_produced(&self.scratch[..length]).doing("read an acknowledgement")? {
            (0, frames::NONE, offset) if offset == self.next_offset => Ok(()),
            (_, code, offset) => {
                let name = frames::error_name(code);
                Err(format!("produce of offset {}: error {code} ({name}), offset {offset}", self.next_offset)
                    .into())
            }
        }
    }

    fn check_record(&self, length: usize) -> Result<()> {
        let fetched = frames::read_fetched(&self.scratch[..length]).doing("read a fetch's answer")?;
        let records = self.scratch[..length].get(fetched.records_at..).unwrap_or_default();
        if fetched.error_code != frames::NONE {
            let name = frames::error_name(fetched.error_code);
            return Err(format!(
                "fetch at offset {}: error {} ({name})",
                self.next_offset, fetched.error_code
            )
            .into());
        }
        let batches = frames::verify(records, self.next_offset)?;
        if batches != 1 {
            return Err(
                format!("fetch at offset {}: {batches} batches where 1 belongs", self.next_offset).into()
            );
        }
        Ok(())
    }
}

/// Reads one response, and returns its length.
fn answer(stream: &mut TcpStream, scratch: &mut [u8]) -> io::Result<usize> {
    let mut have = 0;
    loop {
        match stream.read(&mut scratch[have..])? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            read => have += read,
        }
        let Some(field) = scratch[..have].first_chunk::<4>() else { continue };
        let length = (u32::from_be_bytes(*field) as usize).saturating_add(4);
        if length > scratch.len() {
            return Err(io::Error::other(format!("the response has an invalid length: {length} bytes")));
        }
        if have >= length {
            return Ok(length);
        }
    }
}
