//! The changes that pass as compatible, although the reader may refuse a record. If in doubt, a change counts as one of them.

use std::collections::HashSet;

use super::{Compared, Comparison, Found, Side, conjuncts, merge, step};
use crate::{
    Difference, Steps, TooCostly,
    format::DIFFERENCES_MAX,
    json_schema::node::{ANYTHING, ARRAY, Choice, Id, NOTHING, Node, OBJECT, Types},
};

/// How deep the search for a property that tells two alternatives apart goes.
const TAG_DEPTH_MAX: usize = 3;

/// The properties or items that one keyword evaluates.
#[derive(Clone, Copy)]
enum Evaluated<'a> {
    Property(&'a str),
    Pattern(&'a str),
    AllProperties,
    FirstItems(usize),
    Contained,
    AllItems,
}

impl Comparison<'_> {
    pub(super) fn hazards(&mut self, read: Id, written: Id, types: Types) -> Compared {
        let ours = &self.reader.graph.nodes[read];
        let theirs = &self.writer.graph.nodes[written];
        let age = self.reader.age;
        let mut found = Found::new();
        let defaulted = ours.required.difference(&theirs.required).filter(|name| {
            types & OBJECT != 0
                && ours.properties.get(*name).is_some_and(|&it| self.reader.graph.nodes[it].has_default)
        });
        found.extend(defaulted.take(DIFFERENCES_MAX).map(|name| Difference {
            path: step(name),
            reason: format!("only the {age} schema requires it, and validators do not fill in its default"),
        }));
        for choice in ours.choices.iter().filter(|it| it.is_exclusive) {
            if let Some([one, other]) = self.new_overlap(choice, theirs, types)? {
                let reason = format!(
                    "a value may fit both the alternatives {one} and {other} of oneOf, and the {age} schema then refuses it; use anyOf"
                );
                found.push(Difference { path: String::new(), reason });
            }
        }
        let refuses =
            |ours: Option<Id>, theirs: Option<Id>| ours.is_some_and(|it| it != ANYTHING) && theirs.is_some();
        let mut checked = 0;
        if ours.other_properties.is_none()
            && refuses(ours.unevaluated_properties, theirs.unevaluated_properties)
        {
            checked |= OBJECT;
        }
        if ours.other_items.is_none() && refuses(ours.unevaluated_items, theirs.unevaluated_items) {
            checked |= ARRAY;
        }
        if checked & types != 0 {
            found.extend(self.no_longer_evaluated(read, written, checked & types)?);
        }
        Ok(found)
    }

    /// Two alternatives, counted from 0, that a value of the writer may both match.
    fn new_overlap(
        &mut self,
        choice: &Choice,
        written: &Node,
        types: Types,
    ) -> Result<Option<[usize; 2]>, TooCostly> {
        // No value of the writer matches two alternatives that lie within different alternatives of its own `oneOf`.
        let theirs = written.choices.iter().find(|it| it.is_exclusive);
        let mut unused = Vec::from_iter(theirs.iter().flat_map(|it| it.branches.iter().rev().copied()));
        let mut changed = Vec::new();
        'ours: for (index, &ours) in choice.branches.iter().enumerate() {
            for at in (0..unused.len()).rev() {
                if self.is_narrower(ours, unused[at])? {
                    unused.remove(at);
                    continue 'ours;
                }
            }
            changed.push(index);
        }
        for one in changed {
            for other in (0..choice.branches.len()).filter(|it| *it != one) {
                let pair = [one, other].map(|it| choice.branches[it]);
                if !self.reader.are_disjoint(pair, types, TAG_DEPTH_MAX, self.steps)? {
                    return Ok(Some([one.min(other), one.max(other)]));
                }
            }
        }
        Ok(None)
    }

    /// The properties and items that a subschema of the writer evaluates, but perhaps none of the reader.
    fn no_longer_evaluated(&mut self, read: Id, written: Id, types: Types) -> Compared {
        let reader = self.reader;
        let writer = self.writer;
        let mut found = Found::new();
        let certain = reader.in_place(read, false, self.steps)?;
        let ours = reader.in_place(read, true, self.steps)?;
        // The main comparison covers the keywords of `written` itself.
        for (position, &theirs) in writer.in_place(written, true, self.steps)?.iter().enumerate().skip(1) {
            'keywords: for evaluated in writer.evaluated(theirs, types) {
                // The counterpart usually has the same position.
                for id in (0..ours.len()).map(|it| ours[(position + it) % ours.len()]) {
                    self.steps.take(1 + certain.len() as u64 / 64)?;
                    if reader.evaluates(id, id != read, evaluated)
                        && (certain.contains(&id) || self.is_wider(id, theirs)?)
                    {
                        continue 'keywords;
                    }
                }
                let (path, keyword) = match evaluated {
                    Evaluated::Property(name) | Evaluated::Pattern(name) => {
                        (step(name), "unevaluatedProperties")
                    }
                    Evaluated::AllProperties => (".*".into(), "unevaluatedProperties"),
                    _ => ("[]".into(), "unevaluatedItems"),
                };
                let reason = format!(
                    "a subschema of the {} schema describes it, but {keyword} of the {} one may refuse it",
                    writer.age, reader.age
                );
                merge(&mut found, vec![Difference { path, reason }]);
            }
        }
        Ok(found)
    }
}

