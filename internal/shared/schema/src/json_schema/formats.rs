//! The values of `format` that validation can check. Each check takes linear time.

use std::net::{Ipv4Addr, Ipv6Addr};

pub(super) struct StringFormat {
    pub name: &'static str,
    pub allows: fn(&str) -> bool,
}

static FORMATS: [StringFormat; 15] = [
    StringFormat { name: "date-time", allows: is_date_time },
    StringFormat { name: "date", allows: is_date },
    StringFormat { name: "time", allows: is_time },
    StringFormat { name: "duration", allows: is_duration },
    StringFormat { name: "email", allows: is_email },
    StringFormat { name: "hostname", allows: is_host_name },
    StringFormat { name: "ipv4", allows: |it| it.parse::<Ipv4Addr>().is_ok() },
    StringFormat { name: "ipv6", allows: |it| it.parse::<Ipv6Addr>().is_ok() },
    StringFormat { name: "uuid", allows: is_uuid },
    StringFormat { name: "uri", allows: |it| it.is_ascii() && is_iri(it) },
    StringFormat { name: "uri-reference", allows: |it| it.is_ascii() && is_iri_reference(it) },
    StringFormat { name: "iri", allows: is_iri },
    StringFormat { name: "iri-reference", allows: is_iri_reference },
    StringFormat { name: "json-pointer", allows: is_pointer },
    StringFormat { name: "relative-json-pointer", allows: is_relative_pointer },
];

impl StringFormat {
    pub fn named(name: &str) -> Option<&'static Self> {
        FORMATS.iter().find(|it| it.name == name)
    }
}

/// RFC 3339, which demands an offset.
fn is_date_time(text: &str) -> bool {
    text.split_once(['T', 't']).is_some_and(|(date, time)| is_date(date) && is_time(time))
}

fn is_date(text: &str) -> bool {
    let Some([year, month @ 1..=12, day @ 1..=31]) = numbers(text, '-', [4, 2, 2]) else { return false };
    day <= match month {
        2 => 28 + i32::from(year % 4 == 0 && (year % 100 != 0 || year % 400 == 0)),
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    }
}

fn is_time(text: &str) -> bool {
    let Some(at) = text.find(['Z', 'z', '+', '-']) else { return false };
    let (time, fraction) = text[..at].split_once('.').unwrap_or((&text[..at], "0"));
    let Some([hour @ ..24, minute @ ..60, second @ ..=60]) = numbers(time, ':', [2; 3]) else { return false };
    let offset = match (&text[at..=at], numbers(&text[at + 1..], ':', [2; 2])) {
        ("Z" | "z", _) if at + 1 == text.len() => 0,
        ("+", Some([hours @ ..24, minutes @ ..60])) => hours * 60 + minutes,
        ("-", Some([hours @ ..24, minutes @ ..60])) => -hours * 60 - minutes,
        _ => return false,
    };
    // A leap second ends a day in UTC.
    is_digits(fraction) && (second < 60 || (hour * 60 + minute + 1 - offset) % (24 * 60) == 0)
}

/// Unlike RFC 3339, this allows a sign, skipped units and fractions of a second, because serializers write them.
fn is_duration(text: &str) -> bool {
    let has_units = |text: &str, units: &str| {
        let mut units = units.chars();
        !text.is_empty()
            && text.split_inclusive(char::is_alphabetic).all(|part| {
                let pieces = if part.ends_with('S') { 2 } else { 1 };
                units
                    .find_map(|it| part.strip_suffix(it))
                    .is_some_and(|it| it.splitn(pieces, '.').all(is_digits))
            })
    };
    let Some(text) = text.strip_prefix('P').or(text.strip_prefix("-P")) else { return false };
    match text.split_once('T') {
        Some((date, time)) => (date.is_empty() || has_units(date, "YMD")) && has_units(time, "HMS"),
        None => has_units(text, "YMD") || has_units(text, "W"),
    }
}

/// A mailbox of RFC 5321.
fn is_email(text: &str) -> bool {
    let Some((user, host)) = text.rsplit_once('@') else { return false };
    let is_user = match between(user, '"', '"') {
        Some(quoted) => {
            let mut is_escaped = false;
            quoted.chars().all(|it| {
                let is_allowed = matches!(it, ' '..='~') && (is_escaped || it != '"');
                is_escaped = it == '\\' && !is_escaped;
                is_allowed
            }) && !is_escaped
        }
        None => user.split('.').all(|it| is_word(it, "!#$%&'*+-/=?^_`{|}~")),
    };
    is_user
        && match between(host, '[', ']') {
            Some(it) if let Some(address) = it.strip_prefix("IPv6:") => address.parse::<Ipv6Addr>().is_ok(),
            Some(address) => address.parse::<Ipv4Addr>().is_ok(),
            None => is_host_name(host),
        }
}

/// RFC 1123. Labels in Punycode are not decoded.
fn is_host_name(text: &str) -> bool {
    text.len() <= 253
        && text.split('.').all(|it| it.len() <= 63 && is_word(it, "-") && it.trim_matches('-') == it)
}

