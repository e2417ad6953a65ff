//! Numbers with more digits than a 64-bit integer or a double holds, such as the number of a SIM card.
//!
//! The library's values cannot hold such a *long* number. So it is put into a string after [`MARK`] before its JSON is parsed.

use std::{cmp::Ordering, iter, ops::Range};

use jmespath::{Rcvar, Variable};
use serde_json::Number;

/// Unicode reserves this character for the internal use of programs.
pub(super) const MARK: char = '\u{ffff}';
/// A double holds every integer with this many digits.
const WHOLE_DIGITS_MAX: usize = 15;
/// Programs print a double with up to this many digits.
const DIGITS_MAX: usize = 17;

/// Whether the JSON has a long number. Most texts take only a few steps.
pub(super) fn has_long(json: &[u8]) -> bool {
    // Its digits fill at least one of these chunks.
    let is_numeric = |chunk: &[u8; 8]| chunk.iter().all(|it| matches!(it, b'0'..=b'9' | b'.'));
    json.as_chunks().0.iter().any(is_numeric) && long_numbers(json).next().is_some()
}

/// The JSON with its long numbers in marked strings. It has less than twice the size.
pub(super) fn marked(json: &[u8]) -> Vec<u8> {
    let mut marked = Vec::with_capacity(json.len() + json.len() / 3);
    let mut copied = 0;
    for number in long_numbers(json) {
        marked.extend(&json[copied..number.start]);
        marked.push(b'"');
        marked.extend(MARK.encode_utf8(&mut [0; 4]).as_bytes());
        copied = number.end;
        marked.extend(&json[number]);
        marked.push(b'"');
    }
    marked.extend(&json[copied..]);
    marked
}

/// The text of a string, unless that stands for a long number.
pub(super) fn text(value: &Variable) -> Option<&str> {
    value.as_string().map(String::as_str).filter(|it| !it.starts_with(MARK))
}

/// The long number that a value is, or whose digits it has.
pub(super) fn as_long(value: &Variable) -> Option<Rcvar> {
    long_digits(value).map(|it| Variable::String(format!("{MARK}{it}")).into())
}

/// The value, or the list of values, with doubles in place of long numbers.
pub(super) fn rounded(value: &Rcvar) -> Rcvar {
    let is_marked = |it: &Rcvar| it.is_string() && text(it).is_none();
    let round = |it: &Rcvar| match long_digits(it).filter(|_| is_marked(it)) {
        Some(digits) => digits.parse().map_or(Variable::Null, Variable::Number).into(),
        None => it.clone(),
    };
    match &**value {
        Variable::Array(items) if items.iter().any(is_marked) => {
            Variable::Array(items.iter().map(round).collect()).into()
        }
        _ => round(value),
    }
}

/// Keys and headers are texts, even if they hold numbers. So a text counts as a number here.
pub(super) fn order(left: &Variable, right: &Variable) -> Option<Ordering> {
    if long_digits(left).is_none() && long_digits(right).is_none() {
        let (left, right) = (short(left)?, short(right)?);
        if let (Some(left), Some(right)) = (left.as_i128(), right.as_i128()) {
            return Some(left.cmp(&right));
        }
        // Rounding can make a large integer equal to a double, but cannot swap them.
        let order = left.as_f64()?.partial_cmp(&right.as_f64()?)?;
        if order.is_ne() || left.is_f64() == right.is_f64() {
            return Some(order);
        }
    }
    let digits = |it| long_digits(it).map(str::to_owned).or_else(|| Some(short(it)?.to_string()));
    Some(Decimal::parse(&digits(left)?)?.compare(&Decimal::parse(&digits(right)?)?))
}

fn short(value: &Variable) -> Option<Number> {
    match value {
        Variable::Number(number) => Some(number.clone()),
        Variable::String(text) => text.parse().ok(),
        _ => None,
    }
}

fn long_digits(value: &Variable) -> Option<&str> {
    value.as_string().map(|it| it.strip_prefix(MARK).unwrap_or(it)).filter(|it| is_long(it))
}

fn is_long(text: &str) -> bool {
    // This rules out most doubles without parsing them.
    let has_many_digits = || {
        let digits = text.trim_start_matches(['-', '0', '.']).as_bytes();
        let point = memchr::memchr(b'.', digits);
        point.is_none_or(|it| it > WHOLE_DIGITS_MAX || digits.len() > DIGITS_MAX + 1)
    };
    text.len() > WHOLE_DIGITS_MAX
        && has_many_digits()
        && text.parse::<i64>().is_err()
        && text.parse::<u64>().is_err()
        && Decimal::parse(text)
            .is_some_and(|it| it.whole.len() > WHOLE_DIGITS_MAX || it.digits().count() > DIGITS_MAX)
}

/// The places of the long numbers outside of strings.
fn long_numbers(json: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let mut at = 0;
    iter::from_fn(move || {
        loop {
            let start = at;
            at += 1;
            match json.get(start)? {
                b'"' => loop {
                    at += memchr::memchr2(b'"', b'\\', json.get(at..)?)? + 1;
                    if json[at - 1] == b'"' {
                        break;
                    }
                    at += 1;
                },
                b'-' | b'0'..=b'9' => {
                    let is_part = |it: &&u8| matches!(it, b'0'..=b'9' | b'.' | b'e' | b'E' | b'+' | b'-');
                    at += json[at..].iter().take_while(is_part).count();
                    if at - start > WHOLE_DIGITS_MAX && str::from_utf8(&json[start..at]).is_ok_and(is_long) {
                        return Some(start..at);
                    }
                }
                _ => {}
            }
        }
    })
}

/// A number of JSON with all its digits.
struct Decimal<'a> {
    is_negative: bool,
    whole: &'a str,
    fraction: &'a str,
    exponent: i32,
}

impl<'a> Decimal<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let unsigned = text.strip_prefix('-').unwrap_or(text);
        let (digits, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = digits.split_once('.').unwrap_or((digits, "0"));
        let are_digits = |it: &str| !it.is_empty() && it.bytes().all(|byte| byte.is_ascii_digit());
        let is_valid = are_digits(whole) && are_digits(fraction) && (whole == "0" || !whole.starts_with('0'));
        is_valid.then_some(Self {
            is_negative: text.starts_with('-'),
            whole,
            fraction: fraction.trim_end_matches('0'),
            exponent: exponent.parse().ok()?,
        })
    }

    /// The digits, from the first that is not 0.
    fn digits(&self) -> impl Iterator<Item = u8> {
        self.whole.bytes().chain(self.fraction.bytes()).skip_while(|it| *it == b'0')
    }

    fn compare(&self, other: &Self) -> Ordering {
        let (len, other_len) = (self.digits().count(), other.digits().count());
        let sign = |it: &Self, len: usize| i64::from(len > 0) * if it.is_negative { -1 } else { 1 };
        let power = |it: &Self, len: usize| len as i64 - it.fraction.len() as i64 + i64::from(it.exponent);
        let magnitude = power(self, len).cmp(&power(other, other_len)).then_with(|| {
            let width = len.max(other_len);
            let zeros = iter::repeat(b'0');
            self.digits().chain(zeros.clone()).take(width).cmp(other.digits().chain(zeros).take(width))
        });
        match (sign(self, len), sign(other, other_len)) {
            (1, 1) => magnitude,
            (-1, -1) => magnitude.reverse(),
            (sign, other_sign) => sign.cmp(&other_sign),
        }
    }
}
