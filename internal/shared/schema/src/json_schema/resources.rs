//! Finds the target of a `$ref` in a schema and its references. An address is only a name: nothing is loaded.

use std::{collections::HashMap, ptr};

use percent_encoding::percent_decode_str;
use serde_json::Value;
use url::Url;

use super::draft::{Draft, subschemas};

/// The base of relative names.
const BASE: &str = "registry://schemas/";
/// Each `$id` repeats the address of its parent, which multiplies the memory used.
const ADDRESS_BYTES_MAX: usize = 2048;
const ADDRESSES_BYTES_MAX: usize = 4 << 20;

/// Stands for all meta-schemas. Validators have them built in, so authors give no reference. We do not check such values.
pub(super) static META_SCHEMA: Value = Value::Bool(true);

/// A schema, and the index of the resource that contains it.
pub(super) type Located<'a> = (&'a Value, usize);

#[derive(Default)]
pub(super) struct Resources<'a> {
    pub dynamic_anchors: Vec<(&'a str, Located<'a>)>,
    all: Vec<Resource<'a>>,
    by_address: HashMap<String, usize>,
    by_name: HashMap<&'a str, usize>,
    by_root: HashMap<*const Value, usize>,
    anchors: HashMap<(usize, String), &'a Value>,
    address_bytes: usize,
}

/// A document, or a part of one that has an `$id`.
struct Resource<'a> {
    root: &'a Value,
    address: Url,
    draft: Draft,
}

impl<'a> Resources<'a> {
    /// The first document is the schema, and the others are its references with their names.
    pub fn index(documents: &'a [(&'a str, Value)], infers_drafts: bool) -> Result<Self, String> {
        let mut this = Self::default();
        let base = Url::parse(BASE).map_err(|error| error.to_string())?;
        for (name, root) in documents {
            let draft = Draft::declared(root)
                .or_else(|| Draft::implied(root).filter(|_| infers_drafts))
                .or(this.all.first().map(|it| it.draft))
                .unwrap_or(Draft::V7);
            let resource = this.add(Resource {
                root,
                address: base.join(name).unwrap_or_else(|_| base.clone()),
                draft,
            })?;
            this.by_name.entry(name.trim_end_matches('#')).or_insert(resource);
            this.walk(root, resource)?;
        }
        Ok(this)
    }

    pub fn draft(&self, resource: usize) -> Draft {
        self.all[resource].draft
    }

    /// Locates a schema whose parent is in the resource `outer`.
    pub fn locate(&self, value: &'a Value, outer: usize) -> Located<'a> {
        (value, self.by_root.get(&ptr::from_ref(value)).copied().unwrap_or(outer))
    }

    pub fn resolve(&self, from: usize, reference: &str) -> Option<Located<'a>> {
        let (name, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        let by_address = || self.by_address.get(self.all[from].address.join(name).ok()?.as_str());
        let by_name = || self.by_name.get(name).or_else(|| self.by_name.get(name.strip_prefix("./")?));
        let found = if name.is_empty() {
            Some(&from)
        } else {
            by_address().or_else(by_name).or_else(|| self.by_name.get(reference))
        };
        let Some(&resource) = found else {
            return name
                .split_once("://")?
                .1
                .starts_with("json-schema.org/draft")
                .then_some((&META_SCHEMA, from));
        };
        let mut at = self.locate(self.all[resource].root, resource);
        let fragment = percent_decode_str(fragment).decode_utf8().ok()?;
        if !fragment.is_empty() && !fragment.starts_with('/') {
            return Some((*self.anchors.get(&(at.1, fragment.into()))?, at.1));
        }
        for part in fragment.split('/').skip(1) {
            at = self.locate(at.0.pointer(&format!("/{part}"))?, at.1);
        }
        Some(at)
    }

    fn add(&mut self, resource: Resource<'a>) -> Result<usize, String> {
        let index = self.all.len();
        let address = resource.address.to_string();
        self.address_bytes += address.len();
        if address.len() > ADDRESS_BYTES_MAX || self.address_bytes > ADDRESSES_BYTES_MAX {
            return Err("the addresses in $id are too long".into());
        }
        self.by_address.entry(address).or_insert(index);
        self.by_root.insert(resource.root, index);
        self.all.push(resource);
        Ok(index)
    }

    fn walk(&mut self, value: &'a Value, mut resource: usize) -> Result<(), String> {
        let object = match value {
            Value::Array(items) => return items.iter().try_for_each(|it| self.walk(it, resource)),
            Value::Object(object) => object,
            _ => return Ok(()),
        };
        let draft = Draft::declared(value).unwrap_or(self.draft(resource));
        let is_ignored =
            draft < Draft::V2019 && object.contains_key("$ref") && !ptr::eq(value, self.all[resource].root);
        let id = value[if draft == Draft::V4 { "id" } else { "$id" }]
            .as_str()
            .filter(|_| !is_ignored)
            .unwrap_or_default();
        let (name, fragment) = id.split_once('#').unwrap_or((id, ""));
        if !name.is_empty()
            && let Ok(address) = self.all[resource].address.join(name)
        {
            resource = self.add(Resource { root: value, address, draft })?;
        }
        let dynamic = value["$dynamicAnchor"].as_str().or((value["$recursiveAnchor"] == true).then_some(""));
        self.dynamic_anchors.extend(dynamic.map(|it| (it, (value, resource))));
        for anchor in [Some(fragment), value["$anchor"].as_str(), dynamic].into_iter().flatten() {
            self.anchors.entry((resource, anchor.into())).or_insert(value);
        }
        subschemas(object).try_for_each(|it| self.walk(it, resource))
    }
}
