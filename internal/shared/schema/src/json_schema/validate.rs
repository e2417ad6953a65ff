//! Checks a record against a schema, in a number of steps that is proportional to the record's size.
//!
//! Errors name fields and limits, but never quote values, because they go to the log.

use std::collections::{BTreeSet, HashSet};

use super::instance::{Instance, Member};
use super::node::{ANYTHING, Choice, Count, Graph, Id, Node, identity, is_multiple, type_names, type_of};
use super::tags::{List, Tables};
use crate::mismatch::Mismatch;

/// A record may take this many steps for each of its bytes, and for each node of the schema.
const STEPS_PER_UNIT: u64 = 64;
const STEPS_MIN: u64 = 50_000;
const STEPS_MAX: u64 = 20_000_000;
/// How many alternatives are ruled out by their types or constants in one step.
const SKIPS_PER_STEP: u64 = 8;
/// Protects the stack. Each `$ref` and each `anyOf` is a level.
const DEPTH_MAX: usize = 400;

pub(super) fn record(
    graph: &Graph,
    tables: &Tables,
    value: &Instance<'_>,
    bytes: usize,
    checks_formats: bool,
) -> Result<(), String> {
    let steps = (STEPS_MIN + STEPS_PER_UNIT * (bytes + graph.nodes.len()) as u64).min(STEPS_MAX);
    let mut validator =
        Validator { graph, tables, checks_formats, steps, resources: Vec::new(), skipped_patterns: 0 };
    validator.check(graph.root, value).map(drop).map_err(|it| it.to_string())
}

/// The positions of a value's properties or items that a schema has evaluated.
type Evaluated = BTreeSet<usize>;
type Checked<T = ()> = Result<T, Mismatch>;

struct Validator<'a> {
    graph: &'a Graph,
    tables: &'a Tables,
    checks_formats: bool,
    /// The steps left. Zero means that a limit was hit, and then no alternative is tried.
    steps: u64,
    /// The resource of each node on the way to the current one.
    resources: Vec<usize>,
    /// If this count grows during a match, the match is uncertain and must not count against the record.
    skipped_patterns: u64,
}

