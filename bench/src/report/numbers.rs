//! Medians, and the format of numbers.

/// The median of a figure over the passes, and its extremes.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Spread {
    /// The median.
    pub median: f64,
    /// The lowest value.
    pub min: f64,
    /// The highest value.
    pub max: f64,
    /// The number of values.
    pub count: usize,
}

impl Spread {
    /// `None` if no value is finite.
    pub fn of(values: impl IntoIterator<Item = f64>) -> Option<Spread> {
        let mut values: Vec<f64> = values.into_iter().filter(|value| value.is_finite()).collect();
        values.sort_by(f64::total_cmp);
        let &min = values.first()?;
        let &max = values.last()?;
        let count = values.len();
        Some(Spread { median: f64::midpoint(values[(count - 1) / 2], values[count / 2]), min, max, count })
    }

    /// The median with its unit, and the extremes if there are several values.
    pub fn text(&self, unit: &str) -> String {
        let median = with_unit(self.median, unit);
        if self.count == 1 {
            median
        } else {
            format!("{median} ({}–{})", digits(self.min), digits(self.max))
        }
    }
}

/// A number as in [`digits`], and its unit if it has one.
pub fn with_unit(value: f64, unit: &str) -> String {
    format!("{} {unit}", digits(value)).trim_end().to_owned()
}

/// Formats a number with three significant digits. Larger numbers are rounded to integers, with separators.
pub fn digits(value: f64) -> String {
    let magnitude = value.abs();
    if magnitude >= 100.0 {
        let plain = format!("{magnitude:.0}");
        let mut text = String::new();
        for (index, digit) in plain.chars().enumerate() {
            if index > 0 && (plain.len() - index) % 3 == 0 {
                text.push(',');
            }
            text.push(digit);
        }
        return if value < 0.0 { format!("-{text}") } else { text };
    }
    let decimals = if magnitude >= 10.0 {
        1
    } else if magnitude >= 1.0 {
        2
    } else {
        3
    };
    format!("{value:.decimals$}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_medians_with_their_extremes() {
        let text = |values: &[f64]| Spread::of(values.iter().copied()).map(|spread| spread.text("ms"));
        assert_eq!(text(&[3000.0, 1.0, 20.0]).unwrap(), "20.0 ms (1.00–3,000)");
        assert_eq!(text(&[4.0, f64::NAN, 1.0]).unwrap(), "2.50 ms (1.00–4.00)");
        assert_eq!(text(&[0.5]).unwrap(), "0.500 ms");
        assert_eq!(text(&[f64::INFINITY]), None);
    }
}