impl<'a> Side<'a> {
    /// A node, and then the subschemas that apply to the same value: always, or also under a condition.
    fn in_place(self, root: Id, takes_conditional: bool, steps: &mut Steps) -> Result<Vec<Id>, TooCostly> {
        let mut all = Vec::new();
        let mut seen = HashSet::new();
        let mut pending = vec![root];
        while let Some(id) = pending.pop() {
            steps.take(1)?;
            if seen.insert(id) {
                let node = &self.graph.nodes[id];
                all.push(id);
                pending.extend(conjuncts(node));
                if takes_conditional {
                    pending.extend(
                        node.dependencies.iter().map(|it| it.1).chain(node.condition.into_iter().flatten()),
                    );
                    pending.extend(node.choices.iter().flat_map(|it| &it.branches));
                }
            }
        }
        Ok(all)
    }

    fn evaluated(self, id: Id, types: Types) -> Vec<Evaluated<'a>> {
        let node = &self.graph.nodes[id];
        let mut all = Vec::new();
        let allows = |id: Option<Id>| id.is_some_and(|it| it != NOTHING);
        if types & OBJECT != 0 {
            all.extend(
                node.properties.iter().filter(|it| *it.1 != NOTHING).map(|it| Evaluated::Property(it.0)),
            );
            all.extend(node.pattern_properties.iter().map(|it| Evaluated::Pattern(self.source(it.0))));
            all.extend(
                allows(node.other_properties.or(node.unevaluated_properties))
                    .then_some(Evaluated::AllProperties),
            );
        }
        if types & ARRAY != 0 {
            all.extend(
                (!node.prefix_items.is_empty()).then_some(Evaluated::FirstItems(node.prefix_items.len())),
            );
            all.extend((node.contains.is_some() && node.contains_evaluates).then_some(Evaluated::Contained));
            all.extend(allows(node.other_items.or(node.unevaluated_items)).then_some(Evaluated::AllItems));
        }
        all
    }

    /// The `unevaluated` keywords count only in a subschema.
    fn evaluates(self, id: Id, is_subschema: bool, evaluated: Evaluated<'_>) -> bool {
        let node = &self.graph.nodes[id];
        let has_all_properties =
            node.other_properties.is_some() || (is_subschema && node.unevaluated_properties.is_some());
        let has_all_items = node.other_items.is_some() || (is_subschema && node.unevaluated_items.is_some());
        match evaluated {
            Evaluated::Property(name) => has_all_properties || node.properties.contains_key(name),
            Evaluated::Pattern(source) => {
                has_all_properties || node.pattern_properties.iter().any(|it| self.source(it.0) == source)
            }
            Evaluated::AllProperties => has_all_properties,
            Evaluated::FirstItems(count) => has_all_items || node.prefix_items.len() >= count,
            Evaluated::Contained => has_all_items || (node.contains.is_some() && node.contains_evaluates),
            Evaluated::AllItems => has_all_items,
        }
    }

    /// Whether the types, the constants or a required property show that no value of these types matches both nodes.
    fn are_disjoint(
        self,
        pair: [Id; 2],
        mut types: Types,
        depth: usize,
        steps: &mut Steps,
    ) -> Result<bool, TooCostly> {
        let sides = [self.in_place(pair[0], false, steps)?, self.in_place(pair[1], false, steps)?];
        let [left, right] = sides.map(|ids| Vec::from_iter(ids.into_iter().map(|it| &self.graph.nodes[it])));
        left.iter().chain(&right).for_each(|it| types &= it.types);
        let required =
            Vec::from_iter(left.iter().chain(&right).flat_map(|it| &it.required).filter(|_| depth > 0));
        for (one, other) in left.iter().flat_map(|one| right.iter().map(move |other| (one, other))) {
            steps.take(1 + one.values.as_ref().map_or(0, |it| it.len() as u64))?;
            if one
                .values
                .as_ref()
                .zip(other.values.as_ref())
                .is_some_and(|(one, other)| !one.iter().any(|it| other.contains(it)))
            {
                return Ok(true);
            }
            steps.take(required.len() as u64)?;
            for name in &required {
                let schemas = [one, other].map(|node| match node.properties.get(*name) {
                    Some(&id) => id,
                    None if node.pattern_properties.is_empty() => node.other_properties.unwrap_or(ANYTHING),
                    None => ANYTHING,
                });
                if types & OBJECT != 0 && self.are_disjoint(schemas, Types::MAX, depth - 1, steps)? {
                    types &= !OBJECT;
                }
            }
        }
        Ok(types == 0)
    }
}
