//! Prometheus's text format, version 0.0.4.

use std::fmt::{Display, Write};

use ottla_storage::Histogram;

pub const METRICS_CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

pub(crate) type Labels<'a> = &'a [(&'a str, &'a str)];

/// The text of a scrape. Samples belong to the metric that was begun last.
#[derive(Default)]
pub(crate) struct Exposition {
    pub(crate) text: String,
    name: &'static str,
}

impl Exposition {
    pub(crate) fn counter(&mut self, name: &'static str, help: &str) -> &mut Self {
        self.begin(name, "counter", help)
    }

    pub(crate) fn gauge(&mut self, name: &'static str, help: &str) -> &mut Self {
        self.begin(name, "gauge", help)
    }

    pub(crate) fn histogram(&mut self, name: &'static str, help: &str) -> &mut Self {
        self.begin(name, "histogram", help)
    }

    /// Writes the only sample.
    pub(crate) fn value(&mut self, value: &dyn Display) {
        self.sample(&[], value);
    }

    /// Writes the only sample, if it is known.
    pub(crate) fn known(&mut self, value: Option<u64>) {
        if let Some(value) = value {
            self.value(&value);
        }
    }

    pub(crate) fn sample(&mut self, labels: Labels<'_>, value: &dyn Display) {
        self.line("", labels, value);
    }

    /// Writes the samples of a histogram, in seconds.
    pub(crate) fn buckets(&mut self, labels: Labels<'_>, histogram: &Histogram) {
        let bounds = Histogram::BOUNDS_MICROS.iter().map(|bound| (f64::from(*bound) / 1e6).to_string());
        let mut total = 0;
        for (bound, count) in bounds.chain(["+Inf".into()]).zip(histogram.counts) {
            total += count;
            self.line("_bucket", &[labels, &[("le", &bound)]].concat(), &total);
        }
        self.line("_sum", labels, &histogram.sum.as_secs_f64());
        self.line("_count", labels, &total);
    }

    fn begin(&mut self, name: &'static str, kind: &str, help: &str) -> &mut Self {
        self.name = name;
        let _ = writeln!(self.text, "# HELP {name} {help}\n# TYPE {name} {kind}");
        self
    }

    fn line(&mut self, suffix: &str, labels: Labels<'_>, value: &dyn Display) {
        let text = &mut self.text;
        text.extend([self.name, suffix]);
        for (at, (name, value)) in labels.iter().enumerate() {
            text.extend([if at == 0 { "{" } else { "," }, name, "=\""]);
            for char in value.chars() {
                match char {
                    '\\' | '"' => text.extend(['\\', char]),
                    '\n' => text.push_str("\\n"),
                    _ => text.push(char),
                }
            }
            text.push('"');
        }
        let _ = writeln!(text, "{} {value}", if labels.is_empty() { "" } else { "}" });
    }
}
