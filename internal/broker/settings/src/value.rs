//! The types and valid values of settings, and the parser for values.
//!
//! The syntax is Kafka's: surrounding blanks are ignored, booleans are `true` or `false` in any case, and
//! lists are separated by commas. Only [`Kind::Size`], which Kafka does not have, accepts units.

use std::{
    collections::{BTreeMap, HashSet},
    fmt,
    net::IpAddr,
    num::IntErrorKind,
};

use ottla_text::units;

use crate::{StartRule, names::validate, zone_networks::ZoneNetworks};

const MIB: i64 = 1 << 20;

/// The type of a setting. All but one are Kafka's (`ConfigDef.Type`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Kind {
    /// `true` or `false`.
    Boolean,
    /// Text.
    String,
    /// A 32-bit integer.
    Int,
    /// A 16-bit integer.
    Short,
    /// A 64-bit integer.
    Long,
    /// A finite floating-point number.
    Double,
    /// A list of texts, separated by commas.
    List,
    /// The name of a class.
    Class,
    /// Secret text.
    Password,
    /// A number of bytes, with or without a unit, such as `256MiB`. Kafka has no such type, so clients see a
    /// LONG.
    Size,
}

impl Kind {
    /// Kafka's name for the type.
    pub fn kafka_name(self) -> &'static str {
        match self {
            Self::Boolean => "BOOLEAN",
            Self::String => "STRING",
            Self::Int => "INT",
            Self::Short => "SHORT",
            Self::Long | Self::Size => "LONG",
            Self::Double => "DOUBLE",
            Self::List => "LIST",
            Self::Class => "CLASS",
            Self::Password => "PASSWORD",
        }
    }

    /// Whether its values are secret.
    pub fn is_sensitive(self) -> bool {
        self == Self::Password
    }

    /// Reads a value of this type.
    ///
    /// # Errors
    /// Describes a valid value, such as "must be a whole number".
    pub fn parse(self, text: &str) -> Result<Value, String> {
        let text = text.trim();
        match self {
            Self::Boolean if text.eq_ignore_ascii_case("true") => Ok(Value::Boolean(true)),
            Self::Boolean if text.eq_ignore_ascii_case("false") => Ok(Value::Boolean(false)),
            Self::Boolean => Err("must be true or false".into()),
            Self::String | Self::Class => Ok(Value::Text(text.into())),
            Self::Password => Ok(Value::Secret(Secret(text.into()))),
            Self::Short => parse_number(text, i16::MIN.into(), i16::MAX.into()),
            Self::Int => parse_number(text, i32::MIN.into(), i32::MAX.into()),
            Self::Long => parse_number(text, i64::MIN, i64::MAX),
            Self::Double => match text.parse::<f64>() {
                Ok(number) if number.is_finite() => Ok(Value::Double(number)),
                _ => Err("must be a number".into()),
            },
            Self::List => parse_list(text),
            Self::Size => units::size(text).map(Value::Number),
        }
    }
}

/// The valid values of a setting.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Valid {
    /// All values of its type.
    Any,
    /// Numbers from this one.
    AtLeast(i64),
    /// Numbers from the first to the second.
    Between(i64, i64),
    /// Numbers from the first to the second, or the third.
    BetweenOr(i64, i64, i64),
    /// One of these texts. For a list, this applies to each element.
    OneOf(&'static [&'static str]),
    /// `*` or a list of `partition:broker`, as for Kafka's replication throttles.
    ThrottledReplicas,
    /// `address:number` pairs, separated by commas.
    CountByAddress,
    /// `network=zone` pairs, separated by commas.
    ZoneNetworks,
    /// The name of a topic that is not internal, or nothing.
    TopicName,
    /// Where a share group starts.
    Start,
}

