//! Reads the size and duration of a round of cleaning from a broker's log.

use ottla_bench_harness::broker::Kind;

/// A round of cleaning, as the broker reports it.
#[derive(Debug, PartialEq)]
pub struct Round {
    /// The length of the segments that it read.
    pub bytes_before: f64,
    /// The length of the segments that it wrote.
    pub bytes_after: f64,
    /// The time for mapping the keys and replacing the segments.
    pub seconds: f64,
}

/// The first round of a topic's partition 0, if the log has it yet.
pub fn round(kind: Kind, log: &str, topic: &str) -> Option<Round> {
    let (log, _incomplete_line) = log.rsplit_once('\n')?;
    match kind {
        Kind::Ottla | Kind::OttlaOs | Kind::Baseline => {
            let line = log.lines().find(|line| line.contains(topic) && line.contains("bytes_before="))?;
            Some(Round {
                bytes_before: number_after(line, "bytes_before=")?,
                bytes_after: number_after(line, "bytes_after=")?,
                seconds: number_after(line, " ms=")? / 1e3,
            })
        }
        Kind::Floor | Kind::Nats | Kind::NatsSync | Kind::Running(_) => None,
        Kind::Kafka | Kind::KafkaFlush => {
            // Kafka's "MB" are MiB. Its rate has more digits than its time.
            let (_, text) = log.split_once(&format!("cleaned log {topic}-0 "))?;
            let mib = f64::from(1 << 20);
            let before = number_after(text, "Start size: ")?;
            Some(Round {
                bytes_before: before * mib,
                bytes_after: number_after(text, "End size: ")? * mib,
                seconds: before / number_after(text, " seconds (")?,
            })
        }
    }
}

fn number_after(text: &str, label: &str) -> Option<f64> {
    text.split_once(label)?.1.split_whitespace().next()?.replace(',', "").parse().ok()
}
