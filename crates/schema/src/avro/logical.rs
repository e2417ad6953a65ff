//! Avro's logical types. One that is unknown or does not fit its value is ignored, as the specification requires.

use serde_json::Value;

use crate::{error::Invalid, input::Input, json::Json, readable};

const DAY_SECONDS: i64 = 86_400;

/// The times carry their number of units per second.
#[derive(Clone, Copy)]
pub(super) enum Logical {
    None,
    Date,
    Time(i64),
    Timestamp(i64),
    LocalTimestamp(i64),
    Decimal { scale: i64 },
    BigDecimal,
    Uuid,
    Duration,
}

impl Logical {
    pub fn of(schema: &Value) -> Self {
        let text = |key: &str| schema[key].as_str().unwrap_or_default();
        match (text("type"), text("logicalType")) {
            ("int", "date") => Self::Date,
            ("int", "time-millis") => Self::Time(1000),
            ("long", "time-micros") => Self::Time(1_000_000),
            ("long", "timestamp-millis") => Self::Timestamp(1000),
            ("long", "timestamp-micros") => Self::Timestamp(1_000_000),
            ("long", "timestamp-nanos") => Self::Timestamp(1_000_000_000),
            ("long", "local-timestamp-millis") => Self::LocalTimestamp(1000),
            ("long", "local-timestamp-micros") => Self::LocalTimestamp(1_000_000),
            ("long", "local-timestamp-nanos") => Self::LocalTimestamp(1_000_000_000),
            ("bytes" | "fixed", "decimal") => schema
                .get("scale")
                .map_or(Some(0), Value::as_i64)
                .map_or(Self::None, |scale| Self::Decimal { scale }),
            ("bytes", "big-decimal") => Self::BigDecimal,
            ("fixed", "uuid") => Self::Uuid,
            ("fixed", "duration") => Self::Duration,
            _ => Self::None,
        }
    }

    pub fn integer(self, value: i64, json: &mut Json) -> Result<(), Invalid> {
        match self.integer_text(value) {
            Some(text) => json.quoted(text),
            None => json.literal(value),
        }
    }

    pub fn bytes(self, bytes: &[u8], json: &mut Json) -> Result<(), Invalid> {
        match self.bytes_text(bytes) {
            Some(text) => json.quoted(text),
            None => json.bytes(bytes),
        }
    }

    fn integer_text(self, value: i64) -> Option<String> {
        let utc = |units| {
            readable::timestamp(value.div_euclid(units), value.rem_euclid(units) * (1_000_000_000 / units))
        };
        match self {
            Self::Date => {
                Some(readable::timestamp(value.checked_mul(DAY_SECONDS)?, 0)?.split_once('T')?.0.into())
            }
            Self::Time(units) => Some(utc(units)?.strip_prefix("1970-01-01T")?.strip_suffix('Z')?.into()),
            Self::Timestamp(units) => utc(units),
            Self::LocalTimestamp(units) => Some(utc(units)?.strip_suffix('Z')?.into()),
            _ => None,
        }
    }

    fn bytes_text(self, bytes: &[u8]) -> Option<String> {
        match self {
            Self::Decimal { scale } => readable::decimal(bytes, scale),
            Self::BigDecimal => {
                let mut input = Input(bytes);
                let length = input.signed().ok()?;
                readable::decimal(input.take(length).ok()?, input.signed().ok()?)
            }
            Self::Uuid => {
                let hex = format!("{:032x}", u128::from_be_bytes(bytes.try_into().ok()?));
                Some([&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-"))
            }
            Self::Duration => {
                let (&[months, days, millis], []) = bytes.as_chunks() else { return None };
                let [months, days, millis] = [months, days, millis].map(u32::from_le_bytes);
                Some(format!("P{months}M{days}DT{}.{:03}S", millis / 1000, millis % 1000))
            }
            _ => None,
        }
    }
}