impl Valid {
    /// Checks a value that has the setting's type.
    ///
    /// # Errors
    /// Describes a valid value, such as "must be at least 1".
    pub fn check(self, value: &Value) -> Result<(), String> {
        let valid = match (self, value) {
            (Self::Any, _) => true,
            (Self::OneOf(names), Value::Text(text)) => names.contains(&text.as_str()),
            (Self::OneOf(names), Value::List(list)) => list.iter().all(|text| names.contains(&text.as_str())),
            (Self::ThrottledReplicas, Value::List(list)) => {
                list.iter().all(|text| is_replica(text)) || list.as_slice() == ["*"]
            }
            (Self::CountByAddress, Value::Text(text)) => count_by_address(text).is_some(),
            (Self::TopicName, Value::Text(name)) => {
                name.is_empty() || validate(name).is_ok() && !name.starts_with("__")
            }
            (Self::ZoneNetworks, Value::Text(text)) => ZoneNetworks::parse(text).is_some(),
            (Self::Start, Value::Text(text)) => StartRule::parse(text).is_some(),
            (_, Value::Number(number)) => self.has(|bound| *number >= bound, |bound| *number <= bound),
            (_, Value::Double(number)) => {
                self.has(|bound| *number >= bound as f64, |bound| *number <= bound as f64)
            }
            _ => false,
        };
        if valid { Ok(()) } else { Err(self.demand(value)) }
    }

    /// Whether a number is in the range, given its comparisons with the limits.
    fn has(self, at_least: impl Fn(i64) -> bool, at_most: impl Fn(i64) -> bool) -> bool {
        match self {
            Self::Any => true,
            Self::AtLeast(min) => at_least(min),
            Self::Between(min, max) => at_least(min) && at_most(max),
            Self::BetweenOr(min, max, other) => {
                (at_least(min) && at_most(max)) || (at_least(other) && at_most(other))
            }
            Self::OneOf(_)
            | Self::ThrottledReplicas
            | Self::CountByAddress
            | Self::ZoneNetworks
            | Self::TopicName
            | Self::Start => false,
        }
    }

    /// Describes the valid values after `value` was refused.
    fn demand(self, value: &Value) -> String {
        match self {
            Self::Any => "has the wrong type".into(),
            Self::AtLeast(min) if min > 0 && min % MIB == 0 => {
                format!("must be at least {min} ({} MiB)", min / MIB)
            }
            Self::AtLeast(min) => format!("must be at least {min}"),
            Self::Between(min, max) => format!("must be from {min} to {max}"),
            Self::BetweenOr(min, max, other) => format!("must be from {min} to {max}, or {other}"),
            Self::OneOf(names) if matches!(value, Value::List(_)) => {
                format!("each element must be one of: {}", names.join(", "))
            }
            Self::OneOf([only]) => format!("must be {only}"),
            Self::OneOf(names) => format!("must be one of: {}", names.join(", ")),
            Self::ThrottledReplicas => {
                "must be * or a list of replicas: partition:broker,partition:broker,...".into()
            }
            Self::TopicName => "must be the name of a topic, and not begin with two underscores".into(),
            Self::Start => "must be latest, earliest, or a time such as by_duration:PT1H".into(),
            Self::ZoneNetworks => "must be a list of networks with zones: 10.0.0.0/20=a,...".into(),
            Self::CountByAddress => {
                "must be a list of IP addresses with numbers: 10.0.0.1:100,::1:5,...".into()
            }
        }
    }
}

/// Writes the valid values as Kafka's documentation does. Empty for [`Valid::Any`].
impl fmt::Display for Valid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any => Ok(()),
            Self::AtLeast(min) => write!(f, "[{min},...]"),
            Self::Between(min, max) => write!(f, "[{min},...,{max}]"),
            Self::BetweenOr(min, max, other) => write!(f, "[{min},...,{max}] or {other}"),
            Self::OneOf(names) => write!(f, "[{}]", names.join(", ")),
            Self::ThrottledReplicas => f.write_str("[partitionId]:[brokerId],[partitionId]:[brokerId],..."),
            Self::TopicName => Ok(()),
            Self::Start => f.write_str("[latest, earliest, by_duration:PnDTnHnMn.nS]"),
            Self::ZoneNetworks => f.write_str("network=zone,network=zone,..."),
            Self::CountByAddress => f.write_str("address:number,address:number,..."),
        }
    }
}

/// The checked value of a setting. It is displayed as in DescribeConfigs: `compact,delete`, `0.5`.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    Boolean(bool),
    /// The value of a SHORT, INT, LONG or size.
    Number(i64),
    Double(f64),
    /// The value of a STRING or CLASS.
    Text(String),
    /// The value of a PASSWORD.
    Secret(Secret),
    /// The value of a LIST, without empty or duplicate elements.
    List(Vec<String>),
}

