//! The Markdown table.

use crate::rows::{Case, Sample, Target, Work};

pub const HEADING: &str = "\
| row | load | Mosquitto | Ottla | ratio | target | met | CPU per message, Mosquitto | CPU per message, Ottla | generator's core, Mosquitto / Ottla |
|---|---|--:|--:|--:|---|---|--:|--:|--:|";

/// The median of each figure, if there are samples.
pub fn median(samples: &[Sample]) -> Option<Sample> {
    let of = |figure: fn(&Sample) -> f64| {
        let mut values: Vec<_> = samples.iter().map(figure).collect();
        values.sort_by(f64::total_cmp);
        (values[(values.len() - 1) / 2] + values[values.len() / 2]) / 2.0
    };
    (!samples.is_empty()).then(|| Sample {
        value: of(|sample| sample.value),
        cpu_micros: of(|sample| sample.cpu_micros),
        generator_share: of(|sample| sample.generator_share),
    })
}

/// One line. The arrays have Mosquitto's figures, then Ottla's; `previous` is from the line before.
pub fn line(row: &str, case: &Case, samples: [Option<Sample>; 2], previous: [Option<Sample>; 2]) -> String {
    let cell = |text: Option<String>| text.unwrap_or_else(|| "-".into());
    let ratio = samples[1].zip(samples[0]).map(|(ottla, mosquitto)| ottla.value / mosquitto.value);
    let growth = |side: usize| Some(samples[side]?.cpu_micros / previous[side]?.cpu_micros);
    let (target, met) = match case.target {
        Target::Ratio(min) => (format!("≥ {min}x"), ratio.map(|ratio| ratio >= min)),
        Target::Kib(max) => (format!("≤ {max} KiB"), samples[1].map(|ottla| ottla.value <= max)),
        Target::Baseline => ("-".into(), None),
        Target::Growth(max) => {
            (format!("CPU ≤ {max}x the line above"), growth(1).map(|growth| growth <= max))
        }
    };
    let timed = |side: usize| samples[side].filter(|_| matches!(case.work, Work::Load(_)));
    let cpu = |side| {
        cell(timed(side).map(|sample| match (case.target, growth(side)) {
            (Target::Growth(_), Some(growth)) => format!("{:.2} µs ({growth:.2}x)", sample.cpu_micros),
            _ => format!("{:.2} µs", sample.cpu_micros),
        }))
    };
    let share = |side| cell(timed(side).map(|sample| format!("{:.0}%", sample.generator_share * 100.0)));
    let [mosquitto, ottla] = samples.map(|sample| cell(sample.map(|sample| value(case, sample))));
    let cells = [
        row.into(),
        case.name.clone(),
        mosquitto,
        ottla,
        cell(ratio.map(|ratio| format!("{ratio:.2}x"))),
        target,
        cell(met.map(|met| if met { "yes" } else { "**no**" }.into())),
        cpu(0),
        cpu(1),
        format!("{} / {}", share(0), share(1)),
    ];
    format!("| {} |", cells.join(" | "))
}

/// The main figure with its unit.
pub fn value(case: &Case, sample: Sample) -> String {
    if let Work::Idle(_) = case.work {
        return format!("{:.2} KiB", sample.value);
    }
    grouped(sample.value.round() as usize) + "/s"
}

/// The number with commas between thousands.
pub fn grouped(number: usize) -> String {
    let mut digits = number.to_string();
    for position in (1..digits.len()).rev().skip(2).step_by(3) {
        digits.insert(position, ',');
    }
    digits
}
