//! Decides whether one schema reads all data of another, by Avro's schema resolution. Logical types do not count
//! for that verdict. A second search finds their changes.
//!
//! Each pair of named types is compared once, from a queue. That gives its conditions. Failures then spread to the
//! pairs that depend on them. So recursive types need no special case, and a long chain of types needs no stack.

use std::{
    collections::{HashMap, VecDeque},
    mem,
};

use super::schema::{Schema, Type, split_name};
use crate::{Difference, Direction, Steps, TooCostly, format::DIFFERENCES_MAX, mismatch::Path};

/// The price of a stored pair or condition. It lets the steps limit the memory too.
const STORING_STEPS: u64 = 12;

/// The changes that a comparison reports.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Search {
    Incompatible(Direction),
    /// The new schema is the reader.
    LogicalTypes,
    /// Like `LogicalTypes`, but only the changes that make a reader misread a stored number, such as another scale or time unit.
    WrongValues,
}

impl Search {
    fn is_for_logical_types(self) -> bool {
        !matches!(self, Self::Incompatible(_))
    }
}

pub(super) fn differences(
    new: &Schema,
    old: &Schema,
    search: Search,
    steps: &mut Steps,
) -> Result<Vec<Difference>, TooCostly> {
    let (reader, writer) =
        if search == Search::Incompatible(Direction::Forward) { (old, new) } else { (new, old) };
    let pairs = vec![Pair::new(&reader.root, &writer.root)];
    let mut comparison =
        Comparison { reader, writer, search, steps, pairs, indexes: HashMap::new(), conditions: Vec::new() };
    let mut next = 0;
    while next < comparison.pairs.len() {
        comparison.compare_pair(next)?;
        next += 1;
    }
    comparison.spread_failures();
    Ok(comparison.report())
}

struct Comparison<'a> {
    reader: &'a Schema,
    writer: &'a Schema,
    search: Search,
    steps: &'a mut Steps,
    /// The roots come first.
    pairs: Vec<Pair<'a>>,
    /// The pair for two indexes into [`Schema::named`].
    indexes: HashMap<(usize, usize), usize>,
    /// Sorted by their pairs.
    conditions: Vec<Condition<'a>>,
}

struct Pair<'a> {
    reader: &'a Type,
    writer: &'a Type,
    /// The conditions that have this pair as a candidate.
    dependents: Vec<usize>,
}

/// A condition holds if one of its candidates is compatible. A pair is compatible if all its conditions hold.
struct Condition<'a> {
    location: Location<'a>,
    candidates_left: usize,
    cause: Cause<'a>,
}

#[derive(Clone, Copy)]
struct Location<'a> {
    pair: usize,
    field: Option<&'a str>,
    /// The number of arrays and maps between the field and the type.
    nesting: usize,
}

/// The explanation for a condition that fails.
#[derive(Clone, Copy)]
enum Cause<'a> {
    Pair(usize),
    Conflict(Conflict<'a>),
}

#[derive(Clone, Copy)]
enum Conflict<'a> {
    Type { read: &'a Type, written: &'a Type },
    Size { read: usize, written: usize },
    Symbol(&'a str),
    NoDefault,
    SeveralFields,
    Logical { read: &'a Type, written: &'a Type },
}

impl<'a> Pair<'a> {
    fn new(reader: &'a Type, writer: &'a Type) -> Self {
        Self { reader, writer, dependents: Vec::new() }
    }
}

impl<'a> Comparison<'a> {
    fn compare_pair(&mut self, pair: usize) -> Result<(), TooCostly> {
        let location = Location { pair, field: None, nesting: 0 };
        match (self.pairs[pair].reader, self.pairs[pair].writer) {
            (&Type::Fixed(read, _), &Type::Fixed(written, _)) if read != written => {
                self.conflict(location, Conflict::Size { read, written })?;
            }
            (read @ Type::Fixed(..), written) => self.compare_logical_types(location, read, written)?,
            (Type::Enum { has_default: true, .. }, _) => {}
            (Type::Enum { symbols: known, .. }, Type::Enum { symbols, .. }) => {
                self.steps.take(symbols.list.len() as u64)?;
                for symbol in symbols.list.iter().filter(|it| known.position(it).is_none()) {
                    self.conflict(location, Conflict::Symbol(symbol))?;
                }
            }
            (Type::Record(names, fields), Type::Record(written_names, written)) => {
                for (name, field) in names.list.iter().zip(fields) {
                    self.steps.take(1 + field.aliases.len() as u64)?;
                    let location = Location { field: Some(name), ..location };
                    let mut found =
                        field.aliases.iter().chain([name]).filter_map(|it| written_names.position(it));
                    match (found.next(), found.next()) {
                        (Some(at), None) => self.compare_types(location, &field.of, &written[at].of)?,
                        (Some(_), Some(_)) => self.conflict(location, Conflict::SeveralFields)?,
                        (None, _) if field.default.is_none() => {
                            self.conflict(location, Conflict::NoDefault)?
                        }
                        (None, _) => {}
                    }
                }
            }
            (read, written) => self.compare_types(location, read, written)?,
        }
        Ok(())
    }