/// Text that `Debug` does not show.
#[derive(Clone, Eq, PartialEq)]
pub struct Secret(String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(hidden)")
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Boolean(value) => value.fmt(f),
            Self::Number(value) => value.fmt(f),
            // `Debug` keeps the `.0` of whole numbers, as Java does.
            Self::Double(value) => fmt::Debug::fmt(value, f),
            Self::Text(value) | Self::Secret(Secret(value)) => value.fmt(f),
            Self::List(values) => values.join(",").fmt(f),
        }
    }
}

/// Typed access to checked settings.
pub(crate) trait Values {
    /// The effective value of a setting. `None` if it is not given and has no default.
    fn value(&self, name: &'static str) -> Option<Value>;

    /// Reads a number.
    ///
    /// # Panics
    /// If the table has no number in this range under this name. No input can cause this.
    fn number<T: TryFrom<i64>>(&self, name: &'static str) -> T {
        match self.value(name) {
            Some(Value::Number(number)) => {
                T::try_from(number).unwrap_or_else(|_| panic!("the range of {name} is wider than its field"))
            }
            _ => panic!("the table has no number {name}"),
        }
    }

    /// Reads a floating-point number.
    ///
    /// # Panics
    /// If the table has none under this name. No input can cause this.
    fn double(&self, name: &'static str) -> f64 {
        match self.value(name) {
            Some(Value::Double(number)) => number,
            _ => panic!("the table has no double {name}"),
        }
    }

    /// Reads a boolean.
    ///
    /// # Panics
    /// If the table has no boolean under this name. No input can cause this.
    fn boolean(&self, name: &'static str) -> bool {
        matches!(self.value(name).unwrap_or_else(|| panic!("the table has no {name}")), Value::Boolean(true))
    }

    /// Whether the value is this text, or a list that contains it.
    fn has(&self, name: &'static str, text: &str) -> bool {
        match self.value(name) {
            Some(Value::Text(value)) => value == text,
            Some(Value::List(values)) => values.iter().any(|value| value == text),
            _ => false,
        }
    }
}

fn parse_number(text: &str, min: i64, max: i64) -> Result<Value, String> {
    match text.parse::<i64>() {
        Ok(number) if (min..=max).contains(&number) => Ok(Value::Number(number)),
        Err(error) if !matches!(error.kind(), IntErrorKind::PosOverflow | IntErrorKind::NegOverflow) => {
            Err("must be a whole number, without a unit".into())
        }
        _ => Err(format!("must be from {min} to {max}")),
    }
}

fn parse_list(text: &str) -> Result<Value, String> {
    if text.is_empty() {
        return Ok(Value::List(Vec::new()));
    }
    let elements = || text.split(',').map(str::trim);
    if elements().any(str::is_empty) {
        return Err("must not have empty elements".into());
    }
    let mut seen = HashSet::new();
    Ok(Value::List(elements().filter(|element| seen.insert(*element)).map(String::from).collect()))
}

/// Reads pairs of an address and a number. Returns `None` if any of them is invalid.
pub(crate) fn count_by_address(text: &str) -> Option<BTreeMap<IpAddr, u32>> {
    let pairs = text.split(',').map(str::trim).filter(|pair| !pair.is_empty());
    let pair = |pair: &str| {
        // IPv6 addresses contain colons too.
        let (address, count) = pair.rsplit_once(':')?;
        let address: IpAddr = address.trim().trim_matches(['[', ']']).parse().ok()?;
        let count = count.trim().parse().ok().filter(|count| i32::try_from(*count).is_ok())?;
        Some((address.to_canonical(), count))
    };
    pairs.map(pair).collect()
}

fn is_replica(text: &str) -> bool {
    let is_number = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    text.split_once(':').is_some_and(|(partition, broker)| is_number(partition) && is_number(broker))
}

/// The source of a value, with Kafka's names (KIP-226). The sources of broker settings are in order of precedence.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Source {
    /// Set by a client for the topic.
    DynamicTopicConfig,
    /// Set by a client for this broker.
    DynamicBrokerConfig,
    /// Set by a client for all brokers.
    DynamicDefaultBrokerConfig,
    /// Set for the broker when it started.
    StaticBrokerConfig,
    DefaultConfig,
    /// Set by a client for the subscription to metrics.
    ClientMetricsConfig,
    /// Set by a client for the group.
    GroupConfig,
}

