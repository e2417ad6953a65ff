//! Times and decimals as text. `None` means out of range: the caller then shows the underlying value.

use num_bigint::{BigInt, Sign};

/// ISO 8601 in UTC, for the years 1 to 9999.
pub(crate) fn timestamp(seconds: i64, nanos: i64) -> Option<String> {
    ((-62_135_596_800..253_402_300_800).contains(&seconds) && (0..1_000_000_000).contains(&nanos))
        .then(|| prost_types::Timestamp { seconds, nanos: nanos as i32 }.to_string())
}

/// Seconds with the suffix `s`, for up to 10,000 years.
pub(crate) fn duration(seconds: i64, nanos: i64) -> Option<String> {
    let is_in_range = seconds.unsigned_abs() <= 315_576_000_000 && nanos.unsigned_abs() < 1_000_000_000;
    (is_in_range && seconds.signum() * nanos.signum() >= 0)
        .then(|| prost_types::Duration { seconds, nanos: nanos as i32 }.to_string())
}

/// `unscaled` is in two's complement, big-endian. Its size is limited because the conversion takes quadratic time.
pub(crate) fn decimal(unscaled: &[u8], scale: i64) -> Option<String> {
    if unscaled.len() > 512 || scale.unsigned_abs() > 1000 {
        return None;
    }
    let number = BigInt::from_signed_bytes_be(unscaled);
    Some(match scale {
        ..0 => format!("{number}E+{}", -scale),
        0 => number.to_string(),
        1.. => {
            let digits = format!("{:01$}", number.magnitude(), scale as usize + 1);
            let (whole, fraction) = digits.split_at(digits.len() - scale as usize);
            format!("{}{whole}.{fraction}", if number.sign() == Sign::Minus { "-" } else { "" })
        }
    })
}
