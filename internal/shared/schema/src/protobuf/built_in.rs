//! The data types that a schema may import without a reference, because registries have them built in.

use std::sync::LazyLock;

use super::{Schema, schema::File};

pub(super) static TYPES: LazyLock<Schema> = LazyLock::new(|| {
    let files = [
        include_str!("built_in/google.protobuf.proto"),
        include_str!("built_in/descriptor.proto"),
        include_str!("built_in/confluent.proto"),
        include_str!("built_in/google.type.proto"),
        include_str!("built_in/confluent.type.proto"),
    ];
    Schema::link(files.into_iter().map(File::parse), None).expect("the built-in files are valid")
});

/// Whether clients have this file, and so send no reference for it.
pub(super) fn has_file(name: &str) -> bool {
    ["google/protobuf/", "google/type/", "confluent/"].iter().any(|it| name.starts_with(it))
}
