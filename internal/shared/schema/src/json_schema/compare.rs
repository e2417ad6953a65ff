//! Finds the reasons why one JSON Schema, the reader, may refuse a record that another, the writer, allows.
//!
//! Each constraint of the reader must follow from one constraint of the writer. So a rewrite can count as incompatible
//! although it allows the same records. Three changes pass although the reader may refuse a record:
//! - A property becomes required and has a default.
//! - An alternative of `oneOf` is added or widened, and overlaps another.
//! - A subschema stops evaluating a property or an item that an outer `unevaluated` keyword refuses.
//!
//! A cautious comparison finds these too, so that the registry can warn.

mod caution;

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    mem, ptr,
};

use super::node::{
    ALL, ANYTHING, ARRAY, Choice, Count, Graph, INTEGER, Id, NOTHING, NUMBER, Node, OBJECT, STRING, Types,
    is_multiple, type_names,
};
use crate::{Difference, Direction, Steps, TooCostly, format::DIFFERENCES_MAX};

/// Protects the stack. A level of nesting takes two, and a `$ref` on both sides two more.
const DEPTH_MAX: usize = 500;
/// The price of memory: all steps together pay for 32 MB.
const BYTES_PER_STEP: usize = 16;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Policy {
    Strict,
    /// Assumes that the writer sends only the properties that it describes, and that the reader ignores unknown ones.
    Lenient,
    /// Strict, and the three changes above count too.
    Cautious,
    /// Cautious, and `format` counts as a constraint.
    WithFormats,
}

pub(super) fn differences(
    new: &Graph,
    old: &Graph,
    direction: Direction,
    policy: Policy,
    steps: &mut Steps,
) -> Result<Found, TooCostly> {
    let (new, old) = (Side { graph: new, age: "new" }, Side { graph: old, age: "old" });
    let (reader, writer) = if direction == Direction::Backward { (new, old) } else { (old, new) };
    let mut comparison = Comparison {
        reader,
        writer,
        steps,
        policy,
        depth: 0,
        known: HashMap::new(),
        assumed: Vec::new(),
        last_branch: HashMap::new(),
    };
    Ok(below("$", comparison.whole(reader.graph.root, writer.graph.root)?))
}

type Found = Vec<Difference>;
type Compared = Result<Found, TooCostly>;

#[derive(Clone, Copy)]
struct Side<'a> {
    graph: &'a Graph,
    age: &'static str,
}

/// A part of a node of the reader.
#[derive(Clone, Copy, Eq, Hash, PartialEq)]
enum Part {
    Whole,
    /// The keywords other than `allOf`, `anyOf`, `oneOf` and references.
    Own,
    /// An index into [`Node::choices`].
    Choice(u8),
}

/// Says that a part of the node `read` accepts all values of these types that the node `written` allows.
#[derive(Clone, Copy, Eq, Hash, PartialEq)]
struct Claim {
    read: Id,
    part: Part,
    written: Id,
    types: Types,
    /// Only a lenient claim has one.
    scope: Option<Scope>,
}

/// Leads to all nodes of the writer that describe one value. A property that one of them lacks may be in another.
#[derive(Clone, Copy, Eq, Hash, PartialEq)]
struct Scope {
    root: Id,
    /// The innermost alternative that the value is known to match.
    branch: Option<Id>,
}

