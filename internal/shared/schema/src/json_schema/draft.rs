//! The drafts of JSON Schema, and how a schema reveals its draft.

use serde_json::{Map, Value};

/// The keywords whose value maps names to schemas or to other names.
const MAPS: [&str; 7] = [
    "properties",
    "patternProperties",
    "definitions",
    "$defs",
    "dependencies",
    "dependentSchemas",
    "dependentRequired",
];

#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub(super) enum Draft {
    V4,
    V6,
    V7,
    V2019,
    V2020,
}

impl Draft {
    /// The draft in `$schema`, if it is a known one.
    pub fn declared(schema: &Value) -> Option<Self> {
        let address = schema["$schema"].as_str()?;
        [Self::V4, Self::V6, Self::V7, Self::V2019, Self::V2020]
            .into_iter()
            .find(|it| address.contains(it.name()))
    }

    /// The draft of a document without `$schema`, if it has a keyword that draft 7 lacks.
    /// `$defs` proves nothing, because a `$ref` of any draft can point into it.
    pub fn implied(schema: &Value) -> Option<Self> {
        let is_recent = |it: &str| {
            Self::first_with(it) > Self::V7 || matches!(it, "$anchor" | "$dynamicAnchor" | "$recursiveAnchor")
        };
        has_keyword(schema, is_recent).then(|| {
            let is_2019 = has_keyword(schema, |it| it.starts_with("$recursive"))
                && !has_keyword(schema, |it| Self::first_with(it) == Self::V2020);
            if is_2019 { Self::V2019 } else { Self::V2020 }
        })
    }

    /// The draft that introduced a constraint.
    pub fn first_with(keyword: &str) -> Self {
        match keyword {
            "const" | "contains" | "propertyNames" => Self::V6,
            "if" => Self::V7,
            "$recursiveRef"
            | "dependentRequired"
            | "dependentSchemas"
            | "minContains"
            | "maxContains"
            | "unevaluatedItems"
            | "unevaluatedProperties" => Self::V2019,
            "$dynamicRef" | "prefixItems" => Self::V2020,
            _ => Self::V4,
        }
    }

    /// As the address in `$schema` spells it.
    pub fn name(self) -> &'static str {
        match self {
            Self::V4 => "draft-04",
            Self::V6 => "draft-06",
            Self::V7 => "draft-07",
            Self::V2019 => "2019-09",
            Self::V2020 => "2020-12",
        }
    }
}

/// The values that may be schemas or lists of schemas. Unknown keywords count, because a `$ref` can point into them.
pub(super) fn subschemas(schema: &Map<String, Value>) -> impl Iterator<Item = &Value> {
    let is_data = |keyword: &str| matches!(keyword, "const" | "enum" | "default" | "examples");
    schema.iter().filter(move |it| !is_data(it.0)).flat_map(|(keyword, value)| {
        let map = value.as_object().filter(|_| MAPS.contains(&keyword.as_str()));
        map.into_iter().flat_map(Map::values).chain(map.is_none().then_some(value))
    })
}

fn has_keyword(schema: &Value, is_wanted: fn(&str) -> bool) -> bool {
    match schema {
        Value::Array(items) => items.iter().any(|it| has_keyword(it, is_wanted)),
        // An embedded resource with its own draft says nothing about the document.
        Value::Object(object) if !object.contains_key("$id") || Draft::declared(schema).is_none() => {
            object.keys().any(|it| is_wanted(it)) || subschemas(object).any(|it| has_keyword(it, is_wanted))
        }
        _ => false,
    }
}