/// The value of a broker's setting in milliseconds, if its name has another unit.
pub(crate) fn in_topic_unit(broker_name: &str, value: &Value) -> Value {
    let factor = match broker_name.rsplit('.').next() {
        Some("hours") => 3_600_000,
        Some("minutes") => 60_000,
        _ => 1,
    };
    match value {
        // -1 means no limit in every unit.
        Value::Number(-1) => Value::Number(-1),
        Value::Number(number) => Value::Number(number.saturating_mul(factor)),
        other => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `text` and returns the value as text, or the error.
    fn read(kind: Kind, text: &str) -> String {
        kind.parse(text).map_or_else(|error| error, |value| value.to_string())
    }

    #[test]
    fn values_are_parsed_as_in_kafka() {
        let table = [
            (Kind::Boolean, " TRUE ", "true"),
            (Kind::Boolean, "yes", "must be true or false"),
            (Kind::Boolean, "", "must be true or false"),
            (Kind::Int, " +2000000 ", "2000000"),
            (Kind::Int, "2147483648", "must be from -2147483648 to 2147483647"),
            (Kind::Int, "1_000", "must be a whole number, without a unit"),
            (Kind::Short, "32768", "must be from -32768 to 32767"),
            (Kind::Long, "9223372036854775807", "9223372036854775807"),
            (Kind::Long, "0x10", "must be a whole number, without a unit"),
            (Kind::Long, "1GiB", "must be a whole number, without a unit"),
            (Kind::Double, "1e-1", "0.1"),
            (Kind::Double, "1", "1.0"),
            (Kind::Double, "NaN", "must be a number"),
            (Kind::Double, "inf", "must be a number"),
            (Kind::String, "  gzip ", "gzip"),
            (Kind::List, " compact , delete,compact", "compact,delete"),
            (Kind::List, "", ""),
            (Kind::List, "compact,,delete", "must not have empty elements"),
            (Kind::Size, "256MiB", "268435456"),
            (Kind::Size, "1 gib", "1073741824"),
            (Kind::Size, "4096", "4096"),
            (Kind::Size, "256MB", "268435456"),
            (Kind::Size, "1.5", "must be a size, as in 268435456, 256MiB or 1GiB"),
            (Kind::Size, "MiB", "must be a size, as in 268435456, 256MiB or 1GiB"),
            (Kind::Size, "9223372036854775807KiB", "must be a size, as in 268435456, 256MiB or 1GiB"),
            (Kind::Size, "-1", "must be a size, as in 268435456, 256MiB or 1GiB"),
        ];
        for (kind, text, expected) in table {
            assert_eq!(read(kind, text), expected, "{kind:?} {text:?}");
        }
    }

    #[test]
    fn ranges_include_their_limits() {
        let number = |valid: Valid, number| valid.check(&Value::Number(number)).is_ok();
        assert!(number(Valid::AtLeast(1), 1) && !number(Valid::AtLeast(1), 0));
        assert!(number(Valid::Between(1, 9), 9) && !number(Valid::Between(1, 9), 10));
        let gzip = Valid::BetweenOr(1, 9, -1);
        assert!(number(gzip, -1) && number(gzip, 1) && !number(gzip, 0) && !number(gzip, -2));
        let ratio = |number| Valid::Between(0, 1).check(&Value::Double(number)).is_ok();
        assert!(ratio(0.0) && ratio(1.0) && !ratio(1.01) && !ratio(-0.01));
    }

    #[test]
    fn throttled_replicas_are_pairs_or_a_star() {
        for (text, valid) in
            [("*", true), ("", true), ("0:1, 1:2", true), ("x", false), ("0:", false), ("*,0:1", false)]
        {
            let list = Kind::List.parse(text).unwrap();
            assert_eq!(Valid::ThrottledReplicas.check(&list).is_ok(), valid, "{text:?}");
        }
    }
}
