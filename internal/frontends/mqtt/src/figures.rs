//! The figures below `$SYS/broker/`, with Mosquitto's names. They are retained messages of QoS 0 that have no record.

use std::time::Duration;

use tokio::time::sleep;

use crate::{
    hub::{
        Hub,
        figures::{Figures, message},
    },
    server::Server,
};

/// All figures begin with this.
pub(crate) const SYS: &str = "$SYS/";
/// The interval at which subscribers get the figures that have changed.
const INTERVAL: Duration = Duration::from_secs(10);
/// The counters that have a load, and the minutes over which a load is averaged.
const LOADS: [&str; 4] = ["messages/received", "messages/sent", "bytes/received", "bytes/sent"];
const LOAD_MINUTES: [u8; 3] = [1, 5, 15];

impl Server {
    /// Sends the figures to their subscribers, for ever.
    pub(crate) async fn keep_figures(&self) {
        let started = self.broker().clock().monotonic();
        // The counters include earlier terms of this broker.
        self.figures.borrow_mut().loads = self.traffic().map(|count| (count, [0.0; 3]));
        loop {
            sleep(INTERVAL).await;
            let figures = &mut *self.figures.borrow_mut();
            figures.uptime = self.broker().clock().monotonic().saturating_sub(started);
            for ((last, averages), count) in figures.loads.iter_mut().zip(self.traffic()) {
                let per_minute =
                    (count - std::mem::replace(last, count)) as f64 * 60.0 / INTERVAL.as_secs_f64();
                for (average, minutes) in averages.iter_mut().zip(LOAD_MINUTES) {
                    let kept = (-INTERVAL.as_secs_f64() / (60.0 * f64::from(minutes))).exp();
                    *average = per_minute + (*average - per_minute) * kept;
                }
            }
            self.update_figures(figures, &mut self.hub.borrow_mut());
        }
    }

    /// Takes the current values, and sends those that have changed.
    pub(crate) fn update_figures(&self, figures: &mut Figures, hub: &mut Hub) {
        let metrics = &self.broker().metrics().mqtt;
        let traffic = self.traffic();
        let clients = hub.clients();
        figures.clients_max = figures.clients_max.max(hub.connected);
        let gauges = [
            ("clients/connected", hub.connected),
            ("clients/disconnected", clients - hub.connected),
            ("clients/total", clients),
            ("clients/maximum", figures.clients_max),
            ("subscriptions/count", metrics.subscriptions.get()),
            ("retained messages/count", metrics.retained.get()),
            ("heap/current", self.memory.used()),
        ];
        let counters = [
            ("publish/messages/received", traffic[0]),
            ("publish/messages/sent", traffic[1]),
            ("publish/messages/dropped", metrics.dropped.get()),
        ];
        let mut texts = vec![
            ("version".into(), format!("ottla version {}", env!("CARGO_PKG_VERSION"))),
            ("uptime".into(), format!("{} seconds", figures.uptime.as_secs())),
        ];
        texts.extend(gauges.map(|(name, value)| (name.into(), value.to_string())));
        texts.extend(
            LOADS
                .into_iter()
                .zip(traffic)
                .chain(counters)
                .map(|(name, value)| (name.into(), value.to_string())),
        );
        for (name, (_, averages)) in LOADS.into_iter().zip(figures.loads) {
            let averages = LOAD_MINUTES.into_iter().zip(averages);
            texts.extend(
                averages.map(|(minutes, load)| (format!("load/{name}/{minutes}min"), format!("{load:.2}"))),
            );
        }
        for (name, text) in texts {
            let topic = format!("{SYS}broker/{name}");
            if figures.texts.get(&topic) != Some(&text) {
                hub.dispatch_figure(message(&topic, &text));
                figures.texts.insert(topic, text);
            }
        }
    }

    /// The counters of [`LOADS`].
    fn traffic(&self) -> [u64; 4] {
        let metrics = &self.broker().metrics().mqtt;
        [&metrics.received, &metrics.sent, &metrics.bytes_in, &metrics.bytes_out].map(|counter| counter.get())
    }
}
