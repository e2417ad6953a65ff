//! Compares the broker's metrics with what the clients did and with what the kernel reports.

use std::{ops::RangeInclusive, rc::Rc};

use anyhow::{Context, Result, ensure};

use crate::{
    resources::Sample,
    workload::{Kind, Workload},
};

/// A scrape while the load is drained.
pub struct Scrape {
    /// The bodies of `/metrics` of all brokers.
    pub text: String,
    /// The acknowledged records of each workload.
    pub acknowledged: Vec<u64>,
    /// The kernel's figures for each broker.
    pub samples: Vec<Sample>,
}

impl Scrape {
    /// Checks the gauges, and the growth of the counters since an earlier scrape of the same process.
    pub fn check(&self, earlier: &Self, workloads: &[Rc<Workload>]) -> Result<()> {
        let gauge = |series: &str, expected| within(series, self.value(series)?, expected);
        let counter = |series: &str, expected| {
            let growth = self.value(series)? - earlier.value(series).unwrap_or(0.0);
            within(&format!("the growth of {series}"), growth, expected)
        };
        // A view, the dead letters, the schedule's target and the state of MQTT have one partition each.
        let has_second_topic =
            |kind| matches!(kind, Kind::Ordered | Kind::Queue | Kind::Scheduled | Kind::Mqtt(1));
        let others = workloads.iter().filter(|workload| has_second_topic(workload.kind)).count() as u64;
        let topics = others + workloads.len() as u64;
        let partitions = others + workloads.iter().map(|workload| workload.partitions()).sum::<u64>();
        gauge("ottla_topics", topics..=topics)?;
        gauge("ottla_partitions", partitions..=partitions)?;
        for workload in
            workloads.iter().filter(|workload| matches!(workload.kind, Kind::Group(_) | Kind::Queue))
        {
            gauge(&format!(r#"ottla_group_lag_records{{group="{0}",topic="{0}"}}"#, workload.topic), 0..=0)?;
        }
        let [Sample { resident, descriptors, .. }] = self.samples[..] else {
            // The counters of a cluster are not compared, because its partitions move.
            return gauge("ottla_cluster_shards", 1024..=1024);
        };
        gauge("ottla_disk_full", 0..=0)?;
        // Connections come and go between the scrape and the sample.
        gauge("process_open_fds", descriptors.saturating_sub(10)..=descriptors + 10)?;
        gauge("process_resident_memory_bytes", resident * 4 / 5..=resident * 6 / 5)?;
        gauge(r#"ottla_connections{protocol="PLAINTEXT"}"#, topics..=descriptors)?;
        for (index, workload) in workloads.iter().enumerate() {
            let topic = workload.topic;
            let size = workload.size as u64;
            let least = self.acknowledged[index] - earlier.acknowledged[index];
            // Aborted and repeated records count too.
            let most = if workload.kind == Kind::Transactional || workload.has_repeats() {
                2 * least + 1000
            } else {
                least
            };
            counter(&format!(r#"ottla_topic_records_total{{topic="{topic}"}}"#), least..=most)?;
            let overhead = if matches!(workload.kind, Kind::Mqtt(_)) { 200 } else { 100 };
            let bytes = least * size / 2..=most * (size + overhead);
            counter(&format!(r#"ottla_topic_bytes_total{{topic="{topic}",direction="in"}}"#), bytes)?;
        }
        Ok(())
    }

    /// The sum over the brokers.
    fn value(&self, series: &str) -> Result<f64> {
        let values = self
            .text
            .lines()
            .filter_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse::<f64>().ok());
        values.reduce(|sum, it| sum + it).with_context(|| format!("{series} is missing"))
    }
}

fn within(name: &str, value: f64, expected: RangeInclusive<u64>) -> Result<()> {
    let (least, most) = expected.into_inner();
    ensure!(
        (least as f64..=most as f64).contains(&value),
        "{name} is {value}, but must be {least} to {most}"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each series with a right and a wrong value.
    const SERIES: [(&str, u64, u64); 9] = [
        ("ottla_topics", 1, 2),
        ("ottla_partitions", 1, 0),
        ("ottla_disk_full", 0, 1),
        ("process_open_fds", 52, 70),
        ("process_resident_memory_bytes", 1000, 1),
        (r#"ottla_connections{protocol="PLAINTEXT"}"#, 20, 600),
        (r#"ottla_topic_records_total{topic="classic"}"#, 13, 14),
        (r#"ottla_topic_bytes_total{topic="classic",direction="in"}"#, 6000, 12_000),
        (r#"ottla_group_lag_records{group="classic",topic="classic"}"#, 0, 1),
    ];

    fn check(text: &str) -> Result<()> {
        let sample = Sample { resident: 1000, anonymous: 0, descriptors: 50 };
        let scrape = |text: &str, count| Scrape {
            text: text.to_owned(),
            acknowledged: vec![count],
            samples: vec![sample],
        };
        let mut workloads = Workload::all();
        workloads.retain(|workload| workload.topic == "classic");
        scrape(text, 110).check(&scrape(r#"ottla_topic_records_total{topic="classic"} 3"#, 100), &workloads)
    }

    #[test]
    fn finds_each_wrong_or_missing_series() {
        let text = SERIES.map(|(series, right, _)| format!("{series} {right}\n")).concat();
        check(&text).unwrap();
        for (series, right, wrong) in SERIES {
            for planted in [format!("{series} {wrong}"), String::new()] {
                let error = check(&text.replace(&format!("{series} {right}"), &planted)).unwrap_err();
                assert!(error.to_string().contains(series), "{error}");
            }
        }
    }
}