struct Comparison<'a> {
    reader: Side<'a>,
    writer: Side<'a>,
    steps: &'a mut Steps,
    policy: Policy,
    depth: usize,
    /// The verdicts, by the reader's age. A claim counts as true while it is checked, which ends recursion.
    known: HashMap<(&'static str, Claim), Found>,
    /// The true claims in order. If one fails after all, the later ones may rest on it and are forgotten.
    assumed: Vec<(&'static str, Claim)>,
    /// The alternative of a node that matched last. Starting there makes lists in the same order cheap.
    last_branch: HashMap<Id, usize>,
}

impl Comparison<'_> {
    fn whole(&mut self, read: Id, written: Id) -> Compared {
        self.any_guarantees(read, &[written], ALL)
    }

    fn check(&mut self, mut claim: Claim) -> Compared {
        self.steps.take(1)?;
        claim.types &= self.writer.graph.nodes[claim.written].types;
        if claim.read == ANYTHING || claim.types == 0 {
            return Ok(Found::new());
        }
        let key = (self.reader.age, claim);
        if !self.known.contains_key(&key) {
            self.steps.take(if self.depth < DEPTH_MAX { 8 } else { Steps::MAX })?;
            let earlier = self.assumed.len();
            self.known.insert(key, Found::new());
            self.assumed.push(key);
            self.depth += 1;
            let mut found =
                if claim.part == Part::Whole { self.split_reader(claim) } else { self.split_writer(claim) }?;
            self.depth -= 1;
            if !found.is_empty() {
                for it in self.assumed.drain(earlier..) {
                    self.known.remove(&it);
                }
                found.truncate(DIFFERENCES_MAX);
                found.shrink_to_fit();
                self.known.insert(key, found);
            }
        }
        let found = self.known[&key].clone();
        let bytes: usize =
            found.iter().map(|it| size_of::<Difference>() + it.path.len() + it.reason.len()).sum();
        self.steps.take((bytes / BYTES_PER_STEP) as u64).map(|()| found)
    }

    /// All parts of the reader must accept the values.
    fn split_reader(&mut self, claim: Claim) -> Compared {
        let node = &self.reader.graph.nodes[claim.read];
        let mut found = self.check(Claim { part: Part::Own, ..claim })?;
        for read in conjuncts(node) {
            merge(&mut found, self.check(Claim { read, ..claim })?);
        }
        for index in 0..node.choices.len() {
            merge(&mut found, self.check(Claim { part: Part::Choice(index as u8), ..claim })?);
        }
        Ok(found)
    }

    /// One part of the writer that guarantees the claim is enough. Otherwise the part that comes closest explains why.
    fn split_writer(&mut self, claim: Claim) -> Compared {
        let node = &self.writer.graph.nodes[claim.written];
        let mut attempts = Vec::new();
        let is_open = |attempts: &[Found]| attempts.last().is_none_or(|it| !it.is_empty());
        let mut has_only_hazards = false;
        if claim.part == Part::Own {
            let mut found = self.own(claim)?;
            if matches!(self.policy, Policy::Cautious | Policy::WithFormats) {
                has_only_hazards = found.is_empty();
                found.extend(self.hazards(claim.read, claim.written, claim.types)?);
            }
            attempts.push(found);
        }
        for written in conjuncts(node) {
            if is_open(&attempts) {
                attempts.push(self.check(Claim { written, ..claim })?);
            }
        }
        for choice in &node.choices {
            if is_open(&attempts) {
                attempts.push(self.all_branches(claim, choice)?);
            }
        }
        if let Part::Choice(index) = claim.part
            && is_open(&attempts)
        {
            attempts.push(
                self.some_branch(claim, &self.reader.graph.nodes[claim.read].choices[usize::from(index)])?,
            );
        }
        if !is_open(&attempts) {
            return Ok(Found::new());
        }
        if has_only_hazards {
            return Ok(attempts.remove(0));
        }
        // A node that only refers to others explains nothing.
        let is_bare = node.types == ALL && node.properties.is_empty() && attempts.len() > 1;
        let from = usize::from(claim.part == Part::Own && is_bare);
        let closest = attempts.drain(from..).min_by_key(|it| (it[0].path.is_empty(), it.len()));
        Ok(closest.unwrap_or_default())
    }

    fn all_branches(&mut self, claim: Claim, choice: &Choice) -> Compared {
        let mut found = Found::new();
        let mut seen = 0;
        let mut may_overlap = false;
        for &written in &choice.branches {
            let scope = claim.scope.map(|it| Scope { branch: Some(written), ..it });
            merge(&mut found, self.check(Claim { written, scope, ..claim })?);
            let types = self.writer.graph.nodes[written].types & claim.types;
            may_overlap |= seen & types != 0;
            seen |= types;
        }
        if let Part::Choice(index) = claim.part
            && may_overlap
            && !choice.is_exclusive
            && self.reader.graph.nodes[claim.read].choices[usize::from(index)].is_exclusive
        {
            found.push(self.demands("that exactly one alternative matches"));
        }
        Ok(found)
    }

    /// Each type of the writer may go to another alternative.
    fn some_branch(&mut self, claim: Claim, choice: &Choice) -> Compared {
        'types: for types in (0..Types::BITS).map(|it| claim.types & 1 << it).filter(|&it| it != 0) {
            let start = self.last_branch.get(&claim.read).copied().unwrap_or(0);
            let count = choice.branches.len();
            let mut failures = Vec::new();
            for index in (start..start + count).map(|it| it % count) {
                self.steps.take(1)?;
                let read = choice.branches[index];
                if self.reader.graph.nodes[read].types & types == 0 {
                    continue;
                }
                let found = self.check(Claim { read, part: Part::Whole, types, ..claim })?;
                if found.is_empty() {
                    self.last_branch.insert(claim.read, index);
                    continue 'types;
                }
                failures.push(found);
            }
            if failures.len() == 1 {
                return Ok(failures.remove(0));
            }
            return Ok(vec![self.allows(&format!(
                "values of the type {} that fit no alternative of the other's {}",
                type_names(types),
                choice.keyword()
            ))]);
        }
        Ok(Found::new())
    }

    fn own(&mut self, Claim { read, written, types, scope, .. }: Claim) -> Compared {
        let new_format = self.new_format(read, written).filter(|_| types & STRING != 0);
        let read = &self.reader.graph.nodes[read];
        let written = &self.writer.graph.nodes[written];
        if types & !read.types != 0 {
            return Ok(vec![self.allows(&if read.types == 0 {
                "it".into()
            } else {
                format!("the type {}", type_names(types & !read.types))
            })]);
        }
        self.steps.take((read.memory() + written.memory()) as u64 / 256)?;
        let mut found = self.limits(read, written, types);
        found.extend(new_format);
        if types & ARRAY != 0 {
            found.extend(self.array(read, written)?);
        }
        if types & OBJECT != 0 {
            let parts = scope.map(|it| self.writer.parts(it, self.steps)).transpose()?;
            found.extend(self.properties(read, written, parts.as_deref())?);
            found.extend(self.object(read, written, parts.as_deref())?);
        }
        found.extend(self.logic(read, written, types)?);
        Ok(found)
    }

    fn new_format(&self, read: Id, written: Id) -> Option<Difference> {
        let ours = self.reader.graph.formats.get(&read).filter(|_| self.policy == Policy::WithFormats)?.name;
        let is_new = self.writer.graph.formats.get(&written).is_none_or(|it| it.name != ours);
        is_new.then(|| self.demands(&format!("the format {ours}")))
    }

    /// The keywords that have no subschema.
    fn limits(&self, read: &Node, written: &Node, types: Types) -> Found {
        let mut found = Found::new();
        let mut unmet = Vec::new();
        match (&read.values, &written.values) {
            (Some(ours), Some(theirs)) => found.extend(
                theirs.difference(ours).next().map(|it| self.allows(&format!("the value {it:.100}"))),
            ),
            (Some(_), None) => unmet.push("one of a list of values".into()),
            (None, _) => {}
        }
        if types & NUMBER != 0 {
            unmet.extend(
                read.bounds
                    .iter()
                    .filter(|ours| !written.bounds.iter().any(|it| ours.follows_from(it)))
                    .map(|it| it.demand()),
            );
            let theirs = written.multiple_of.clone().or((types & NUMBER == INTEGER).then(|| 1.into()));
            if let Some(ours) = &read.multiple_of
                && !theirs.is_some_and(|it| is_multiple(&it, ours))
            {
                unmet.push(format!("a multiple of {ours}"));
            }
        }
        if types & STRING != 0 {
            unmet.extend(read.length.unmet_demand(written.length, "characters"));
            let theirs = written.pattern.map(|it| self.writer.source(it));
            unmet.extend(
                read.pattern
                    .map(|it| self.reader.source(it))
                    .filter(|&it| Some(it) != theirs)
                    .map(|it| format!("the pattern {it:.100}")),
            );
        }
        if types & ARRAY != 0 {
            unmet.extend(read.item_count.unmet_demand(written.item_count, "items"));
            unmet.extend((read.has_unique_items && !written.has_unique_items).then(|| "unique items".into()));
        }
        if types & OBJECT != 0 {
            unmet.extend(read.property_count.unmet_demand(written.property_count, "properties"));
            let has_default = |name: &String| {
                read.properties.get(name).is_some_and(|&it| self.reader.graph.nodes[it].has_default)
            };
            for name in read
                .required
                .difference(&written.required)
                .filter(|it| !has_default(it))
                .take(DIFFERENCES_MAX)
            {
                let remedy = self.remedy("make it optional, or give it a default", "keep it required");
                found.push(Difference {
                    path: step(name),
                    reason: format!("only the {} schema requires it; {remedy}", self.reader.age),
                });
            }
        }
        found.extend(unmet.iter().map(|it| self.demands(it)));
        found
    }

    fn array(&mut self, read: &Node, written: &Node) -> Compared {
        let mut found = Found::new();
        let count = read.prefix_items.len().max(written.prefix_items.len());
        for index in (0..=count).take_while(|&it| written.item_count.max.is_none_or(|max| (it as u64) < max))
        {
            let [ours, theirs] = [read, written].map(|it| {
                it.prefix_items
                    .get(index)
                    .copied()
                    .or(it.other_items)
                    .or(it.unevaluated_items)
                    .unwrap_or(ANYTHING)
            });
            found.extend(below(
                &if index < count { format!("[{index}]") } else { "[]".into() },
                self.whole(ours, theirs)?,
            ));
        }
        if let Some((ours, count)) = read.contains {
            let theirs = match written.contains {
                Some((id, theirs))
                    if self.is_wider(ours, id)? && (count.max.is_none() || self.is_narrower(ours, id)?) =>
                {
                    theirs
                }
                _ => Count::default(),
            };
            found.extend(
                count.unmet_demand(theirs, "items that match its \"contains\"").map(|it| self.demands(&it)),
            );
        }
        Ok(found)
    }

    /// The properties that either side names. `parts` are the nodes in the scope of a lenient claim.
    fn properties(&mut self, read: &Node, written: &Node, parts: Option<&[&Node]>) -> Compared {
        let mut found = Found::new();
        for name in read
            .properties
            .keys()
            .chain(written.properties.keys().filter(|it| !read.properties.contains_key(*it)))
        {
            let theirs = self.writer.schemas_of(written, name, self.steps)?;
            if let Some(parts) = parts
                && !self.writer.describes(parts, name, self.steps)?
            {
                continue;
            }
            for ours in self.reader.schemas_of(read, name, self.steps)? {
                if parts.is_some() && ours == NOTHING && !read.properties.contains_key(name) {
                    continue;
                }
                let mut more = self.any_guarantees(ours, &theirs, ALL)?;
                if !more.is_empty()
                    && let Some(reason) = self.one_sided(read, written, name, ours, &theirs)
                {
                    more = vec![Difference { path: String::new(), reason }];
                }
                found.extend(below(&step(name), more));
            }
            if found.len() >= DIFFERENCES_MAX {
                break;
            }
        }
        Ok(found)
    }

    /// Explains the two most common surprises: a property is added to an open object, or removed from a closed one.
    fn one_sided(&self, read: &Node, written: &Node, name: &str, ours: Id, theirs: &[Id]) -> Option<String> {
        let reader = self.reader.age;
        let writer = self.writer.age;
        if theirs == [ANYTHING] && !written.properties.contains_key(name) {
            let remedy = self.remedy(
                "this needs \"additionalProperties\": false in the old schema, the policy LENIENT, or the level FORWARD",
                "keep the property",
            );
            return Some(format!(
                "the {reader} schema constrains this property, but the {writer} one allows any value for it; {remedy}"
            ));
        }
        let remedy = self.remedy("keep the property", "leave it out, or use the level BACKWARD");
        (ours == NOTHING && !read.properties.contains_key(name))
            .then(|| format!("the {reader} schema lacks this property and allows no others; {remedy}"))
    }

    /// The keywords for the properties that neither side names, and dependencies.
    fn object(&mut self, read: &Node, written: &Node, parts: Option<&[&Node]>) -> Compared {
        let adds_nothing = |it: &&Node| {
            others(it) == ANYTHING
                && (ptr::eq(*it, written) || (it.properties.is_empty() && it.pattern_properties.is_empty()))
        };
        let may_narrow = parts.is_some_and(|it| others(read) == NOTHING || it.iter().all(adds_nothing));
        let mut pairs =
            Vec::from_iter((!may_narrow).then(|| (".*".to_owned(), others(read), others(written))));
        let ours = self.reader.patterns(read, self.steps)?;
        let theirs = self.writer.patterns(written, self.steps)?;
        for (source, &id) in &ours {
            // A name that matches a new pattern may also match any pattern of the writer.
            let candidates = theirs
                .get(source)
                .map_or_else(|| theirs.values().copied().chain([others(written)]).collect(), |&it| vec![it]);
            self.steps.take(8 * candidates.len() as u64)?;
            pairs.extend(candidates.into_iter().map(|it| (step(source), id, it)));
        }
        pairs.extend(
            theirs
                .iter()
                .filter(|it| !ours.contains_key(it.0))
                .map(|(source, &id)| (step(source), others(read), id)),
        );
        let mut found = below(
            " (property names)",
            self.any_guarantees(read.property_names, &[written.property_names], STRING)?,
        );
        for (path, ours, theirs) in pairs {
            merge(&mut found, below(&path, self.whole(ours, theirs)?));
        }
        for (name, ours) in &read.dependencies {
            self.steps.take((written.dependencies.len() * (1 + name.len() / 256)) as u64)?;
            let theirs: Vec<_> = [ANYTHING]
                .into_iter()
                .chain(written.dependencies.iter().filter(|it| it.0 == *name).map(|it| it.1))
                .collect();
            found
                .extend(below(&format!(" (with {name:.100})"), self.any_guarantees(*ours, &theirs, OBJECT)?));
        }
        Ok(found)
    }

    /// `not` and `if`.
    fn logic(&mut self, read: &Node, written: &Node, types: Types) -> Compared {
        let mut found = Found::new();
        if let Some(ours) = read.not
            && !self.is_narrower(ours, written.not.unwrap_or(NOTHING))?
        {
            found.push(self.allows("some values that the other's \"not\" excludes"));
        }
        if let Some([test, then, otherwise]) = read.condition {
            let theirs = match written.condition {
                Some(it) if self.is_wider(test, it[0])? && self.is_narrower(test, it[0])? => it,
                _ => [ANYTHING; 3],
            };
            found.extend(below(" (then)", self.any_guarantees(then, &[theirs[1]], types)?));
            found.extend(below(" (else)", self.any_guarantees(otherwise, &[theirs[2]], types)?));
        }
        Ok(found)
    }

    /// Compares a node with several nodes that all apply to the writer's value.
    fn any_guarantees(&mut self, read: Id, all_written: &[Id], types: Types) -> Compared {
        let mut found = Found::new();
        for &written in all_written {
            let is_lenient = self.policy == Policy::Lenient && written != ANYTHING && all_written.len() == 1;
            let scope = is_lenient.then_some(Scope { root: written, branch: None });
            found = self.check(Claim { read, part: Part::Whole, written, types, scope })?;
            if found.is_empty() {
                break;
            }
        }
        Ok(found)
    }

    /// Whether the writer's node accepts all values of the reader's node.
    fn is_narrower(&mut self, read: Id, written: Id) -> Result<bool, TooCostly> {
        mem::swap(&mut self.reader, &mut self.writer);
        let verdict = self.is_wider(written, read);
        mem::swap(&mut self.reader, &mut self.writer);
        verdict
    }

    /// Whether the reader's node accepts all values of the writer's node. This compares conditions, so it is never lenient.
    fn is_wider(&mut self, read: Id, written: Id) -> Result<bool, TooCostly> {
        let policy = self.policy;
        self.policy = if policy == Policy::Lenient { Policy::Strict } else { policy };
        let found = self.whole(read, written);
        self.policy = policy;
        Ok(found?.is_empty())
    }

    fn demands(&self, what: &str) -> Difference {
        let remedy = self.remedy("loosen the new schema", "keep this constraint");
        Difference {
            path: String::new(),
            reason: format!("only the {} schema demands {what}; {remedy}", self.reader.age),
        }
    }

    fn allows(&self, what: &str) -> Difference {
        let remedy = self.remedy("allow that in the new one too", "exclude that in the new one too");
        Difference {
            path: String::new(),
            reason: format!("only the {} schema allows {what}; {remedy}", self.writer.age),
        }
    }

    fn remedy(&self, backward: &'static str, forward: &'static str) -> &'static str {
        if self.reader.age == "new" { backward } else { forward }
    }
}

