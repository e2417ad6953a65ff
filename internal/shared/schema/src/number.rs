//! Reads numbers as spreadsheets and programming languages write them, such as `3.0`, `1E+03`, `+5`, `.5` and `inf`.
//!
//! The text is a JSON number, or the content of a string. Commas are refused, because `1,500` has two meanings.

use std::str::FromStr;

/// The exact value. `None` if it has a fraction, or if the type cannot hold it.
pub(crate) fn integer<T: TryFrom<i128>>(text: &str) -> Option<T> {
    let text = text.trim_ascii();
    text.parse().ok().or_else(|| whole_decimal(text))?.try_into().ok()
}

/// The nearest `f32` or `f64`. `None` if the number is too large: only a word such as `Infinity` means infinity.
pub(crate) fn float<T: FromStr + Into<f64> + Copy>(text: &str) -> Option<T> {
    let is_word = || !text.bytes().any(|it| it.is_ascii_digit());
    text.trim_ascii().parse().ok().filter(|&it: &T| it.into().is_finite() || is_word())
}

/// Uses no float, which would round.
fn whole_decimal(text: &str) -> Option<i128> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = [whole, fraction].concat();
    let exponent = exponent.parse::<i32>().ok()?;
    if digits.is_empty() || !digits.bytes().all(|it| it.is_ascii_digit()) {
        return None;
    }
    let significant = digits.trim_end_matches('0');
    if significant.is_empty() {
        return Some(0);
    }
    let zeros = u32::try_from(i64::from(exponent) + whole.len() as i64 - significant.len() as i64).ok()?;
    let value = significant.parse::<i128>().ok()?.checked_mul(10i128.checked_pow(zeros)?)?;
    Some(if text.starts_with('-') { -value } else { value })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_integer_is_exact_in_any_notation() {
        for text in ["1500", "1500.0", "1500.", "1.5E+03", "+1500", " 01500 ", "150000e-2", ".015e5"] {
            assert_eq!(integer(text), Some(1500), "{text}");
        }
        assert_eq!(integer("-0.0"), Some(0u8));
        assert_eq!(integer("9007199254740993.0"), Some(9_007_199_254_740_993i64));
        assert_eq!(integer("-9.223372036854775808e18"), Some(i64::MIN));
        for text in ["", ".", "e3", "1e", "--1", "1,500", "0x10", "NaN"] {
            assert_eq!(integer::<i64>(text), None, "{text}");
        }
        for text in ["1.5", "1.00000000000000000001", "1e-400", "1e19", "1e2000000000"] {
            assert_eq!(integer::<i64>(text), None, "{text}");
        }
    }

    #[test]
    fn a_float_does_not_overflow() {
        assert_eq!(float(" +.5 "), Some(0.5));
        assert_eq!(float("-Inf"), Some(f64::NEG_INFINITY));
        assert_eq!(float("3.4028235E38"), Some(f32::MAX));
        assert!(float::<f32>("nan").unwrap().is_nan());
        assert_eq!((float::<f32>("1e39"), float::<f64>("1e999"), float::<f64>("1,5")), (None, None, None));
    }
}
