//! The plots of RESULTS.md. Each is `None` if its rows have not run.

use ottla_bench_harness::broker::Kind;

use super::{
    Results, label,
    numbers::digits,
    summary::headlines,
    svg::{INK, Svg, WIDTH, colour},
};
use crate::rows::latency::RATES;

/// Where the drawing starts, below the title and the legend.
const TOP: f64 = 66.0;
/// The distance between two bars, and the additional one between two groups.
const BAR: f64 = 15.0;
const GAP: f64 = 9.0;
/// The width of a line of the grid.
const GRID: f64 = 0.3;

/// How many times better Ottla is than each Kafka, on a logarithmic axis.
pub fn summary(results: &Results) -> Option<String> {
    // Longer bars are cut off.
    const RANGE: (f64, f64) = (0.0625, 256.0);
    let kafkas = [Kind::Kafka, Kind::KafkaFlush];
    let mut groups = Vec::new();
    for headline in headlines(results) {
        let bars = Vec::from_iter(
            kafkas.iter().filter_map(|&kind| Some((kind, headline.advantage(results, kind)?))),
        );
        groups.extend((!bars.is_empty()).then_some((headline.what, bars)));
    }
    if groups.is_empty() {
        return None;
    }
    let bottom = TOP + groups.iter().map(|(_, bars)| height(bars.len())).sum::<f64>();
    let x = |times: f64| logarithmic(times.clamp(RANGE.0, RANGE.1), RANGE, (320.0, WIDTH - 56.0));
    let mut svg = Svg::new(bottom + 28.0, "How many times better is Ottla? Left of 1x, it is worse");
    let names =
        ["than Kafka with its defaults", "than Kafka with a flush for each batch, as durable as Ottla"];
    svg.legend(kafkas.map(colour).into_iter().zip(names.map(str::to_owned)));
    for times in [0.0625, 0.25, 1.0, 4.0, 16.0, 64.0, 256.0] {
        svg.line(&[(x(times), TOP), (x(times), bottom)], INK, if times == 1.0 { 1.5 } else { GRID });
        svg.text((x(times), bottom + 14.0), "middle", &format!("{times}x"));
    }
    let mut top = TOP;
    for (what, bars) in groups {
        svg.text((308.0, top + height(bars.len()) / 2.0), "end", what);
        for (index, &(kind, times)) in bars.iter().enumerate() {
            let y = middle(top, index);
            svg.bar((x(1.0), x(times)), y, colour(kind));
            svg.text((x(times.max(1.0)) + 5.0, y), "start", &format!("{}x", digits(times)));
        }
        top += height(bars.len());
    }
    Some(svg.finish())
}

/// The throughput of the sustained rows and the bursts, beside the disk's rate.
pub fn throughput(results: &Results) -> Option<String> {
    let mut groups = Vec::new();
    let mut kinds = Vec::new();
    for (row, what) in [
        ("sustained", "16 KiB, sustained"),
        ("sustained-wide", "16 KiB, 256 partitions"),
        ("burst", "16 KiB, burst"),
        ("sustained-large", "1 MB, sustained"),
        ("burst-large", "1 MB, burst"),
    ] {
        let bar = |kind| Some((kind, results.spread(row, kind, "mb_per_s")?));
        let bars = Vec::from_iter(results.kinds(row).into_iter().filter_map(bar));
        kinds = if bars.len() > kinds.len() { bars.iter().map(|bar| bar.0).collect() } else { kinds };
        groups.extend((!bars.is_empty()).then_some((what, bars)));
    }
    let disk = results.append_rate().map(|rate| rate.median);
    let highest = groups.iter().flat_map(|(_, bars)| bars).map(|bar| bar.1.max).reduce(f64::max)?;
    let x = |rate: f64| 190.0 + (WIDTH - 260.0) * rate / highest.max(disk.unwrap_or_default());
    let bottom = TOP + groups.iter().map(|(_, bars)| height(bars.len())).sum::<f64>();
    let mut svg =
        Svg::new(bottom + 28.0, "Producing, in MB/s: medians, with the lowest and the highest pass");
    legend(&mut svg, &kinds);
    if let Some(disk) = disk {
        svg.line(&[(x(disk), TOP), (x(disk), bottom + 20.0)], INK, 1.0);
        svg.text((x(disk) - 6.0, bottom + 14.0), "end", &format!("the disk appends {} MB/s", digits(disk)));
    }
    let mut top = TOP;
    for (what, bars) in groups {
        svg.text((180.0, top + height(bars.len()) / 2.0), "end", what);
        for (index, (kind, rate)) in bars.iter().enumerate() {
            let y = middle(top, index);
            svg.bar((x(0.0), x(rate.median)), y, colour(*kind));
            svg.line(&[(x(rate.min), y), (x(rate.max), y)], INK, 2.0);
            svg.text((x(rate.max) + 5.0, y), "start", &digits(rate.median));
        }
        top += height(bars.len());
    }
    Some(svg.finish())
}

