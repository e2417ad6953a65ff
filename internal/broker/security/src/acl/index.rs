//! The rules for one kind of resources, by name and by principal. A search for a client visits no rule of another principal.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    hash::{BuildHasherDefault, Hasher},
};

use crate::resource::{ANY, Pattern};

pub(super) const ANY_USER: &str = "User:*";

type ByName<T> = HashMap<Box<str>, T, BuildHasherDefault<NameHasher>>;

/// The rules of one name or prefix, by principal. Each list is sorted, and has at least one rule.
#[derive(Clone, Debug)]
pub(super) struct OfName<R>(ByName<Vec<R>>);

impl<R> OfName<R> {
    /// The rules of this principal and of `User:*`.
    pub(super) fn about(&self, principal: &str) -> impl Iterator<Item = &R> {
        [principal, ANY_USER].into_iter().filter_map(|it| self.0.get(it)).flatten()
    }

    /// All rules, each with its principal.
    pub(super) fn all(&self) -> impl Iterator<Item = (&str, &R)> {
        self.0.iter().flat_map(|(principal, rules)| rules.iter().map(move |rule| (&**principal, rule)))
    }
}

#[derive(Clone, Debug)]
pub(super) struct OfKind<R> {
    literal: ByName<OfName<R>>,
    prefixed: ByName<OfName<R>>,
    /// The lengths of the prefixes, with the number of prefixes that have each.
    lengths: BTreeMap<usize, usize>,
    /// For each principal, the names and prefixes under which it has rules.
    names: ByName<BTreeSet<(Pattern, Box<str>)>>,
}

impl<R> Default for OfKind<R> {
    fn default() -> Self {
        Self {
            literal: ByName::default(),
            prefixed: ByName::default(),
            lengths: BTreeMap::new(),
            names: ByName::default(),
        }
    }
}

impl<R: Ord> OfKind<R> {
    pub(super) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    pub(super) fn rules(&self, pattern: Pattern) -> &ByName<OfName<R>> {
        match pattern {
            Pattern::Literal => &self.literal,
            Pattern::Prefixed => &self.prefixed,
        }
    }

    /// The sets of rules that match a name, each with its own name or prefix.
    pub(super) fn of_name<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a str, &'a OfName<R>)> {
        let literal = [ANY, name].into_iter().filter_map(|name| Some((name, self.literal.get(name)?)));
        literal.chain(self.of_prefixes(name))
    }

    /// The sets of rules for the prefixes of a name, each with its prefix.
    pub(super) fn of_prefixes<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a str, &'a OfName<R>)> {
        let prefixes = self.lengths.range(..=name.len()).filter_map(|(len, _)| name.get(..*len));
        prefixes.filter_map(|prefix| Some((prefix, self.prefixed.get(prefix)?)))
    }

    /// The sets of rules in which this principal or `User:*` has a rule. A set may appear twice.
    pub(super) fn of_principal(&self, principal: &str) -> impl Iterator<Item = (Pattern, &str, &OfName<R>)> {
        let names = [principal, ANY_USER].into_iter().filter_map(|it| self.names.get(it)).flatten();
        names.map(|(pattern, name)| (*pattern, &**name, &self.rules(*pattern)[name]))
    }

    pub(super) fn contains(&self, pattern: Pattern, name: &str, principal: &str, rule: &R) -> bool {
        let rules = self.rules(pattern).get(name).and_then(|it| it.0.get(principal));
        rules.is_some_and(|it| it.binary_search(rule).is_ok())
    }

    /// Returns whether the rule is new.
    pub(super) fn insert(&mut self, pattern: Pattern, name: &str, principal: &str, rule: R) -> bool {
        if pattern == Pattern::Prefixed && !self.prefixed.contains_key(name) {
            *self.lengths.entry(name.len()).or_default() += 1;
        }
        self.names.entry(principal.into()).or_default().insert((pattern, name.into()));
        let of_name = self.rules_mut(pattern).entry(name.into()).or_insert_with(|| OfName(ByName::default()));
        let rules = of_name.0.entry(principal.into()).or_insert_with(|| Vec::with_capacity(1));
        let Err(at) = rules.binary_search(&rule) else { return false };
        rules.insert(at, rule);
        true
    }

    /// Returns whether the rule existed.
    pub(super) fn remove(&mut self, pattern: Pattern, name: &str, principal: &str, rule: &R) -> bool {
        let Some(OfName(of_name)) = self.rules_mut(pattern).get_mut(name) else { return false };
        let Some(rules) = of_name.get_mut(principal) else { return false };
        let Ok(at) = rules.binary_search(rule) else { return false };
        rules.remove(at);
        rules.shrink_to(2 * rules.len());
        if rules.is_empty() {
            of_name.remove(principal);
            of_name.shrink_to(4 * of_name.len());
            if of_name.is_empty() {
                self.remove_name(pattern, name);
            }
            self.remove_name_of(principal, pattern, name);
        }
        true
    }

    fn remove_name(&mut self, pattern: Pattern, name: &str) {
        self.rules_mut(pattern).remove(name);
        if pattern == Pattern::Prefixed
            && let Some(count) = self.lengths.get_mut(&name.len())
        {
            *count -= 1;
            if *count == 0 {
                self.lengths.remove(&name.len());
            }
        }
    }

    fn remove_name_of(&mut self, principal: &str, pattern: Pattern, name: &str) {
        let Some(names) = self.names.get_mut(principal) else { return };
        names.remove(&(pattern, name.into()));
        if names.is_empty() {
            self.names.remove(principal);
        }
    }

    fn rules_mut(&mut self, pattern: Pattern) -> &mut ByName<OfName<R>> {
        match pattern {
            Pattern::Literal => &mut self.literal,
            Pattern::Prefixed => &mut self.prefixed,
        }
    }
}

/// FNV-1a, which takes half the time of the standard hasher for short names. That one resists names that were chosen to
/// collide, but only administrators choose the names in permissions.
pub(super) struct NameHasher(u64);

impl Default for NameHasher {
    fn default() -> Self {
        Self(0xcbf2_9ce4_8422_2325)
    }
}

impl Hasher for NameHasher {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_visits_no_rule_of_another_principal() {
        let mut index = OfKind::default();
        let mut rules = vec![(Pattern::Literal, "fleet".to_owned(), ANY_USER.to_owned(), -1)];
        for user in 0..1000 {
            let principal = format!("User:{user}");
            for (pattern, name) in [
                (Pattern::Literal, "fleet"),
                (Pattern::Literal, ANY),
                (Pattern::Prefixed, "fl"),
                (Pattern::Prefixed, &*principal),
            ] {
                rules.push((pattern, name.to_owned(), principal.clone(), user));
            }
        }
        for (pattern, name, principal, rule) in &rules {
            assert!(index.insert(*pattern, name, principal, *rule));
        }
        let visited = index.of_name("fleet").flat_map(|(_, rules)| rules.about("User:7"));
        assert_eq!(Vec::from_iter(visited.copied()), [7, 7, -1, 7]);
        assert_eq!(index.of_principal("User:7").count(), 5);

        for (pattern, name, principal, rule) in &rules {
            assert!(index.remove(*pattern, name, principal, rule));
        }
        assert!(index.is_empty() && index.lengths.is_empty());
        assert!(index.literal.is_empty() && index.prefixed.is_empty());
    }
}