impl<'a> Side<'a> {
    fn source(self, pattern: usize) -> &'a str {
        &self.graph.patterns[pattern].source
    }

    fn patterns(self, node: &Node, steps: &mut Steps) -> Result<BTreeMap<&'a str, Id>, TooCostly> {
        let pairs = node.pattern_properties.iter().map(|&(pattern, id)| (self.source(pattern), id));
        pairs.map(|it| steps.take(1 + it.0.len() as u64 / 256).map(|()| it)).collect()
    }

    /// The nodes that may apply to the value of a scope.
    fn parts(self, scope: Scope, steps: &mut Steps) -> Result<Vec<&'a Node>, TooCostly> {
        let mut parts = Vec::new();
        let mut seen = HashSet::new();
        let mut pending = vec![scope.root];
        while let Some(id) = pending.pop() {
            steps.take(1)?;
            if !seen.insert(id) {
                continue;
            }
            let node = &self.graph.nodes[id];
            parts.push(node);
            pending.extend(conjuncts(node).chain(node.dependencies.iter().map(|it| it.1)));
            pending.extend(node.condition.iter().flat_map(|it| &it[1..]));
            for Choice { branches, .. } in &node.choices {
                steps.take(branches.len() as u64 / 64)?;
                match scope.branch.filter(|it| branches.contains(it)) {
                    Some(branch) => pending.push(branch),
                    None => pending.extend(branches),
                }
            }
        }
        Ok(parts)
    }

    /// Whether one of the nodes names a property, or has a schema for its values.
    fn describes(self, nodes: &[&Node], name: &str, steps: &mut Steps) -> Result<bool, TooCostly> {
        for node in nodes {
            steps.take(1 + name.len() as u64 / 256)?;
            if node.properties.contains_key(name)
                || !matches!(self.schemas_of(node, name, steps)?[..], [ANYTHING | NOTHING])
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The schemas that apply to a property. There is at least one.
    fn schemas_of(self, node: &Node, name: &str, steps: &mut Steps) -> Result<Vec<Id>, TooCostly> {
        let mut ids = Vec::new();
        for &(pattern, id) in &node.pattern_properties {
            let (matches, cost) =
                self.graph.patterns[pattern].matches(name, Steps::MAX.saturating_sub(steps.used()));
            steps.take(cost)?;
            if matches != Some(false) {
                ids.push(id);
            }
        }
        ids.extend(node.properties.get(name).copied().or(ids.is_empty().then(|| others(node))));
        Ok(ids)
    }
}

/// The other schemas that a value of this node must match.
fn conjuncts(node: &Node) -> impl Iterator<Item = Id> {
    node.all.iter().copied().chain(node.dynamic.as_ref().map(|it| it.1))
}

fn others(node: &Node) -> Id {
    node.other_properties.or(node.unevaluated_properties).unwrap_or(ANYTHING)
}

fn step(name: &str) -> String {
    format!(".{name:.100}")
}

fn below(step: &str, mut found: Found) -> Found {
    found.iter_mut().for_each(|it| it.path.insert_str(0, step));
    found
}

fn merge(found: &mut Found, more: Found) {
    for it in more {
        if found.len() < DIFFERENCES_MAX && !found.contains(&it) {
            found.push(it);
        }
    }
}