    /// Each branch of the writer needs a branch of the reader.
    fn compare_types(
        &mut self,
        location: Location<'a>,
        read: &'a Type,
        written: &'a Type,
    ) -> Result<(), TooCostly> {
        self.steps.take((read.branches().len() + written.branches().len()) as u64)?;
        let mut by_name = HashMap::<_, Vec<_>>::new();
        let mut by_alias = HashMap::<_, Vec<_>>::new();
        for branch in read.branches() {
            let &Type::Named(index) = branch else { continue };
            let named = &self.reader.named[index];
            self.steps.take(4 * (1 + named.aliases.len() as u64))?;
            by_name.entry((named.of.kind(), split_name(&named.name).1)).or_default().push(index);
            for alias in &named.aliases {
                by_alias.entry((named.of.kind(), alias.as_str())).or_default().push(index);
            }
        }
        for written in written.branches() {
            if let &Type::Named(index) = written {
                let named = &self.writer.named[index];
                let kind = named.of.kind();
                let name = named.name.as_str();
                let found = [by_name.get(&(kind, split_name(name).1)), by_alias.get(&(kind, name))];
                let mut candidates: Vec<_> = found.into_iter().flatten().flatten().copied().collect();
                if self.search.is_for_logical_types() {
                    self.steps.take(candidates.len() as u64)?;
                    let Some(&best) = candidates.iter().min_by_key(|&&it| self.reader.named[it].name != name)
                    else {
                        continue;
                    };
                    candidates = vec![best];
                }
                self.require_one(location, &candidates, index, Conflict::Type { read, written })?;
                continue;
            }
            // A union has at most ten branches without a name, so this search is not quadratic.
            let both_ways = self.search.is_for_logical_types();
            let matching = read
                .branches()
                .iter()
                .filter(|it| accepts(it, written) || (both_ways && accepts(written, it)));
            match (matching.min_by_key(|it| it.kind() != written.kind()), written) {
                (Some(Type::Array(read) | Type::Map(read)), Type::Array(written) | Type::Map(written)) => {
                    self.compare_types(
                        Location { nesting: location.nesting + 1, ..location },
                        read,
                        written,
                    )?;
                }
                (Some(read), _) => self.compare_logical_types(location, read, written)?,
                (None, _) => self.conflict(location, Conflict::Type { read, written })?,
            }
        }
        Ok(())
    }

    fn compare_logical_types(
        &mut self,
        location: Location<'a>,
        read: &'a Type,
        written: &'a Type,
    ) -> Result<(), TooCostly> {
        let is_found = match self.search {
            Search::WrongValues => read.logical().contradicts(written.logical()),
            _ => !read.logical().keeps_values_of(written.logical()),
        };
        if is_found { self.conflict(location, Conflict::Logical { read, written }) } else { Ok(()) }
    }

    fn require_one(
        &mut self,
        location: Location<'a>,
        candidates: &[usize],
        written: usize,
        if_none: Conflict<'a>,
    ) -> Result<(), TooCostly> {
        let mut cause = Cause::Conflict(if_none);
        for &read in candidates {
            self.steps.take(STORING_STEPS)?;
            let reader = &self.reader.named[read];
            let writer = &self.writer.named[written];
            let pair = *self.indexes.entry((read, written)).or_insert_with(|| {
                self.pairs.push(Pair::new(&reader.of, &writer.of));
                self.pairs.len() - 1
            });
            self.pairs[pair].dependents.push(self.conditions.len());
            if read == candidates[0] || reader.name == writer.name {
                cause = Cause::Pair(pair);
            }
        }
        self.conditions.push(Condition { location, candidates_left: candidates.len(), cause });
        self.steps.take(STORING_STEPS)
    }

    fn conflict(&mut self, location: Location<'a>, conflict: Conflict<'a>) -> Result<(), TooCostly> {
        if matches!(conflict, Conflict::Logical { .. }) != self.search.is_for_logical_types() {
            return Ok(());
        }
        self.conditions.push(Condition { location, candidates_left: 0, cause: Cause::Conflict(conflict) });
        self.steps.take(STORING_STEPS)
    }

