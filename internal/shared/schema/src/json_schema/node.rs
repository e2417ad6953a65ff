//! The compiled form of a schema. It is the same for all drafts.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet, HashMap},
};

use serde_json::{Number, Value};

use super::{formats::StringFormat, instance::Instance, pattern::Pattern};

/// An index into [`Graph::nodes`].
pub(super) type Id = usize;
/// The schemas `true` and `false`.
pub(super) const ANYTHING: Id = 0;
pub(super) const NOTHING: Id = 1;

/// A set of JSON types.
pub(super) type Types = u8;
const NULL: Types = 1;
const BOOLEAN: Types = 2;
pub(super) const INTEGER: Types = 4;
const FRACTION: Types = 8;
pub(super) const NUMBER: Types = INTEGER | FRACTION;
pub(super) const STRING: Types = 16;
pub(super) const ARRAY: Types = 32;
pub(super) const OBJECT: Types = 64;
pub(super) const ALL: Types = 127;
pub(super) const TYPE_NAMES: [(&str, Types); 7] = [
    ("boolean", BOOLEAN),
    ("integer", INTEGER),
    ("number", NUMBER),
    ("string", STRING),
    ("array", ARRAY),
    ("object", OBJECT),
    ("null", NULL),
];

#[derive(Default)]
pub(super) struct Graph {
    pub root: Id,
    pub nodes: Vec<Node>,
    pub patterns: Vec<Pattern>,
    /// The nodes with a `format` that we can check.
    pub formats: HashMap<Id, &'static StringFormat>,
    /// By name, then by resource. `$recursiveAnchor` has the empty name.
    pub dynamic_anchors: HashMap<String, BTreeMap<usize, Id>>,
    /// Whether validation must track which properties and items it has evaluated.
    pub has_unevaluated: bool,
    pub warnings: Vec<String>,
}

#[derive(Default)]
pub(super) struct Node {
    pub resource: usize,
    pub types: Types,
    /// `enum` and `const`, as [`identity`] spells them.
    pub values: Option<BTreeSet<String>>,
    pub has_default: bool,

    pub bounds: Vec<Bound>,
    pub multiple_of: Option<Number>,
    pub length: Count,
    /// An index into [`Graph::patterns`].
    pub pattern: Option<usize>,

    pub item_count: Count,
    pub prefix_items: Vec<Id>,
    pub other_items: Option<Id>,
    pub unevaluated_items: Option<Id>,
    pub has_unique_items: bool,
    pub contains: Option<(Id, Count)>,
    /// Since 2020-12, the items that `contains` matches count as evaluated.
    pub contains_evaluates: bool,

    pub property_count: Count,
    pub properties: BTreeMap<String, Id>,
    pub pattern_properties: Vec<(usize, Id)>,
    pub other_properties: Option<Id>,
    pub unevaluated_properties: Option<Id>,
    pub property_names: Id,
    pub required: BTreeSet<String>,
    /// The schema that an object must also match if it has the property.
    pub dependencies: Vec<(String, Id)>,

    /// `allOf` and `$ref`.
    pub all: Vec<Id>,
    /// The name of a dynamic anchor, and the target if no outer resource has that anchor.
    pub dynamic: Option<(String, Id)>,
    pub choices: Vec<Choice>,
    pub not: Option<Id>,
    /// `if`, `then` and `else`.
    pub condition: Option<[Id; 3]>,
}

/// `anyOf`, or `oneOf` if it is exclusive.
pub(super) struct Choice {
    pub branches: Vec<Id>,
    pub is_exclusive: bool,
}

pub(super) struct Bound {
    pub limit: Number,
    /// How a valid number compares with the limit.
    pub side: Ordering,
    pub is_exclusive: bool,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Count {
    pub min: u64,
    pub max: Option<u64>,
}

impl Graph {
    /// Whether a cautious comparison can find more than a strict one, with this schema as the reader.
    pub fn has_hazards(&self) -> bool {
        self.has_unevaluated
            || self.nodes.iter().any(|it| it.has_default || it.choices.iter().any(|it| it.is_exclusive))
    }

