//! The broker's memory and descriptors as the kernel reports them, and the check that they stay flat.

use std::{fmt, fs};

use anyhow::{Context, Result, ensure};

use crate::broker::BUDGET;

/// The anonymous memory that a broker may take beside its budget.
const OVERHEAD_BYTES: u64 = 20 << 20;
const GROWTH_BYTES_MAX: u64 = 4 << 20;
/// The number of open segment files changes with the load.
const GROWTH_DESCRIPTORS_MAX: u64 = 32;
/// With fewer samples, the broker is still warming up in the second quarter.
const SAMPLES_MIN: usize = 600;

/// The resources of a process at one moment.
#[derive(Clone, Copy, Default)]
pub struct Sample {
    /// Resident bytes, including the pages of the binary.
    pub resident: u64,
    /// Resident bytes that belong to no file. Only these are judged, so the size of the binary does not count.
    pub anonymous: u64,
    /// Open descriptors.
    pub descriptors: u64,
}

impl Sample {
    /// Measures a process.
    pub fn take(pid: u32) -> Result<Self> {
        let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
        let bytes = |name| -> Result<u64> {
            let kib = status.lines().find_map(|line| line.strip_prefix(name)?.strip_suffix("kB"));
            Ok(kib.context("the process has ended")?.trim().parse::<u64>()? << 10)
        };
        let descriptors = fs::read_dir(format!("/proc/{pid}/fd"))?.count() as u64;
        Ok(Self { resident: bytes("VmRSS:")?, anonymous: bytes("RssAnon:")?, descriptors })
    }
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [resident, anonymous] = [self.resident, self.anonymous].map(|it| it as f64 / f64::from(1 << 20));
        write!(
            f,
            "{resident:.1} MiB resident, {anonymous:.1} MiB anonymous, {} descriptors",
            self.descriptors
        )
    }
}

/// One sample a second of the newest process, and the peak of all processes.
#[derive(Default)]
pub struct Resources {
    pid: u32,
    samples: Vec<Sample>,
    peak: Sample,
}

impl Resources {
    /// Adds a sample.
    pub fn add(&mut self, pid: u32, sample: Sample) {
        if pid != self.pid {
            self.pid = pid;
            self.samples.clear();
        }
        self.samples.push(sample);
        self.peak = at_rank(&[self.peak, sample], 1);
    }

    /// Checks the peak, and the growth from the second to the last quarter of the newest process's life.
    pub fn check(&self) -> Result<()> {
        ensure!(self.peak.anonymous <= BUDGET + OVERHEAD_BYTES, "memory exceeded the budget: {}", self.peak);
        if self.samples.len() >= SAMPLES_MIN {
            let early = self.median_of_quarter(1);
            let late = self.median_of_quarter(3);
            ensure!(
                late.anonymous <= early.anonymous + GROWTH_BYTES_MAX,
                "memory grows: from {early} to {late}"
            );
            ensure!(
                late.descriptors <= early.descriptors + GROWTH_DESCRIPTORS_MAX,
                "descriptors grow: from {early} to {late}"
            );
        }
        Ok(())
    }

    fn median_of_quarter(&self, quarter: usize) -> Sample {
        let length = self.samples.len() / 4;
        at_rank(&self.samples[quarter * length..][..length], length / 2)
    }
}

impl fmt::Display for Resources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "peak with a budget of {} MiB: {}", BUDGET >> 20, self.peak)?;
        let note = if self.samples.len() < SAMPLES_MIN { " (too short to judge growth)" } else { "" };
        writeln!(f, "medians in the quarters of the last {} s without a restart{note}:", self.samples.len())?;
        (0..4).try_for_each(|quarter| writeln!(f, "  {}", self.median_of_quarter(quarter)))
    }
}

/// For each field, the value at this place in ascending order.
fn at_rank(samples: &[Sample], rank: usize) -> Sample {
    let select = |field: fn(&Sample) -> u64| {
        let mut values: Vec<u64> = samples.iter().map(field).collect();
        values.sort();
        values.get(rank).copied().unwrap_or(0)
    };
    Sample {
        resident: select(|it| it.resident),
        anonymous: select(|it| it.anonymous),
        descriptors: select(|it| it.descriptors),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `at` gives the MiB and the descriptors of each second. The broker restarts after 1,000 s.
    fn check(at: fn(u64) -> (u64, u64)) -> Option<String> {
        let mut resources = Resources::default();
        for second in 0..3000 {
            let (mib, descriptors) = at(second);
            resources
                .add(u32::from(second >= 1000), Sample { resident: 0, anonymous: mib << 20, descriptors });
        }
        resources.check().err().map(|error| error.to_string())
    }

    #[test]
    fn accepts_warming_up_and_spikes() {
        assert_eq!(check(|second| (second.min(1500) / 30, 80)), None);
        assert_eq!(check(|second| if second > 2900 { (80, 500) } else { (20, 80) }), None);
    }

    #[test]
    fn finds_leaks() {
        assert!(check(|second| (second / 200, 80)).unwrap().starts_with("memory grows"));
        assert!(check(|second| (20, second / 25)).unwrap().starts_with("descriptors grow"));
    }

    #[test]
    fn finds_a_peak_before_a_restart() {
        assert!(
            check(|second| (if second == 7 { 85 } else { 20 }, 80)).unwrap().starts_with("memory exceeded")
        );
    }
}
