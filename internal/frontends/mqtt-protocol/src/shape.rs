//! The positions of the wildcards in a filter.

use crate::names::LEVELS_MAX;

const _: () = assert!(LEVELS_MAX <= u128::BITS as usize);

/// A filter without the text of its levels. Of all filters with one shape, at most one matches a name.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct Shape {
    /// The number of levels, without a final `#`.
    levels: u8,
    has_hash: bool,
    /// One bit for each level that is `+`, the first level in the lowest bit.
    pluses: u128,
}

impl Shape {
    /// The shape of a valid filter.
    pub fn of(filter: &str) -> Self {
        filter.split('/').fold(Self::default(), Self::and)
    }

    /// The shape with one more level.
    pub fn and(self, level: &str) -> Self {
        match level {
            "#" => Self { has_hash: true, ..self },
            "+" => Self { levels: self.levels + 1, pluses: self.pluses | 1 << self.levels, ..self },
            _ => Self { levels: self.levels + 1, ..self },
        }
    }

    /// Whether a filter of this shape can match a name with this many levels.
    pub fn fits(self, levels: usize) -> bool {
        levels == self.levels.into() || (self.has_hash && levels > self.levels.into())
    }

    /// The levels of the filter of this shape that matches a name. The name must [fit](Self::fits).
    pub fn levels_for(self, name: &str) -> impl Iterator<Item = &str> {
        let level = move |(at, text)| if self.pluses >> at & 1 == 1 { "+" } else { text };
        (0..self.levels).zip(name.split('/')).map(level).chain(self.has_hash.then_some("#"))
    }

    /// The text of that filter.
    pub fn filter_for(self, name: &str) -> String {
        Vec::from_iter(self.levels_for(name)).join("/")
    }
}