    fn spread_failures(&mut self) {
        let mut failed: Vec<_> =
            self.conditions.iter().filter(|it| it.candidates_left == 0).map(|it| it.location.pair).collect();
        while let Some(pair) = failed.pop() {
            for dependent in mem::take(&mut self.pairs[pair].dependents) {
                let condition = &mut self.conditions[dependent];
                condition.candidates_left -= 1;
                if condition.candidates_left == 0 {
                    failed.push(condition.location.pair);
                }
            }
        }
    }

    /// Reports each conflict once, with its shortest path.
    fn report(&self) -> Vec<Difference> {
        let mut differences = Vec::new();
        let mut queue = VecDeque::from([0]);
        let mut origins = vec![None; self.pairs.len()];
        while let Some(pair) = queue.pop_front() {
            let start = self.conditions.partition_point(|it| it.location.pair < pair);
            let conditions = self.conditions[start..].iter().take_while(|it| it.location.pair == pair);
            for &Condition { location, cause, .. } in conditions.filter(|it| it.candidates_left == 0) {
                match cause {
                    Cause::Pair(inner) if origins[inner].is_none() => {
                        origins[inner] = Some(location);
                        queue.push_back(inner);
                    }
                    Cause::Conflict(conflict) if differences.len() < DIFFERENCES_MAX => {
                        differences.push(Difference {
                            path: self.path(location, &origins),
                            reason: self.reason(conflict),
                        });
                    }
                    _ => {}
                }
            }
        }
        differences
    }

    /// A path begins with the outermost named type.
    fn path(&self, location: Location<'_>, origins: &[Option<Location<'_>>]) -> String {
        let mut path = Path::default();
        let mut outermost = 0;
        for location in std::iter::successors(Some(location), |it| origins[it.pair]).filter(|it| it.pair != 0)
        {
            (0..location.nesting).for_each(|_| path.prepend("[]"));
            location.field.into_iter().for_each(|it| path.prepend(it));
            outermost = location.pair;
        }
        let named = self.reader.named.iter().find(|it| std::ptr::eq(&it.of, self.pairs[outermost].reader));
        path.prepend(named.map_or("schema", |it| split_name(&it.name).1));
        path.to_string()
    }

    fn reason(&self, conflict: Conflict<'_>) -> String {
        let either = |backward, forward| {
            if self.search == Search::Incompatible(Direction::Forward) { forward } else { backward }
        };
        let reader = either("new", "old");
        let writer = either("old", "new");
        match conflict {
            Conflict::Type { read, written } => {
                let has_its_kind = |it| self.reader.resolve(it).kind() == self.writer.resolve(written).kind();
                let remedy = if read.branches().iter().any(has_its_kind) {
                    either("keep the type, or add its full name to the aliases of its successor", "keep the old types and their names")
                } else {
                    either("keep the old type, alone or in a union", "keep the old type, and add a field for the new one")
                };
                let read = self.reader.describe(read);
                let written = self.writer.describe(written);
                format!("the {reader} schema expects {read}, but the {writer} schema can write {written}; {remedy}")
            }
            Conflict::Size { read, written } => {
                format!("the {reader} schema expects {read} bytes, but the {writer} schema writes {written}; keep the size")
            }
            Conflict::Symbol(symbol) => format!(
                "the {reader} schema lacks the symbol {symbol}; {}",
                either("keep the symbol, or give the enum a default", "first register a version whose enum has a default")
            ),
            Conflict::NoDefault => either(
                "the new schema adds this field without a default; give it a default, or an alias if it was renamed",
                "the new schema removes this field, which has no default in the old schema; keep it, or first register a version with a default",
            )
            .into(),
            Conflict::Logical { read, written } => format!(
                "the logical type changes from {} to {}, and Avro converts no values, so readers can get wrong ones; keep the type, and add a field for the new one",
                written.logical().name(),
                read.logical().name()
            ),
            Conflict::SeveralFields => format!(
                "its name and aliases in the {reader} schema match the fields of the {writer} schema more than once; {}",
                either("remove an alias", "first register a version without the alias")
            ),
        }
    }
}

/// Whether the kinds are equal, or Avro promotes the written one.
fn accepts(read: &Type, written: &Type) -> bool {
    mem::discriminant(read) == mem::discriminant(written)
        || matches!(
            (written, read),
            (Type::Int(_), Type::Long(_))
                | (Type::Int(_) | Type::Long(_) | Type::Float, Type::Float | Type::Double)
                | (Type::String, Type::Bytes(_))
                | (Type::Bytes(_), Type::String)
        )
}
