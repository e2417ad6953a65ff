//! Combines the metadata and the rules of a new schema with those of its subject. Clients run the rules; the registry only keeps them.

use serde_json::Value;

use crate::{
    index::Index,
    rows::{RULE_LISTS, Schema},
};

/// The property in which Confluent's tools repeat the number of a version. Their deserializers trust it.
const VERSION_PROPERTY: &str = "confluent:version";
/// The most bytes of JSON in metadata, in rules, and in the configuration of a subject.
pub(crate) const CONTRACT_BYTES_MAX: usize = 64 << 10;

impl Schema {
    /// A schema without metadata or rules inherits those of the latest version. Otherwise a serializer that registers its plain schema
    /// would remove a rule, such as one that encrypts a field.
    pub(crate) fn inherit(&mut self, latest: Option<&Schema>, index: &Index, subject: &str) {
        let combine = |own: Option<Value>, inherited: Option<&Value>, [below, above]: [&str; 2]| {
            let own = own.or_else(|| inherited.cloned());
            let layers = [index.config(subject, below).cloned(), own, index.config(subject, above).cloned()];
            layers.into_iter().flatten().reduce(merged)
        };
        let (metadata, rules) =
            latest.map_or((None, None), |it| (it.metadata.as_ref(), it.rule_set.as_ref()));
        self.metadata = combine(self.metadata.take(), metadata, ["defaultMetadata", "overrideMetadata"]);
        self.rule_set = combine(self.rule_set.take(), rules, ["defaultRuleSet", "overrideRuleSet"]);
    }

    pub(crate) fn stated_version(&self) -> Option<i32> {
        self.property(VERSION_PROPERTY)?.parse().ok()
    }

    /// Corrects the stated version, if there is one.
    pub(crate) fn state_version(&mut self, number: i32) {
        if let Some(stated) =
            self.metadata.as_mut().and_then(|it| it.get_mut("properties")?.get_mut(VERSION_PROPERTY))
        {
            *stated = number.to_string().into();
        }
    }

    /// The metadata without the stated version, which a producer does not know.
    pub(crate) fn lasting_metadata(&self) -> Option<Value> {
        let mut metadata = self.metadata.clone()?;
        if metadata
            .get_mut("properties")
            .and_then(|it| it.as_object_mut()?.remove(VERSION_PROPERTY))
            .is_none()
        {
            return Some(metadata);
        }
        remove_empty_fields(&mut metadata);
        Some(metadata).filter(|it| it.as_object().is_some_and(|fields| !fields.is_empty()))
    }

    pub(crate) fn has_rule(&self, kind: &str) -> bool {
        let lists = RULE_LISTS.iter().filter_map(|list| self.rule_set.as_ref()?[list].as_array());
        lists.flatten().any(|rule| rule["type"] == kind)
    }

    pub(crate) fn property(&self, name: &str) -> Option<&str> {
        self.metadata.as_ref()?["properties"][name].as_str()
    }
}

/// Removes the fields that are null or empty, which only some clients send.
pub(crate) fn remove_empty_fields(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(remove_empty_fields),
        Value::Object(fields) => fields.retain(|_, value| {
            remove_empty_fields(value);
            match value {
                Value::Null => false,
                Value::Array(items) => !items.is_empty(),
                Value::Object(fields) => !fields.is_empty(),
                _ => true,
            }
        }),
        _ => {}
    }
}

/// The upper value wins. In a list, a rule replaces the one with its name.
fn merged(lower: Value, upper: Value) -> Value {
    match (lower, upper) {
        (Value::Object(mut fields), Value::Object(upper)) => {
            for (name, value) in upper {
                let field = fields.entry(name).or_insert(Value::Null);
                *field = merged(field.take(), value);
            }
            fields.into()
        }
        (Value::Array(mut items), Value::Array(upper)) => {
            let name = |item: &Value| item.get("name").unwrap_or(item).to_string();
            let replaced: std::collections::HashSet<_> = upper.iter().map(name).collect();
            items.retain(|item| !replaced.contains(&name(item)));
            items.extend(upper);
            items.into()
        }
        (_, upper) => upper,
    }
}