impl Validator<'_> {
    fn check(&mut self, id: Id, value: &Instance<'_>) -> Checked<Evaluated> {
        if self.resources.len() == DEPTH_MAX {
            self.steps = 0;
            return Err("it is nested too deeply, or the schema refers to itself without end".into());
        }
        self.spend(1)?;
        let node = &self.graph.nodes[id];
        let mut evaluated = Evaluated::new();
        self.own_value(node, value)?;
        self.format(id, value)?;
        self.resources.push(node.resource);
        let result = self.combinations(id, value, &mut evaluated).and_then(|()| match value {
            Instance::Array(items) => self.array(node, items, &mut evaluated),
            Instance::Object(object) => self.object(node, object, &mut evaluated),
            _ => Ok(()),
        });
        self.resources.pop();
        self.spend(evaluated.len() as u64)?;
        result.map(|()| evaluated)
    }

    /// Like `check`, but only a limit is an error. Also returns whether the match is certain.
    fn attempt(&mut self, id: Id, value: &Instance<'_>) -> Checked<Checked<(Evaluated, bool)>> {
        let skipped = self.skipped_patterns;
        match self.check(id, value) {
            Err(limit) if self.steps == 0 => Err(limit),
            result => Ok(result.map(|it| (it, skipped == self.skipped_patterns))),
        }
    }

    /// The keywords that have no subschema.
    fn own_value(&mut self, node: &Node, value: &Instance<'_>) -> Checked {
        if node.types == 0 {
            return Err("the schema does not allow it".into());
        }
        if node.types & type_of(value) == 0 {
            return demand(Some(type_names(node.types)));
        }
        if let Some(values) = &node.values
            && !values.contains(&self.identity(value)?)
        {
            return Err("it is none of the values that the schema lists".into());
        }
        match value {
            Instance::Number(number) => {
                demand(node.bounds.iter().find(|it| !it.allows(number)).map(|it| it.demand()))?;
                demand(
                    node.multiple_of
                        .as_ref()
                        .filter(|it| !is_multiple(number, it))
                        .map(|it| format!("a multiple of {it}")),
                )
            }
            Instance::String(text) => {
                self.spend(text.len() as u64 / 256)?;
                if let Some(pattern) = node.pattern
                    && self.matches(pattern, text)? == Some(false)
                {
                    return demand(Some(format!(
                        "the pattern {:?}",
                        format!("{:.100}", self.graph.patterns[pattern].source)
                    )));
                }
                demand(node.length.unmet_demand(Count::exactly(text.chars().count()), "characters"))
            }
            Instance::Array(items) => {
                let mut seen = HashSet::new();
                for (index, item) in items.iter().enumerate().take_while(|_| node.has_unique_items) {
                    if !seen.insert(self.identity(item)?) {
                        return Err(Mismatch::from("it repeats an earlier item").at(index));
                    }
                }
                demand(node.item_count.unmet_demand(Count::exactly(items.len()), "items"))
            }
            Instance::Object(object) => {
                for name in &node.required {
                    self.spend(lookup(name))?;
                    if !value.has_property(name) {
                        return Err(Mismatch::from("it is required, but missing").within(name));
                    }
                }
                demand(node.property_count.unmet_demand(Count::exactly(object.len()), "properties"))
            }
            _ => Ok(()),
        }
    }

    fn format(&mut self, id: Id, value: &Instance<'_>) -> Checked {
        if self.checks_formats
            && let Instance::String(text) = value
            && let Some(&format) = self.graph.formats.get(&id)
        {
            self.spend(1 + text.len() as u64 / 4)?;
            return demand((!(format.allows)(text)).then(|| format!("the format {}", format.name)));
        }
        Ok(())
    }

    /// The keywords that apply other schemas to the same value.
    fn combinations(&mut self, id: Id, value: &Instance<'_>, evaluated: &mut Evaluated) -> Checked {
        let node = &self.graph.nodes[id];
        let dynamic = node.dynamic.as_ref().map(|(name, id)| self.outermost(name, *id)).transpose()?;
        let selected = self.tables.select(id, List::All, &node.all, value);
        self.spend(selected.as_ref().map_or(0, Vec::len) as u64 / SKIPS_PER_STEP)?;
        for &id in selected.as_ref().unwrap_or(&node.all).iter().chain(&dynamic) {
            evaluated.extend(self.check(id, value)?);
        }
        for (name, id) in &node.dependencies {
            self.spend(lookup(name))?;
            if value.has_property(name) {
                evaluated.extend(self.check(*id, value)?);
            }
        }
        for choice in &node.choices {
            self.choice(id, choice, value, evaluated)?;
        }
        if let Some(id) = node.not
            && let Ok((_, true)) = self.attempt(id, value)?
        {
            return Err("it matches the schema in \"not\"".into());
        }
        node.condition.map_or(Ok(()), |it| self.condition(it, value, evaluated))
    }

    fn choice(
        &mut self,
        id: Id,
        choice: &Choice,
        value: &Instance<'_>,
        evaluated: &mut Evaluated,
    ) -> Checked {
        let selected = self.tables.select(id, List::of(choice), &choice.branches, value);
        let branches = selected.as_ref().unwrap_or(&choice.branches);
        let mut has_match = false;
        let mut certain_matches = 0;
        let mut failures = choice.branches.len() - branches.len();
        let mut failure = None;
        self.spend(1 + branches.len() as u64 / SKIPS_PER_STEP)?;
        // A long choice is often a list of constants with titles.
        let is_long = choice.branches.len() as u64 >= SKIPS_PER_STEP && !value.is_container();
        let text = is_long.then(|| self.identity(value)).transpose()?.filter(|it| lookup(it) == 1);
        for &id in branches {
            let Node { types, values, .. } = &self.graph.nodes[id];
            if types & type_of(value) == 0
                || values.as_ref().zip(text.as_ref()).is_some_and(|(all, it)| !all.contains(it))
            {
                continue;
            }
            match self.attempt(id, value)? {
                Ok(_) if !choice.is_exclusive && !self.graph.has_unevaluated => return Ok(()),
                Ok((more, is_certain)) => {
                    evaluated.extend(more);
                    has_match = true;
                    certain_matches += usize::from(is_certain);
                }
                Err(why) => (failures, failure) = (failures + 1, Some(why)),
            }
        }
        match failure {
            _ if choice.is_exclusive && certain_matches > 1 => {
                Err("it matches several alternatives of oneOf".into())
            }
            _ if has_match => Ok(()),
            Some(why) if failures == 1 => Err(why),
            _ => Err(format!("it matches no alternative of {}", choice.keyword()).into()),
        }
    }

    fn condition(
        &mut self,
        [test, then, otherwise]: [Id; 3],
        value: &Instance<'_>,
        evaluated: &mut Evaluated,
    ) -> Checked {
        if let Ok((more, is_certain)) = self.attempt(test, value)? {
            evaluated.extend(more);
            let result = self.attempt(then, value)?;
            if is_certain || result.is_ok() {
                return result.map(|it| evaluated.extend(it.0));
            }
        }
        self.check(otherwise, value).map(|it| evaluated.extend(it))
    }

    fn array(&mut self, node: &Node, items: &[Instance<'_>], evaluated: &mut Evaluated) -> Checked {
        self.spend(items.len() as u64)?;
        let mut possible = 0;
        let mut certain = 0;
        for (index, item) in items.iter().enumerate() {
            let mut is_evaluated = evaluated.contains(&index);
            if let Some((id, _)) = node.contains
                && let Ok((_, is_certain)) = self.attempt(id, item)?
            {
                possible += 1;
                certain += u64::from(is_certain);
                is_evaluated |= node.contains_evaluates;
            }
            let id = node
                .prefix_items
                .get(index)
                .copied()
                .or(node.other_items)
                .or(node.unevaluated_items.filter(|_| !is_evaluated));
            if let Some(id) = id {
                self.check(id, item).map_err(|it| it.at(index))?;
            }
            if self.graph.has_unevaluated && (is_evaluated || id.is_some()) {
                evaluated.insert(index);
            }
        }
        let matches = Count { min: possible, max: Some(certain) };
        demand(node.contains.and_then(|it| it.1.unmet_demand(matches, "items that match \"contains\"")))
    }

    fn object(&mut self, node: &Node, object: &[Member<'_>], evaluated: &mut Evaluated) -> Checked {
        // Plain values come first. One of them usually tells alternatives apart, which saves the descent into the others.
        let part =
            |is_nested| object.iter().enumerate().filter(move |(_, (_, it))| it.is_container() == is_nested);
        for (index, (name, value)) in part(false).chain(part(true)) {
            let fallback =
                node.other_properties.or(node.unevaluated_properties.filter(|_| !evaluated.contains(&index)));
            if self.property(node, name, value, fallback).map_err(|it| it.within(name))?
                && self.graph.has_unevaluated
            {
                evaluated.insert(index);
            }
        }
        Ok(())
    }

    /// Returns whether any schema applies to the property.
    fn property(
        &mut self,
        node: &Node,
        name: &str,
        value: &Instance<'_>,
        fallback: Option<Id>,
    ) -> Checked<bool> {
        self.spend(lookup(name))?;
        if node.property_names != ANYTHING {
            self.check(node.property_names, &Instance::String(name.into()))?;
        }
        let mut has_pattern = false;
        for &(pattern, id) in &node.pattern_properties {
            let matches = self.matches(pattern, name)?;
            has_pattern |= matches != Some(false);
            if matches == Some(true) {
                self.check(id, value)?;
            }
        }
        match node.properties.get(name).copied().or(fallback.filter(|_| !has_pattern)) {
            Some(id) => self.check(id, value).map(|_| true),
            None => Ok(has_pattern),
        }
    }

    /// The target of a dynamic reference.
    fn outermost(&mut self, anchor: &str, fallback: Id) -> Checked<Id> {
        self.spend(lookup(anchor) + self.resources.len() as u64 / 8)?;
        let anchors = self.graph.dynamic_anchors.get(anchor);
        Ok(self.resources.iter().find_map(|it| anchors?.get(it).copied()).unwrap_or(fallback))
    }

    fn matches(&mut self, pattern: usize, text: &str) -> Checked<Option<bool>> {
        let (matches, steps) = self.graph.patterns[pattern].matches(text, self.steps);
        self.spend(steps)?;
        self.skipped_patterns += u64::from(matches.is_none());
        Ok(matches)
    }

    fn identity(&mut self, value: &Instance<'_>) -> Checked<String> {
        let text = identity(value);
        self.spend(1 + text.len() as u64 / 4).map(|()| text)
    }

    fn spend(&mut self, steps: u64) -> Checked {
        self.steps = self.steps.saturating_sub(steps);
        if self.steps == 0 && steps > 0 { Err("it takes too many steps to validate".into()) } else { Ok(()) }
    }
}

/// The steps for looking up a name.
fn lookup(name: &str) -> u64 {
    1 + name.len() as u64 / 64
}

fn demand(unmet: Option<String>) -> Checked {
    unmet.map_or(Ok(()), |it| Err(format!("expected {it}").into()))
}
