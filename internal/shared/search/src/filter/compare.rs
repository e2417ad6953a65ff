//! The comparisons of a filter. The library's own round large integers, and do not order texts, such as dates.

use std::cmp::Ordering;

use jmespath::{Variable, ast::Comparator};
use serde_json::Number;

/// `None` if the values have no order.
pub(super) fn compare(left: &Variable, comparator: &Comparator, right: &Variable) -> Option<bool> {
    match comparator {
        Comparator::Equal => Some(is_equal(left, right)),
        Comparator::NotEqual => Some(!is_equal(left, right)),
        Comparator::LessThan => order(left, right).map(Ordering::is_lt),
        Comparator::LessThanEqual => order(left, right).map(Ordering::is_le),
        Comparator::GreaterThan => order(left, right).map(Ordering::is_gt),
        Comparator::GreaterThanEqual => order(left, right).map(Ordering::is_ge),
    }
}

pub(super) fn is_equal(left: &Variable, right: &Variable) -> bool {
    match (left, right) {
        (Variable::Bool(truth), Variable::String(text)) | (Variable::String(text), Variable::Bool(truth)) => {
            text.parse() == Ok(*truth)
        }
        _ => order(left, right).map_or_else(|| left == right, Ordering::is_eq),
    }
}

/// Keys and headers are texts, even if they hold numbers. So a text that is compared with a number counts as one.
fn order(left: &Variable, right: &Variable) -> Option<Ordering> {
    if let (Variable::String(left), Variable::String(right)) = (left, right) {
        return Some(left.cmp(right));
    }
    let (left, right) = (number(left)?, number(right)?);
    match (left.as_i128(), right.as_i128()) {
        (Some(left), Some(right)) => Some(left.cmp(&right)),
        _ => left.as_f64()?.partial_cmp(&right.as_f64()?),
    }
}

fn number(value: &Variable) -> Option<Number> {
    match value {
        Variable::Number(number) => Some(number.clone()),
        Variable::String(text) => text.parse().ok(),
        _ => None,
    }
}
