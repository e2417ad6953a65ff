//! Decides when two schemas are the same. The store keeps these hashes, so their inputs must never change.

use aws_lc_rs::digest::{Context, SHA256};
use md5::{Digest as _, Md5};
use serde_json::Value;

use crate::{
    digest::Digest,
    rows::{Identity, RULE_LISTS, Reference, Schema, to_json},
};

/// The fields that a GUID covers, in the order in which Confluent's registry hashes them.
const METADATA_FIELDS: [&str; 3] = ["tags", "properties", "sensitive"];
const RULE_FIELDS: [&str; 11] =
    ["name", "doc", "kind", "mode", "type", "tags", "params", "expr", "onSuccess", "onFailure", "disabled"];

impl Schema {
    /// Takes the canonical forms of the schema as it is, and after normalisation.
    pub(crate) fn identity(&self, canonical: &[u8], normalized: &[u8]) -> Identity {
        Identity {
            format: self.schema_type,
            guid: self.guid(),
            fingerprint: self.fingerprint(canonical),
            normalized: self.fingerprint(normalized),
        }
    }

    pub(crate) fn guid(&self) -> Digest {
        let mut hash = Md5::new_with_prefix(&self.schema);
        for Reference { name, subject, version } in &self.references {
            hash.update([name.as_bytes(), subject.as_bytes(), &version.to_be_bytes()].concat());
        }
        if let Some(metadata) = &self.metadata {
            hash.update([1]);
            METADATA_FIELDS.iter().for_each(|field| add_texts(&mut hash, &metadata[field]));
        }
        if let Some(rules) = &self.rule_set {
            hash.update([1]);
            for rule in RULE_LISTS.iter().filter_map(|list| rules[list].as_array()).flatten() {
                RULE_FIELDS.iter().for_each(|field| add_texts(&mut hash, &rule[field]));
            }
        }
        Digest(hash.finalize().into())
    }

    /// The order of references means nothing, and clients differ in it.
    pub(crate) fn fingerprint(&self, canonical: &[u8]) -> Digest {
        let mut references = Vec::from_iter(&self.references);
        references.sort();
        let mut hash = Context::new(&SHA256);
        hash.update(
            to_json(&(self.schema_type, references, self.lasting_metadata(), &self.rule_set)).as_bytes(),
        );
        hash.update(canonical);
        let hash = hash.finish();
        Digest(std::array::from_fn(|at| hash.as_ref()[at]))
    }
}

fn add_texts(hash: &mut Md5, value: &Value) {
    match value {
        Value::Null => {}
        Value::Bool(flag) => hash.update([u8::from(*flag)]),
        Value::Number(number) => hash.update(number.to_string()),
        Value::String(text) => hash.update(text),
        Value::Array(items) => items.iter().for_each(|item| add_texts(hash, item)),
        Value::Object(fields) => fields.iter().for_each(|(name, value)| {
            hash.update(name);
            add_texts(hash, value);
        }),
    }
}
