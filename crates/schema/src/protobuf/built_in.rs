//! The data types that a schema may import without a reference, because registries have them built in.

use std::sync::LazyLock;

use super::Schema;

pub(super) static TYPES: LazyLock<Schema> = LazyLock::new(|| {
    let files = [
        include_str!("built_in/google.protobuf.proto"),
        include_str!("built_in/google.type.proto"),
        include_str!("built_in/confluent.type.proto"),
    ];
    Schema::link(files.into_iter(), None).expect("the built-in files are valid")
});
