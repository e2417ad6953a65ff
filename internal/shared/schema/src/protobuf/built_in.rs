//! The data types that a schema may import without a reference, because registries have them built in.

use std::{collections::HashMap, sync::LazyLock};

use super::{Schema, schema::File};

/// The index of `descriptor.proto` among the files of [`TYPES`].
const DESCRIPTOR: usize = 1;

pub(super) static TYPES: LazyLock<Schema> = LazyLock::new(|| {
    let files = [
        include_str!("built_in/google.protobuf.proto"),
        include_str!("built_in/descriptor.proto"),
        include_str!("built_in/confluent.proto"),
        include_str!("built_in/google.type.proto"),
        include_str!("built_in/confluent.type.proto"),
        include_str!("built_in/pb.proto"),
    ];
    Schema::link(files.into_iter().map(File::parse), None).expect("the built-in files are valid")
});

/// Whether clients have this file, and so send no reference for it.
pub(super) fn has_file(name: &str) -> bool {
    ["google/protobuf/", "google/type/", "confluent/"].iter().any(|it| name.starts_with(it))
}

/// The built-in types by the name under which a schema imports them.
pub(super) static FILES: LazyLock<HashMap<String, Vec<&str>>> = LazyLock::new(|| {
    let mut files = HashMap::<_, Vec<_>>::new();
    TYPES.type_names().for_each(|it| files.entry(file_of(it).unwrap_or_default()).or_default().push(it));
    files
});

/// The file in which clients have a built-in type.
pub(super) fn file_of(name: &str) -> Option<String> {
    let index = TYPES.file_of(name)?;
    let (package, local) = name.split_at(name.find(char::is_uppercase)?);
    let stem: String = match local.split('.').next()? {
        _ if index == DESCRIPTOR => "descriptor".into(),
        "Struct" | "Value" | "ListValue" | "NullValue" => "struct".into(),
        "Field" | "Enum" | "EnumValue" | "Option" | "Syntax" => "type".into(),
        "Method" | "Mixin" => "api".into(),
        "Rule" => "meta".into(),
        "TimeZone" => "datetime".into(),
        top @ ("DateTime" | "DayOfWeek" | "LatLng" | "TimeOfDay") => top.into(),
        top if top.ends_with("Value") => "wrappers".into(),
        top => top
            .chars()
            .flat_map(|it| [it.is_uppercase().then_some('_'), Some(it)])
            .flatten()
            .skip(1)
            .collect(),
    };
    let folder = if package == "pb." { "google.protobuf." } else { package }.replace('.', "/");
    Some(format!("{folder}{}.proto", stem.to_lowercase()))
}
