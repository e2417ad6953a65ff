//! Topic names: which are valid, and which collide.

use thiserror::Error;

/// The maximum length of a topic name, in characters.
pub const NAME_LEN_MAX: usize = 249;

/// The reasons why a topic name is invalid.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum InvalidName {
    #[error("a topic name must not be empty")]
    Empty,
    /// It is `.` or `..`.
    #[error("'.' and '..' are not valid topic names")]
    Dots,
    #[error("a topic name can have at most {NAME_LEN_MAX} characters, but this one has {0}")]
    TooLong(usize),
    /// It contains a character that is not allowed.
    #[error("a topic name can only contain ASCII letters and digits, '.', '_' and '-'")]
    Character,
}

/// Checks a topic name by Kafka's rules.
pub fn validate(name: &str) -> Result<(), InvalidName> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    match name {
        "" => Err(InvalidName::Empty),
        "." | ".." => Err(InvalidName::Dots),
        _ if name.len() > NAME_LEN_MAX => Err(InvalidName::TooLong(name.chars().count())),
        _ if !name.chars().all(allowed) => Err(InvalidName::Character),
        _ => Ok(()),
    }
}

/// Whether two different topic names give the same name in Kafka's metrics, which replace `.` by `_`.
pub fn collides(one: &str, other: &str) -> bool {
    let metric = |byte| if byte == b'.' { b'_' } else { byte };
    one != other && one.bytes().map(metric).eq(other.bytes().map(metric))
}

/// The name in Kafka's metrics. It is equal for names that [collide](collides).
pub fn metric_name(name: &str) -> String {
    name.replace('.', "_")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_checked_as_kafka_does() {
        for good in ["a", "A-1_b.c", &"x".repeat(249), "..."] {
            assert_eq!(validate(good), Ok(()), "{good}");
        }
        assert_eq!(validate(""), Err(InvalidName::Empty));
        assert_eq!(validate(".."), Err(InvalidName::Dots));
        assert_eq!(validate(&"x".repeat(250)), Err(InvalidName::TooLong(250)));
        for bad in ["a b", "a/b", "ä", "a\n"] {
            assert_eq!(validate(bad), Err(InvalidName::Character), "{bad}");
        }
        assert!(collides("a.b", "a_b"));
        assert!(!collides("a.b", "a.b"));
        assert!(!collides("a.b", "a-b"));
        assert_eq!(metric_name("a.b"), metric_name("a_b"));
    }
}
