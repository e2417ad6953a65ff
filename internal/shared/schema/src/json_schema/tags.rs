//! Tables that select the branches of a long `anyOf`, `oneOf` or `allOf` by a tag: a property with `const` or a short `enum`.
//!
//! A table leaves a branch out only if the object's tag decides the branch. An alternative would fail. A member of `allOf`
//! would pass, because it has nothing but an `if` that fails, and a `then`.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
};

use super::{
    instance::Instance,
    node::{ANYTHING, Choice, Graph, Id, Node, OBJECT, identity},
};

/// A list with fewer tagged branches gets no table. The error of a choice relies on at least two.
const TAGGED_MIN: usize = 4;
const VALUES_MAX: usize = 16;
/// The longest name or value of a tag.
const TEXT_BYTES_MAX: usize = 128;
/// How many subschemas and values the search for tags reads in one branch, and in one schema.
const BRANCH_VISITS_MAX: usize = 1024;
const VISITS_MAX: usize = 1 << 19;

/// A list of branches in a node.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum List {
    All,
    Any,
    One,
}

/// The tables of all lists that have a tag.
#[derive(Default)]
pub(super) struct Tables(BTreeMap<(Id, List), Table>);

struct Table {
    /// The name of the tag, after that of its parent if it is nested.
    path: Vec<String>,
    /// The hash of each value that a branch allows, and the position of that branch. Sorted.
    tagged: Vec<(u64, usize)>,
    untagged: Vec<usize>,
}

/// The names that lead from an object to a property, or to a property of a property.
type Path<'a> = [Option<&'a str>; 2];

impl List {
    pub fn of(choice: &Choice) -> Self {
        if choice.is_exclusive { Self::One } else { Self::Any }
    }
}

impl Tables {
    pub fn of(graph: &Graph) -> Self {
        let mut tables = BTreeMap::new();
        // An unchecked pattern makes the enclosing match uncertain, even from a branch that fails.
        if graph.patterns.iter().any(|it| it.why_unchecked().is_some()) {
            return Self::default();
        }
        let mut search = Search { graph, visits_left: VISITS_MAX };
        for (id, node) in graph.nodes.iter().enumerate() {
            let choices = node.choices.iter().map(|it| (List::of(it), &it.branches));
            for (list, branches) in choices.chain([(List::All, &node.all)]) {
                tables.extend(search.table(list, branches).map(|table| ((id, list), table)));
            }
        }
        Self(tables)
    }

    /// The branches of a node's list that the value's tag leaves open, in their order. `None` stands for all.
    pub fn select(&self, id: Id, list: List, branches: &[Id], value: &Instance<'_>) -> Option<Vec<Id>> {
        if branches.len() < TAGGED_MIN {
            return None;
        }
        self.0.get(&(id, list))?.select(branches, value)
    }

    pub fn memory(&self) -> usize {
        self.0.values().map(Table::memory).sum()
    }
}

impl Table {
    fn select(&self, branches: &[Id], value: &Instance<'_>) -> Option<Vec<Id>> {
        let tag = self.path.iter().try_fold(value, |value, name| value.property(name))?;
        if tag.is_container() || matches!(tag, Instance::String(text) if text.len() > TEXT_BYTES_MAX) {
            return None;
        }
        let hash = hash(&identity(tag));
        let tagged = &self.tagged[self.tagged.partition_point(|it| it.0 < hash)..];
        let mut positions = self.untagged.clone();
        positions.extend(tagged.iter().take_while(|it| it.0 == hash).map(|it| it.1));
        positions.sort();
        Some(positions.into_iter().map(|at| branches[at]).collect())
    }

    fn memory(&self) -> usize {
        let path: usize = self.path.iter().map(|it| 48 + it.len()).sum();
        256 + path + size_of_val(&*self.tagged) + size_of_val(&*self.untagged)
    }
}

struct Search<'a> {
    graph: &'a Graph,
    visits_left: usize,
}

