//! Transactions that hold back readers.

use std::time::Duration;

/// The broker's limit, and the default of doctor's.
pub const AGE_MAX: Duration = Duration::from_secs(300);

/// The age of a transaction, if it is above the limit. The times are in milliseconds since 1970.
pub fn excessive_age(start_ms: i64, now_ms: i64, age_max: Duration) -> Option<Duration> {
    Some(Duration::from_millis(now_ms.saturating_sub(start_ms).try_into().ok()?)).filter(|age| *age > age_max)
}
