//! The comparisons of a filter. The library's own round large integers, and do not order texts, such as dates.

use std::cmp::Ordering;

use jiff::fmt::temporal::Pieces;
use jmespath::{Rcvar, Variable, ast::Comparator};

use super::number;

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
        (Variable::Array(left), Variable::Array(right)) => {
            left.len() == right.len() && left.iter().zip(right).all(|(left, right)| is_equal(left, right))
        }
        (Variable::Object(left), Variable::Object(right)) => {
            left.len() == right.len()
                && left.iter().zip(right).all(|(left, right)| left.0 == right.0 && is_equal(left.1, right.1))
        }
        _ => order(left, right).map_or_else(|| left == right, Ordering::is_eq),
    }
}

/// The item of a list that is in this order to all others. `None` if the items have no order.
pub(super) fn extreme(list: &Variable, wanted: Ordering) -> Option<Rcvar> {
    let items = list.as_array()?;
    let found = items
        .iter()
        .try_fold(items.first()?, |best, item| Some(if order(item, best)? == wanted { item } else { best }));
    found.cloned()
}

fn order(left: &Variable, right: &Variable) -> Option<Ordering> {
    match (number::text(left), number::text(right)) {
        (Some(left), Some(right)) => Some(order_of_times(left, right).unwrap_or_else(|| left.cmp(right))),
        _ => number::order(left, right),
    }
}

/// `None` unless both texts are dates in ISO 8601. If one has no offset from UTC, the clock times count as they are written.
fn order_of_times(left: &str, right: &str) -> Option<Ordering> {
    let starts_like_date = |text: &str| matches!(text.as_bytes(), [_, _, _, _, b'-', _, _, b'-', _, _, ..]);
    if !starts_like_date(left) || !starts_like_date(right) {
        return None;
    }
    let read = |text: &str| {
        let pieces = Pieces::parse(text).ok()?;
        Some((pieces.date().to_datetime(pieces.time().unwrap_or_default()), pieces.to_numeric_offset()))
    };
    Some(match (read(left)?, read(right)?) {
        ((left, Some(left_offset)), (right, Some(right_offset))) => {
            left.duration_since(right).cmp(&left_offset.duration_since(right_offset))
        }
        ((left, _), (right, _)) => left.cmp(&right),
    })
}
