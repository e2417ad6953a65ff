//! Decides which cases stay when a list is full. Small cases must not push a large one out, and old cases must not keep a new one out.

use std::cmp::Reverse;

/// The facts that make a case important.
#[derive(Clone, Copy, Debug)]
pub struct Weight {
    /// Its [size](crate::CaseSize).
    pub size: u64,
    /// When it began, in any unit.
    pub began: i64,
}

/// The indices of the cases, with the most important first. The largest and the newest take turns, so a list of any length has both.
pub fn by_importance(cases: &[Weight]) -> Vec<usize> {
    let mut largest = Vec::from_iter(0..cases.len());
    let mut newest = largest.clone();
    largest.sort_by_key(|at| (Reverse(cases[*at].size), cases[*at].began));
    newest.sort_by_key(|at| Reverse((cases[*at].began, cases[*at].size)));
    let mut is_taken = vec![false; cases.len()];
    let turns = largest.into_iter().zip(newest).flat_map(<[usize; 2]>::from);
    turns.filter(|at| !std::mem::replace(&mut is_taken[*at], true)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_and_the_newest_take_turns() {
        let cases =
            [(1, 0), (3000, 1), (1, 2), (50, 3), (1, 4), (2, 4)].map(|(size, began)| Weight { size, began });
        assert_eq!(by_importance(&cases), [1, 5, 3, 4, 0, 2]);
    }
}
