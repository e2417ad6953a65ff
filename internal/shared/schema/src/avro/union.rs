//! The order in which JSON tries the branches of a union. A value is plain, or has a tag: `{"TYPE": value}`.
//!
//! The decoder adds a tag only if the encoder would not choose the same branch for the plain value.

use super::{
    logical::Logical,
    schema::{Schema, Type, split_name},
};
use crate::json::node::Node;

/// In a larger union, [`may_need_tag`] assumes that a similar branch exists. So it takes constant time.
const SEARCHED_BRANCHES_MAX: usize = 16;

/// A branch, and the value that it would get.
pub(super) struct Attempt<'a> {
    pub rank: Rank,
    pub index: usize,
    pub value: &'a Node,
}

/// A branch that keeps the value as it is comes before one that converts it.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Rank {
    /// A tag that the decoder may write. A map must not take it for a key.
    NeededTag,
    Exact,
    General,
    Converted,
    Tag,
    ShortTag,
}

impl Attempt<'_> {
    pub fn has_tag(&self) -> bool {
        matches!(self.rank, Rank::NeededTag | Rank::Tag | Rank::ShortTag)
    }

    /// Whether a choice between the two would be a guess, if both fit.
    pub fn ties_with(&self, other: &Self, schema: &Schema, branches: &[Type]) -> bool {
        let [own, rival] = [self, other].map(|it| schema.resolve(&branches[it.index]));
        self.rank == other.rank
            && match (own, rival) {
                (Type::Record(..), Type::Record(names, _)) => {
                    // A few keys rule out most records, and this check does not count against the work limit.
                    other.value.members().iter().rev().take(4).all(|it| names.position(&it.0).is_some())
                }
                _ => own.kind() == rival.kind(),
            }
    }
}

/// The attempts for a value of a record, best first. Only the branches with these indexes count.
pub(super) fn attempts<'a>(
    schema: &Schema,
    branches: &[Type],
    indexes: impl Iterator<Item = usize> + Clone,
    value: &'a Node,
) -> Vec<Attempt<'a>> {
    let mut attempts = plain_attempts(schema, branches, indexes.clone(), value);
    if let [(key, value)] = value.members() {
        let tags = indexes.map(|index| (index, schema.tag(&branches[index])));
        if let Some((index, _)) = tags.clone().find(|it| it.1 == key) {
            let rank =
                if may_need_tag(schema, branches, &branches[index]) { Rank::NeededTag } else { Rank::Tag };
            attempts.push(Attempt { rank, index, value });
        } else {
            let short = tags.filter(|it| split_name(it.1).1 == key);
            attempts.extend(short.map(|(index, _)| Attempt { rank: Rank::ShortTag, index, value }));
        }
    }
    attempts.sort_by_key(|it| (it.rank, it.index));
    attempts
}

/// The attempts without tags, in the order of the schema.
pub(super) fn plain_attempts<'a>(
    schema: &Schema,
    branches: &[Type],
    indexes: impl Iterator<Item = usize>,
    value: &'a Node,
) -> Vec<Attempt<'a>> {
    let attempt =
        |index: usize| Some(Attempt { rank: rank(schema.resolve(&branches[index]), value)?, index, value });
    indexes.filter_map(attempt).collect()
}

/// False if no other branch can take a plain value away from `branch`, which is an item of `branches`.
pub(super) fn may_need_tag(schema: &Schema, branches: &[Type], branch: &Type) -> bool {
    let is_distinct = |of: &Type| matches!(of, Type::Null | Type::Boolean | Type::Array(_) | Type::Union(_));
    let own = schema.resolve(branch);
    let competes = |other: &Type| match (own, schema.resolve(other)) {
        (Type::String, other) => matches!(other, Type::Enum { .. }) || other.logical() != Logical::None,
        (_, Type::Record(..) | Type::Map(_)) => matches!(own, Type::Record(..) | Type::Map(_)),
        // An object can look like a scalar with its tag.
        (Type::Record(..) | Type::Map(_), _) => may_need_tag(schema, branches, other),
        (_, other) => !is_distinct(other),
    };
    !is_distinct(own)
        && (branches.len() > SEARCHED_BRANCHES_MAX
            || branches.iter().any(|it| !std::ptr::eq(it, branch) && competes(it)))
}

fn rank(branch: &Type, value: &Node) -> Option<Rank> {
    Some(match (branch, value) {
        (Type::Null, Node::Null) => Rank::Exact,
        (Type::Null | Type::Union(_), _) | (_, Node::Null) => return None,
        (Type::Record(_, fields), _) if fields.len() != value.members().len() => Rank::Converted,
        (Type::String | Type::Map(_), _) | (Type::Double, Node::Number(_)) => Rank::General,
        (Type::Float | Type::Double | Type::Bytes(_) | Type::Fixed(..), _) => Rank::Converted,
        (Type::Int(logical) | Type::Long(logical), Node::Number(_)) if *logical != Logical::None => {
            Rank::General
        }
        _ => Rank::Exact,
    })
}
