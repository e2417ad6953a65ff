//! The types of a parsed Avro schema.

use std::hash::{DefaultHasher, Hash, Hasher};

use super::{heap, logical::Logical};
use crate::json::node::Node;

pub(crate) struct Schema {
    pub(super) root: Type,
    pub(super) named: Vec<Named>,
}

/// A record, an enum or a fixed. Its name and its aliases are full names.
pub(super) struct Named {
    pub name: String,
    pub aliases: Vec<String>,
    pub of: Type,
}

#[derive(PartialEq)]
pub(super) enum Type {
    Null,
    Boolean,
    Int(Logical),
    Long(Logical),
    Float,
    Double,
    Bytes(Logical),
    String,
    Fixed(usize, Logical),
    Enum {
        symbols: Box<Names>,
        has_default: bool,
    },
    Array(Box<Type>),
    Map(Box<Type>),
    Union(Box<[Type]>),
    Record(Box<Names>, Box<[Field]>),
    /// An index into [`Schema::named`].
    Named(usize),
}

#[derive(PartialEq)]
pub(super) struct Field {
    pub of: Type,
    pub aliases: Vec<String>,
    /// In a stored or imported schema, it may not fit the type.
    pub default: Option<Node>,
}

/// The names of fields or symbols, with an index for searching.
#[derive(PartialEq)]
pub(super) struct Names {
    pub list: Box<[String]>,
    /// Equal for the same names in any order.
    pub set_hash: u64,
    sorted: Vec<usize>,
}

impl Schema {
    pub(super) fn resolve<'a>(&'a self, of: &'a Type) -> &'a Type {
        if let Type::Named(index) = of { &self.definition(*index).of } else { of }
    }

    /// The name of a branch in a union.
    pub(super) fn tag(&self, of: &Type) -> &str {
        if let Type::Named(index) = of { &self.definition(*index).name } else { of.kind() }
    }

    /// The type in a message, such as "null or record shop.Order".
    pub(super) fn describe(&self, of: &Type) -> String {
        match of {
            Type::Named(_) => format!("{} {}", self.resolve(of).kind(), self.tag(of)),
            Type::Union(branches) if (1..=5).contains(&branches.len()) => {
                branches.iter().map(|it| self.describe(it)).collect::<Vec<_>>().join(" or ")
            }
            Type::Union(branches) => format!("a union of {} types", branches.len()),
            _ => of.kind().into(),
        }
    }

    pub(super) fn memory(&self) -> usize {
        let named = |it: &Named| heap(it.name.as_bytes()) + strings_memory(&it.aliases) + it.of.memory();
        self.root.memory() + heap(&self.named) + self.named.iter().map(named).sum::<usize>()
    }

    /// In a schema of another registry, a name can stand for a type without a namespace.
    fn definition(&self, index: usize) -> &Named {
        &self.named[if let Type::Named(target) = self.named[index].of { target } else { index }]
    }
}

impl Type {
    pub fn logical(&self) -> Logical {
        match *self {
            Self::Int(it) | Self::Long(it) | Self::Bytes(it) | Self::Fixed(_, it) => it,
            _ => Logical::None,
        }
    }

    pub fn kind(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Int(_) => "int",
            Self::Long(_) => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::Bytes(_) => "bytes",
            Self::String => "string",
            Self::Fixed(..) => "fixed",
            Self::Enum { .. } => "enum",
            Self::Array(_) => "array",
            Self::Map(_) => "map",
            Self::Union(_) => "union",
            Self::Record(..) => "record",
            Self::Named(_) => "named type",
        }
    }

    /// The branches of a union, or else the type itself.
    pub fn branches(&self) -> &[Self] {
        if let Self::Union(branches) = self { branches } else { std::slice::from_ref(self) }
    }

    fn memory(&self) -> usize {
        let field = |it: &Field| {
            it.of.memory() + strings_memory(&it.aliases) + it.default.as_ref().map_or(0, Node::memory)
        };
        match self {
            Self::Enum { symbols, .. } => symbols.memory(),
            Self::Array(of) | Self::Map(of) => size_of::<Self>() + of.memory(),
            Self::Union(branches) => heap(branches) + branches.iter().map(Self::memory).sum::<usize>(),
            Self::Record(names, fields) => {
                names.memory() + heap(fields) + fields.iter().map(field).sum::<usize>()
            }
            _ => 0,
        }
    }
}

impl Names {
    pub fn new(list: Vec<String>) -> Self {
        let mut sorted: Vec<_> = (0..list.len()).collect();
        sorted.sort_by_key(|&it| &list[it]);
        let mut hasher = DefaultHasher::new();
        sorted.iter().for_each(|&it| list[it].hash(&mut hasher));
        Self { list: list.into(), set_hash: hasher.finish(), sorted }
    }

    pub fn position(&self, name: &str) -> Option<usize> {
        self.sorted.binary_search_by_key(&name, |&it| &self.list[it]).ok().map(|at| self.sorted[at])
    }

    pub fn duplicate(&self) -> Option<&str> {
        self.sorted.windows(2).find(|it| self.list[it[0]] == self.list[it[1]]).map(|it| &*self.list[it[0]])
    }

    fn memory(&self) -> usize {
        size_of::<Self>() + strings_memory(&self.list) + heap(&self.sorted)
    }
}

/// The namespace, which may be empty, and the short name.
pub(super) fn split_name(full: &str) -> (&str, &str) {
    full.rsplit_once('.').unwrap_or(("", full))
}

pub(super) fn strings_memory(strings: &[String]) -> usize {
    heap(strings) + strings.iter().map(|it| heap(it.as_bytes())).sum::<usize>()
}
