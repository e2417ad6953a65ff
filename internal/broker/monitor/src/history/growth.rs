//! How fast the topics grow, and how long the free space of the disk lasts.

use ottla_engine::Broker;
use ottla_health::catalogue::DISK_FILLING;
use ottla_storage::conditions::Case;

use super::samples::History;

const DAY_SECONDS: f64 = 86_400.0;
/// The warning begins when fewer days are left. It ends a day above that, so that it does not come and go.
const DAYS_LEFT_MIN: f64 = 3.0;

/// Warns if the disk will soon be full, unless retention prevents that. It does nothing until the growth is known.
pub(super) fn measure_growth(broker: &Broker, history: &History) {
    let Some((disk, daily)) = broker.condition_checks().disk_use().zip(daily_growth(history)) else { return };
    let has_begun = !broker.conditions().cases(DISK_FILLING.code).is_empty();
    let case = forecast(disk.dir.free_bytes, daily, has_begun)
        .filter(|_| broker.settings().retention_disk_percent.is_none());
    broker.conditions().set(&DISK_FILLING, Vec::from_iter(case));
}

fn forecast(free_bytes: u64, daily: i64, has_begun: bool) -> Option<Case> {
    let days =
        days_left(free_bytes, daily).filter(|it| *it < DAYS_LEFT_MIN + f64::from(u8::from(has_begun)))?;
    let hours = (days * 24.0).ceil();
    let free = free_bytes >> 20;
    let daily = daily >> 20;
    Some(Case::of_broker(&format_args!(
        "the topics grow by {daily} MiB a day, so the free {free} MiB last about {hours} h"
    )))
}

/// The growth of the topics in bytes. Other users of the disk do not distort it.
pub(crate) fn daily_growth(history: &History) -> Option<i64> {
    history.growth().map(|(bytes, seconds)| (bytes * DAY_SECONDS / seconds as f64).round() as i64)
}

pub(crate) fn days_left(free_bytes: u64, daily: i64) -> Option<f64> {
    (daily > 0).then(|| free_bytes as f64 / daily as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_begins_at_three_days_and_ends_at_four() {
        let detail =
            |free_mib: u64, has_begun| forecast(free_mib << 20, 100 << 20, has_begun).map(|it| it.detail);
        assert_eq!(DISK_FILLING.code, "disk-filling");
        assert_eq!(
            detail(250, false).unwrap(),
            "the topics grow by 100 MiB a day, so the free 250 MiB last about 60 h"
        );
        assert_eq!(
            [(350, false), (350, true), (400, true)].map(|(free, begun)| detail(free, begun).is_some()),
            [false, true, false]
        );
        assert!(forecast(0, 0, true).is_none());
    }
}
