//! The derive macro of `ottla-protocol`. From the attributes of a struct's fields, it generates the code that
//! decodes, encodes and measures the struct in every version.
//!
//! The module `spec` parses the attributes, and `generate` creates the code. The encoding of the types
//! (strings, arrays, null) is defined by the `Wire` trait in `ottla-protocol`.

#![warn(missing_docs)]

mod generate;
mod spec;

use proc_macro::TokenStream;
use syn::{DeriveInput, parse_macro_input};

/// Makes a struct a part of the Kafka protocol. It implements `Wire`, `Nullable` and `Default`, and for a
/// complete message also `Message` and `Request` or `Response`.
///
/// The fields must have the same order as in the encoding. The last one is `unknown_tagged_fields:
/// TaggedFields`.
///
/// A struct that is a complete message has one `#[kafka(…)]` with these attributes. A struct that is a part
/// of a message has none; its version is that of the message.
///
/// * `request = PRODUCE, response = ProduceResponse, versions = "3-13"`: a request. `PRODUCE` is the constant
///   of its `ApiKey`, which also determines the first flexible version.
/// * `response_to = ProduceRequest`: the response to that request, in the same versions.
/// * `data, versions = "0-3", flexible = "2+"`: any other data, such as a header. Without `flexible`, no
///   version is flexible.
///
/// A field can have one `#[kafka(…)]` with these attributes. Versions have the same format as in Kafka's
/// schemas: `"3+"`, `"3-12"` or `"3"`.
///
/// * `versions = "…"`: the versions that have the field; all versions by default.
/// * `nullable = "…"`: for an `Option`, the versions that allow null; all versions by default.
/// * `tagged = "…", tag = 0`: the versions in which it is a tagged field, and its tag.
/// * `default = …`: the value in versions without the field; `Default::default()` if omitted.
/// * `ignorable`: versions without the field drop its value silently. Otherwise, encoding a value other than
///   the default in such a version is an error.
/// * `never_flexible`: the field keeps its old encoding in flexible versions too.
#[proc_macro_derive(Message, attributes(kafka))]
pub fn derive_message(input: TokenStream) -> TokenStream {
    let input = parse_macro_input!(input as DeriveInput);
    spec::Struct::parse(&input)
        .map(|parsed| generate::code(&parsed))
        .unwrap_or_else(|error| error.to_compile_error())
        .into()
}