impl<'a> Search<'a> {
    fn table(&mut self, list: List, branches: &[Id]) -> Option<Table> {
        if branches.len() < TAGGED_MIN {
            return None;
        }
        let visits = (self.visits_left / branches.len()).min(BRANCH_VISITS_MAX);
        let mut by_path = BTreeMap::<Path<'a>, Vec<(usize, &BTreeSet<String>)>>::new();
        for (position, &branch) in branches.iter().enumerate() {
            let schema = match list {
                List::All => self.sole_test(branch),
                List::Any | List::One => (self.graph.nodes[branch].types & OBJECT != 0).then_some(branch),
            };
            for (path, values) in schema.map(|id| self.tags(id, visits)).unwrap_or_default() {
                by_path.entry(path).or_default().push((position, values));
            }
        }
        let usable = by_path.iter().filter(|(_, tags)| tags.len() >= TAGGED_MIN);
        let (path, tags, mut tagged) = usable
            .map(|(path, tags)| (path, tags, hashed(tags)))
            .min_by_key(|(_, tags, tagged)| branches.len() - tags.len() + longest_run(tagged))?;
        tagged.shrink_to_fit();
        let is_untagged = |position: &usize| tags.binary_search_by_key(position, |it| it.0).is_err();
        Some(Table {
            path: path.iter().flatten().map(|it| String::from(*it)).collect(),
            tagged,
            untagged: (0..branches.len()).filter(is_untagged).collect(),
        })
    }

    /// The `if` of a schema that demands nothing of an object for which this `if` fails. It may be behind one `$ref`.
    fn sole_test(&self, id: Id) -> Option<Id> {
        let node = |id: Id| Some(&self.graph.nodes[id]).filter(|it| demands_only_all_and_condition(it));
        let outer = node(id)?;
        let inner = match (&*outer.all, outer.condition) {
            (&[target], None) => node(target)?,
            _ => outer,
        };
        let [test, _, otherwise] = inner.condition?;
        (inner.all.is_empty() && otherwise == ANYTHING).then_some(test)
    }

    /// The properties that the schema limits to a few values. The nearest subschemas are read first.
    fn tags(&mut self, id: Id, visits: usize) -> BTreeMap<Path<'a>, &'a BTreeSet<String>> {
        let graph = self.graph;
        let mut tags = BTreeMap::<Path<'a>, &'a BTreeSet<String>>::new();
        let mut pending = VecDeque::from([([None, None], id)]);
        let mut left = visits;
        while let Some((path, id)) = pending.pop_front() {
            let node = &graph.nodes[id];
            if let ([Some(_), _], Some(values)) = (path, &node.values)
                && values.len() <= VALUES_MAX.min(left)
            {
                left -= values.len();
                if values.iter().all(|it| it.len() <= TEXT_BYTES_MAX) {
                    let known = tags.entry(path).or_insert(values);
                    if values.len() < known.len() {
                        *known = values;
                    }
                }
            }
            let properties = node.properties.iter().map_while(|(name, &id)| match path {
                [None, _] => Some(([Some(&**name), None], id)),
                [parent, None] => Some(([parent, Some(&**name)], id)),
                _ => None,
            });
            // Half of the visits remain for the subschemas of these.
            for (path, id) in node.all.iter().map(|&id| (path, id)).chain(properties).take(left / 2) {
                left -= 1;
                if path.iter().flatten().all(|name| name.len() <= TEXT_BYTES_MAX) {
                    pending.push_back((path, id));
                }
            }
        }
        self.visits_left -= visits - left;
        tags
    }
}

/// Whether no other keyword of the node can refuse an object, or evaluate one of its properties.
fn demands_only_all_and_condition(node: &Node) -> bool {
    node.types & OBJECT != 0
        && node.values.is_none()
        && node.property_count.min == 0
        && node.property_count.max.is_none()
        && node.properties.is_empty()
        && node.pattern_properties.is_empty()
        && node.other_properties.is_none()
        && node.unevaluated_properties.is_none()
        && node.property_names == ANYTHING
        && node.required.is_empty()
        && node.dependencies.is_empty()
        && node.dynamic.is_none()
        && node.choices.is_empty()
        && node.not.is_none()
}

fn hashed(tags: &[(usize, &BTreeSet<String>)]) -> Vec<(u64, usize)> {
    let mut tagged = Vec::from_iter(
        tags.iter().flat_map(|&(position, values)| values.iter().map(move |it| (hash(it), position))),
    );
    tagged.sort_unstable();
    tagged.dedup();
    tagged
}

/// The largest number of branches that share a value.
fn longest_run(tagged: &[(u64, usize)]) -> usize {
    tagged.chunk_by(|a, b| a.0 == b.0).map(<[_]>::len).max().unwrap_or(0)
}

/// A collision only adds a branch to the selected ones.
fn hash(identity: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(identity)
}