    pub fn memory(&self) -> usize {
        let anchors = self.dynamic_anchors.iter().map(|(name, it)| 256 + name.len() + 32 * it.len());
        self.nodes
            .iter()
            .map(Node::memory)
            .chain(self.patterns.iter().map(Pattern::memory))
            .chain(anchors)
            .chain(self.warnings.iter().map(String::len))
            .chain([32 * self.formats.len()])
            .sum()
    }
}

impl Node {
    pub fn memory(&self) -> usize {
        let texts = self
            .values
            .iter()
            .flatten()
            .chain(self.properties.keys())
            .chain(&self.required)
            .chain(self.dependencies.iter().chain(&self.dynamic).map(|it| &it.0));
        let branches: usize = self.choices.iter().map(|it| it.branches.len()).sum();
        let links = branches + self.all.len() + self.prefix_items.len() + self.pattern_properties.len();
        size_of::<Self>() + 32 * (links + self.bounds.len()) + texts.map(|it| it.len() + 96).sum::<usize>()
    }
}

impl Choice {
    pub fn keyword(&self) -> &'static str {
        if self.is_exclusive { "oneOf" } else { "anyOf" }
    }
}

impl Bound {
    pub fn allows(&self, number: &Number) -> bool {
        match order(number, &self.limit) {
            Ordering::Equal => !self.is_exclusive,
            side => side == self.side,
        }
    }

    pub fn follows_from(&self, other: &Self) -> bool {
        self.side == other.side
            && (self.allows(&other.limit) || (other.is_exclusive && order(&self.limit, &other.limit).is_eq()))
    }

    pub fn demand(&self) -> String {
        let relation = match (self.side.is_gt(), self.is_exclusive) {
            (true, true) => "more than",
            (true, false) => "at least",
            (false, true) => "less than",
            (false, false) => "at most",
        };
        format!("{relation} {}", self.limit)
    }
}

impl Count {
    pub fn exactly(count: usize) -> Self {
        Self { min: count as u64, max: Some(count as u64) }
    }

    /// The limit that a count in the other range can break.
    pub fn unmet_demand(self, other: Self, noun: &str) -> Option<String> {
        if other.min < self.min {
            return Some(format!("at least {} {noun}", self.min));
        }
        self.max.filter(|&max| other.max.is_none_or(|it| it > max)).map(|max| format!("at most {max} {noun}"))
    }
}

pub(super) fn type_of(value: &Instance<'_>) -> Types {
    match value {
        Instance::Null => NULL,
        Instance::Bool(_) => BOOLEAN,
        Instance::Number(it) if float(it).fract() == 0.0 => INTEGER,
        Instance::Number(_) => FRACTION,
        Instance::String(_) => STRING,
        Instance::Array(_) => ARRAY,
        Instance::Object(_) => OBJECT,
    }
}

pub(super) fn type_names(types: Types) -> String {
    let has = |set| match set {
        INTEGER => types & NUMBER == INTEGER,
        NUMBER => types & FRACTION != 0,
        _ => types & set != 0,
    };
    TYPE_NAMES.iter().filter(|it| has(it.1)).map(|it| it.0).collect::<Vec<_>>().join(" or ")
}

/// JSON that is the same for equal values, such as `1` and `1.0`.
pub(super) fn identity(value: &Instance<'_>) -> String {
    match value {
        Instance::Number(it) => integer(it).map_or_else(|| it.to_string(), |it| it.to_string()),
        Instance::Array(items) => format!("[{}]", items.iter().map(identity).collect::<Vec<_>>().join(",")),
        Instance::Object(pairs) => format!(
            "{{{}}}",
            pairs.iter().map(|(key, it)| format!("{key:?}:{}", identity(it))).collect::<Vec<_>>().join(",")
        ),
        Instance::String(text) => Value::from(&**text).to_string(),
        Instance::Bool(flag) => flag.to_string(),
        Instance::Null => "null".into(),
    }
}

/// Tolerates the rounding of binary floats, so that 19.99 is a multiple of 0.01. The divisor is positive.
pub(super) fn is_multiple(number: &Number, divisor: &Number) -> bool {
    if let (Some(number), Some(divisor)) = (integer(number), integer(divisor)) {
        return number % divisor == 0;
    }
    let quotient = float(number) / float(divisor);
    (quotient - quotient.round()).abs() <= quotient.abs() * 2.0 * f64::EPSILON
}

fn order(a: &Number, b: &Number) -> Ordering {
    integer(a).zip(integer(b)).map_or_else(|| float(a).total_cmp(&float(b)), |(a, b)| a.cmp(&b))
}

fn integer(number: &Number) -> Option<i128> {
    number
        .as_i128()
        .or_else(|| number.as_f64().filter(|it| it.fract() == 0.0 && it.abs() < 1e38).map(|it| it as i128))
}

fn float(number: &Number) -> f64 {
    number.as_f64().unwrap_or_default()
}
