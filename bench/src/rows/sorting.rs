//! Reads from Ottla's metrics how much it has yet to sort into segments, and waits for that work.

use std::{
    io::{self, Read, Write},
    net::{SocketAddr, TcpStream},
    time::{Duration, Instant},
};

use ottla_bench_harness::{
    broker::Broker,
    failure::{Doing, Result},
};

use crate::rows::{Context, Figures};

/// The time between two requests for the metrics.
pub const POLL: Duration = Duration::from_millis(200);
/// Records count as unsorted only from the checkpoint after their commit, which comes within this time.
pub const CHECKPOINT: Duration = Duration::from_millis(1500);
/// How long the broker may make no progress.
const PATIENCE: Duration = Duration::from_secs(60);

/// The length of the unsorted records. `None` for another broker, or an Ottla that sorts everything at once.
pub fn unsorted_bytes(broker: &Broker) -> Result<Option<u64>> {
    let Some(addr) = broker.http() else { return Ok(None) };
    gauge(&scrape(addr).doing("read Ottla's metrics")?, "ottla_wal_unsorted_bytes")
}

/// Chooses whether Ottla sorts after its next restart.
pub fn allow(broker: &mut Broker, is_allowed: bool) -> Result<()> {
    broker.set_variable("OTTLA_TEST_SORTING", (!is_allowed).then_some("never"))
}

/// Adds the unsorted bytes, if the broker has such a figure.
pub fn note(broker: &Broker, prefix: &str, figures: &mut Figures) -> Result<()> {
    if let Some(bytes) = unsorted_bytes(broker)? {
        figures.set(format!("{prefix}unsorted_mb"), bytes as f64 / 1e6);
    }
    Ok(())
}

/// Adds the work that a load has left: the unsorted bytes, and the time to sort them.
pub fn report(context: &Context, broker: &Broker, figures: &mut Figures) -> Result<()> {
    note(broker, "", figures)?;
    if figures.0.contains_key("unsorted_mb") && !context.options.skip_sorting {
        figures.set("sorting_s", finish(context, broker)?.as_secs_f64());
    }
    Ok(())
}

/// Waits until all records are in segments, and returns how long the broker has sorted.
pub fn finish(context: &Context, broker: &Broker) -> Result<Duration> {
    if broker.http().is_none() {
        return Ok(Duration::ZERO);
    }
    let started = Instant::now();
    let mut left = 0;
    let mut changed = started;
    loop {
        let bytes = unsorted_bytes(broker)?.unwrap_or(0);
        if bytes != left {
            left = bytes;
            changed = Instant::now();
        } else if left == 0 && changed.elapsed() >= CHECKPOINT {
            return Ok(changed - started);
        } else if changed.elapsed() >= PATIENCE {
            return Err(format!("{left} bytes have stayed unsorted for {PATIENCE:?}").into());
        }
        context.pause(POLL)?;
    }
}

fn scrape(addr: SocketAddr) -> io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&addr, PATIENCE)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.write_all(format!("GET /metrics HTTP/1.0\r\nHost: {addr}\r\n\r\n").as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}

fn gauge(response: &str, name: &str) -> Result<Option<u64>> {
    let status = response.lines().next().unwrap_or_default();
    if status.split(' ').nth(1) != Some("200") {
        return Err(format!("/metrics answers {status:?}").into());
    }
    let value = response.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value.map(str::parse).transpose().doing(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_does_not_look_like_a_missing_gauge() {
        let response = "HTTP/1.0 200 OK\r\n\r\n# TYPE a gauge\nab 1\na 2\n";
        assert_eq!((gauge(response, "a"), gauge(response, "b")), (Ok(Some(2)), Ok(None)));
        assert!(gauge("HTTP/1.0 503 Service Unavailable\r\n\r\n", "a").is_err());
    }
}