#[cfg(test)]
mod tests {
    use fastrand::Rng;
    use serde_json::{Value, json};

    use super::*;
    use crate::json_schema::Definition;

    fn parse(schema: &Value) -> Definition {
        Definition::parse(&schema.to_string(), &[]).unwrap()
    }

    #[test]
    fn a_tag_selects_one_of_many_branches() {
        let tag = |n: usize| json!({"properties": {"source": {"const": "shop"}, "type": {"const": n}}});
        let nested = |n: usize| json!({"properties": {"head": {"properties": {"type": {"enum": [n]}}}}});
        let reference = |n: usize| json!({"$ref": format!("#/definitions/{n}")});
        let condition = |n: usize| json!({"if": tag(n), "then": {"required": ["id"]}});
        type Branch<'a> = &'a dyn Fn(usize) -> Value;
        let shapes: [(&str, Branch<'_>); 4] =
            [("oneOf", &tag), ("anyOf", &nested), ("oneOf", &reference), ("allOf", &condition)];
        let definitions = Value::from_iter((0..200).map(|n| (n.to_string(), tag(n))));
        let record = json!({"source": "shop", "type": 7.0, "head": {"type": 7}});
        for (keyword, branch) in shapes {
            let branches = Vec::from_iter((0..200).map(branch));
            let tables = parse(&json!({keyword: branches, "definitions": definitions})).tables;
            let table = tables.0.values().next().unwrap();
            assert_eq!(
                table.select(&Vec::from_iter(0..200), &Instance::of(&record)),
                Some(vec![7]),
                "{keyword}"
            );
        }
    }

    fn pick<const N: usize>(rng: &mut Rng, values: [Value; N]) -> Value {
        values[rng.usize(..N)].clone()
    }

    fn any_tag(rng: &mut Rng) -> Value {
        pick(rng, [json!("a"), json!("b"), json!("c"), json!(1), json!(1.0), json!(null), json!([1])])
    }

    fn any_alternative(rng: &mut Rng) -> Value {
        let [one, two] = [any_tag(rng), any_tag(rng)];
        let tag = pick(rng, [json!({"const": one}), json!({"enum": [one, two]})]);
        let n = pick(rng, [json!({}), json!({"type": "string"}), json!({"minimum": 2})]);
        let plain = json!({"properties": {"t": tag, "n": n}});
        let rare = [
            json!({"allOf": [plain], "required": ["t"]}),
            json!({"type": "string", "properties": {"t": tag}}),
            json!({"properties": {"n": plain}}),
            json!({"required": ["n"]}),
        ];
        if rng.u8(..4) == 0 { pick(rng, rare) } else { plain }
    }

    fn any_condition(rng: &mut Rng) -> Value {
        let mut condition = json!({"if": any_alternative(rng), "then": any_alternative(rng)});
        match rng.u8(..16) {
            0 => condition["else"] = any_alternative(rng),
            1 => condition["required"] = json!(["n"]),
            2 => condition = json!({"allOf": [condition]}),
            _ => {}
        }
        condition
    }

    #[test]
    fn tables_change_no_verdict_and_no_error() {
        let rng = &mut Rng::with_seed(1);
        let mut with_table = 0;
        for _ in 0..300 {
            let keyword = ["allOf", "anyOf", "oneOf"][rng.usize(..3)];
            let branch = if keyword == "allOf" { any_condition } else { any_alternative };
            let branches = Vec::from_iter((0..rng.usize(4..10)).map(|_| branch(rng)));
            let mut schema =
                json!({"$schema": "https://json-schema.org/draft/2020-12/schema", keyword: branches});
            if rng.bool() {
                schema["unevaluatedProperties"] = json!(false);
            }
            let [fast, mut plain] = [parse(&schema), parse(&schema)];
            with_table += usize::from(!fast.tables.0.is_empty());
            plain.tables = Tables::default();
            for _ in 0..20 {
                let t = any_tag(rng);
                let n = pick(rng, [json!(1), json!(2), json!("x"), json!({"t": t})]);
                let records =
                    [json!({"t": t, "n": n}), json!({"t": t}), json!({"t": "z"}), json!({"n": n}), t];
                let record = pick(rng, records).to_string();
                assert_eq!(
                    fast.validate(record.as_bytes()),
                    plain.validate(record.as_bytes()),
                    "{record} in {schema}"
                );
            }
        }
        assert!(with_table > 100, "{with_table}");
    }
}
