//! Requests, their errors, their times and the load of their threads, under the names of the JMX exporter.

use std::{iter, mem, time::Duration};

use ottla_engine::diagnostics::metrics::{RequestCounts, ThreadTimes};

use super::exposition::Exposition;

/// Quantiles and the idle share cover at least this time, and with frequent scrapes about twice as much at most.
const WINDOW: Duration = Duration::from_secs(60);
/// The labels are spelled as the exporter's rules spell them.
const QUANTILES: [(&str, f64); 6] =
    [("0.50", 0.5), ("0.75", 0.75), ("0.95", 0.95), ("0.98", 0.98), ("0.99", 0.99), ("0.999", 0.999)];
/// The network threads also handle the requests, so both of Kafka's pools get their figure.
const IDLE: [&str; 2] = [
    "kafka_network_socketserver_networkprocessoravgidle_percent",
    "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent",
];

/// The counts at two earlier scrapes. Quantiles since the broker's start would hide a slowdown.
#[derive(Default)]
pub(crate) struct RecentRequests {
    older: RequestCounts,
    newer: RequestCounts,
    older_threads: ThreadTimes,
    newer_threads: ThreadTimes,
    newer_taken: Duration,
}

impl RecentRequests {
    pub(crate) fn write(
        &mut self,
        out: &mut Exposition,
        current: &RequestCounts,
        threads: ThreadTimes,
        now: Duration,
    ) {
        if now >= self.newer_taken + WINDOW {
            self.older = mem::replace(&mut self.newer, current.clone());
            self.older_threads = mem::replace(&mut self.newer_threads, threads);
            self.newer_taken = now;
        }
        for name in IDLE {
            out.gauge(name, "The recent idle share of the network threads, from 0 to 1.")
                .value(&threads.idle_share_since(self.older_threads));
        }
        let named =
            || current.0.iter().flat_map(|(api, counts)| names(api).map(move |name| (name, *api, counts)));
        out.counter("kafka_network_requestmetrics_requests_total", "Requests that have arrived.");
        for (name, _, counts) in named() {
            out.sample(&[("request", name)], &counts.requests);
        }
        out.counter("kafka_network_requestmetrics_errors_total", "Error codes in responses, except NONE.");
        for (api, counts) in &current.0 {
            for (error, count) in &counts.errors {
                out.sample(&[("request", api), ("error", error)], count);
            }
        }
        out.gauge("kafka_network_requestmetrics_totaltimems_count", "Requests that were timed.");
        for (name, _, counts) in named() {
            out.sample(&[("request", name)], &counts.times.counts.iter().sum::<u64>());
        }
        out.gauge("kafka_network_requestmetrics_totaltimems", "The estimated time of recent requests.");
        for (name, api, counts) in named() {
            let recent = counts.times.since(&self.older.of(api).times);
            for (quantile, fraction) in QUANTILES {
                if let Some(millis) = recent.quantile_ms(fraction) {
                    out.sample(&[("request", name), ("quantile", quantile)], &millis);
                }
            }
        }
    }
}

/// Kafka counts a consumer's fetch under two names.
fn names(api: &str) -> impl Iterator<Item = &str> {
    iter::once(api).chain((api == "Fetch").then_some("FetchConsumer"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_idle_share_forgets_old_work() {
        let mut recent = RecentRequests::default();
        for (total, busy, share) in
            [(0, 0, "1"), (60, 45, "0.25"), (90, 45, "0.5"), (120, 45, "1"), (180, 106, "0")]
        {
            let [total, busy] = [total, busy].map(Duration::from_secs);
            let mut out = Exposition::default();
            recent.write(&mut out, &RequestCounts::default(), ThreadTimes { busy, total }, total);
            assert!(IDLE.iter().all(|name| out.text.contains(&format!("{name} {share}\n"))), "{}", out.text);
        }
    }

    #[test]
    fn quantiles_forget_old_requests() {
        let mut recent = RecentRequests::default();
        let mut counts = RequestCounts::default();
        let steps = [
            (60, Some(400), Some("375")),
            (119, None, Some("375")),
            (120, Some(7), Some("7.5")),
            (180, None, None),
        ];
        for (second, millis, median) in steps {
            if let Some(millis) = millis {
                counts.of("Produce").times.record(Duration::from_millis(millis));
            }
            let mut out = Exposition::default();
            recent.write(&mut out, &counts, ThreadTimes::default(), Duration::from_secs(second));
            assert_eq!(out.text.lines().find_map(|it| Some(it.split_once(r#""0.50"} "#)?.1)), median);
        }
    }
}