fn is_uuid(text: &str) -> bool {
    text.split('-').map(str::len).eq([8, 4, 4, 4, 12])
        && text.chars().all(|it| it == '-' || it.is_ascii_hexdigit())
}

/// RFC 3987. The crate `url` does not help, because it repairs invalid addresses.
fn is_iri(text: &str) -> bool {
    text.split_once(':').is_some_and(|(scheme, rest)| {
        scheme.starts_with(char::is_alphabetic) && is_word(scheme, "+-.") && may_follow_scheme(rest)
    })
}

fn is_iri_reference(text: &str) -> bool {
    let has_scheme = text.matches([':', '/', '?', '#']).next() == Some(":");
    if has_scheme { is_iri(text) } else { may_follow_scheme(text) }
}

fn may_follow_scheme(text: &str) -> bool {
    let (authority, rest) = text
        .strip_prefix("//")
        .map_or(("", text), |it| it.split_at(it.find(['/', '?', '#']).unwrap_or(it.len())));
    let (user, host) = authority.split_once('@').unwrap_or(("", authority));
    let host = host.rsplit_once(':').filter(|it| it.1.is_empty() || is_digits(it.1)).map_or(host, |it| it.0);
    is_encoded(user, ":")
        && between(host, '[', ']').map_or(is_encoded(host, ""), |it| it.parse::<Ipv6Addr>().is_ok())
        && rest.splitn(2, '#').all(|it| is_encoded(it, ":@/?"))
}

/// Whether a part of an IRI percent-encodes all reserved characters except these delimiters.
fn is_encoded(text: &str, delimiters: &str) -> bool {
    text.char_indices().all(|(at, it)| match it {
        '%' => text.get(at + 1..at + 3).is_some_and(|it| it.bytes().all(|it| it.is_ascii_hexdigit())),
        _ => {
            it.is_ascii_alphanumeric()
                || it >= '\u{a0}'
                || "-._~!$&'()*+,;=".contains(it)
                || delimiters.contains(it)
        }
    })
}

fn is_pointer(text: &str) -> bool {
    (text.is_empty() || text.starts_with('/')) && text.split('~').skip(1).all(|it| it.starts_with(['0', '1']))
}

fn is_relative_pointer(text: &str) -> bool {
    let rest =
        text.strip_prefix('0').unwrap_or_else(|| text.trim_start_matches(|it: char| it.is_ascii_digit()));
    rest.len() < text.len() && (rest == "#" || is_pointer(rest))
}

/// Parses numbers that have exactly these counts of digits.
fn numbers<const N: usize>(text: &str, separator: char, digits: [usize; N]) -> Option<[i32; N]> {
    let mut parts = text.splitn(N, separator);
    let mut numbers = [0; N];
    for (number, digits) in numbers.iter_mut().zip(digits) {
        *number = parts.next().filter(|it| it.len() == digits && is_digits(it))?.parse().ok()?;
    }
    Some(numbers)
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|it| it.is_ascii_digit())
}

fn is_word(text: &str, signs: &str) -> bool {
    !text.is_empty() && text.chars().all(|it| it.is_ascii_alphanumeric() || signs.contains(it))
}

fn between(text: &str, first: char, last: char) -> Option<&str> {
    text.strip_prefix(first)?.strip_suffix(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_format_tells_valid_from_invalid_texts() {
        for (name, valid, invalid) in [
            ("date-time", "2024-02-29T12:00:00.5Z 2024-01-01t00:00:00-08:00", "free 2024-01-01T00:00:00"),
            ("date", "2000-02-29 2023-12-31", "1900-02-29 2023-04-31 2023-1-01 2023-13-01 2023-01-00"),
            ("time", "23:59:60Z 15:59:60-08:00", "22:59:60Z 24:00:00Z 01:02:03.Z 01:02:03Z00:30 01:02:03+é"),
            ("duration", "P4DT12H P2W PT1H0.5S -P1D", "P PT P1 P1YT P2D1Y P1Y2W P1.5D"),
            ("email", r#"a.b+c@d.e "a@\"b"@c a@[IPv6:::1]"#, r#"a a..b@c a@b=c "a"b"@c a@[1.2.3]"#),
            ("hostname", "a-b.c1", "-a a..b a_b é"),
            ("ipv4", "192.0.2.1", "192.0.2.256 192.0.02.1"),
            ("ipv6", "::1", ":::1"),
            ("uuid", "01234567-89ab-CDEF-0123-456789abcdef", "0123456789abcdef0123456789abcdef"),
            ("uri", "a://u:p@[::1]:80/%20?q#f urn:a:b", "/a 1:a a:é a:%2 a://b:c a:#b#c"),
            ("uri-reference", "../a:b #f //a", r"\a :a"),
            ("iri", "a://é/ü", "é"),
            ("iri-reference", "é", "<é>"),
            ("json-pointer", "/a~0/~1", "a /~2 /~"),
            ("relative-json-pointer", "0# 10/a", "/a 01 1##"),
        ] {
            let allows = StringFormat::named(name).unwrap().allows;
            assert_eq!(valid.split(' ').find(|it| !allows(it)), None, "{name}");
            assert_eq!(invalid.split(' ').find(|it| allows(it)), None, "{name}");
        }
    }
}