/// The p50 and the p99 against the rate, side by side, on logarithmic axes.
pub fn latency(results: &Results) -> Option<String> {
    const BOTTOM: f64 = 310.0;
    let kinds = results.kinds("latency");
    let curve = |kind, quantile: &str| {
        let point = |rate| {
            Some((f64::from(rate), results.median("latency", kind, &format!("{rate}.{quantile}_ms"))?))
        };
        Vec::from_iter(RATES.into_iter().map_while(point))
    };
    let all = kinds.iter().flat_map(|&kind| [curve(kind, "p50"), curve(kind, "p99")].concat());
    let exponents = Vec::from_iter(all.map(|(_, ms)| ms.log10().floor() as i32));
    let lowest = *exponents.iter().min()?;
    let highest = exponents.iter().max()? + 1;
    let y = |ms| logarithmic(ms, (10_f64.powi(lowest), 10_f64.powi(highest)), (BOTTOM, TOP + 18.0));
    let mut svg =
        Svg::new(BOTTOM + 48.0, "Latency at a fixed load. A line ends where its broker is overloaded");
    legend(&mut svg, &kinds);
    for (quantile, left) in [("p50", 72.0), ("p99", 448.0)] {
        let right = left + 290.0;
        let x = |rate| logarithmic(rate, (RATES[0].into(), RATES[RATES.len() - 1].into()), (left, right));
        svg.text((left.midpoint(right), TOP + 4.0), "middle", quantile);
        svg.text((left.midpoint(right), BOTTOM + 34.0), "middle", "thousand batches of 1 KiB a second");
        for ms in (lowest..=highest).map(|exponent| 10_f64.powi(exponent)) {
            svg.line(&[(left, y(ms)), (right, y(ms))], INK, GRID);
            svg.text((left - 8.0, y(ms)), "end", &format!("{ms} ms"));
        }
        for rate in RATES {
            svg.text((x(rate.into()), BOTTOM + 14.0), "middle", &(rate / 1000).to_string());
        }
        for &kind in &kinds {
            let points = Vec::from_iter(curve(kind, quantile).into_iter().map(|(rate, ms)| (x(rate), y(ms))));
            svg.line(&points, colour(kind), 2.0);
            points.iter().for_each(|&point| svg.dot(point, colour(kind)));
        }
    }
    Some(svg.finish())
}

fn legend(svg: &mut Svg, kinds: &[Kind]) {
    svg.legend(kinds.iter().map(|&kind| (colour(kind), label(kind).to_owned())));
}

/// The height of a group of bars.
fn height(bars: usize) -> f64 {
    BAR * bars as f64 + GAP
}

/// The y of a bar in the group that begins at `top`.
fn middle(top: f64, index: usize) -> f64 {
    top + GAP / 2.0 + BAR * (index as f64 + 0.5)
}

/// The position of a value on a logarithmic axis.
fn logarithmic(value: f64, (low, high): (f64, f64), (start, end): (f64, f64)) -> f64 {
    start + (end - start) * (value / low).ln() / (high / low).ln()
}
