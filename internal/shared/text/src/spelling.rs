//! Finds the name that a misspelled one probably stands for.

use strsim::osa_distance;

/// Longer names get no suggestion. Comparing two names takes quadratic time, and a client's name can be as long as a request.
const NAME_BYTES_MAX: usize = 255;

/// The nearest of Ottla's own names, such as those of settings. At most a third of the letters may be wrong.
pub fn nearest<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let name = name.trim();
    nearest_within(name, known, (name.len() / 3).max(1))
}

/// The nearest name with at most `edits_max` letters that are wrong, missing, added or swapped with a neighbour.
/// Case does not matter.
pub fn nearest_within<T: AsRef<str>>(
    name: &str,
    known: impl IntoIterator<Item = T>,
    edits_max: usize,
) -> Option<T> {
    if name.len() > NAME_BYTES_MAX {
        return None;
    }
    let lower = name.to_lowercase();
    let (edits, nearest) = known
        .into_iter()
        .filter(|it| it.as_ref().len().abs_diff(name.len()) <= edits_max)
        .map(|it| (osa_distance(&lower, &it.as_ref().to_lowercase()), it))
        .min_by_key(|(edits, _)| *edits)?;
    (edits <= edits_max).then_some(nearest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_name_counts_if_it_is_near_enough() {
        assert_eq!(nearest(" Memroy ", ["data", "memory"]), Some("memory"));
        assert_eq!(nearest_within("ordes", ["nodes", "Orders"], 2), Some("Orders"));
        assert_eq!(nearest_within("odrer", ["orders"], 1), None);
        let long = "x".repeat(10_000);
        assert_eq!(nearest(&long, [long.as_str()]), None);
    }
}
