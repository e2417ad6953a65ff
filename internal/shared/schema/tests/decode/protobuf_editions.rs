//! Protobuf files with an edition.

use ottla_schema::{Definition, Format};

use crate::protobuf_schemas::{check_change, refused};

const PARCEL: &str = include_str!("edition.proto");
/// The output of `protoc` for `edition.proto`.
const DESCRIPTOR: &str = include_str!("edition.base64");

fn parse(text: &str) -> Result<Definition, String> {
    let schema = Definition::parse(Format::Protobuf, text, &[])?;
    schema.check_new().map(|()| schema)
}

#[test]
fn all_forms_have_one_canonical_form_that_never_changes() {
    let schema = parse(PARCEL).unwrap();
    assert_eq!((schema.text(), schema.warnings()), (PARCEL, Vec::new()));
    for text in [PARCEL, DESCRIPTOR, &schema.serialized().unwrap(), &schema.normalized()] {
        let canonical = String::from_utf8(parse(text).unwrap().canonical()).unwrap();
        assert_eq!(canonical, include_str!("edition.canonical.proto"));
    }
}

#[test]
fn features_decide_the_encoding() {
    let json = concat!(
        r#"{"explicit":0,"implicit":0,"packed":[1,2],"expanded":[1,2],"delimited":{"local":true},"#,
        r#""prefixed":{"local":true},"labels":{"k":{"local":true}},"size":"SMALL"}"#
    );
    // Google's library for Python writes these bytes after the index.
    let payload = b"\0\x08\x00\x1a\x02\x01\x02\x20\x01\x20\x02\x2b\x08\x01\x2c\x32\x02\x08\x01\x3a\x07\x0a\x01\x6b\x12\x02\x08\x01\x40\x01";
    for text in [PARCEL, DESCRIPTOR] {
        let schema = parse(text).unwrap();
        assert_eq!(schema.encode(json, None).unwrap(), payload);
        assert_eq!((schema.validate(payload), schema.decode(payload, 1000)), (Ok(()), Ok(json.into())));
        assert_eq!(
            schema.decode(b"\0", 1000).unwrap(),
            r#"{"implicit":0,"packed":[],"expanded":[],"labels":{}}"#
        );
        refused(schema.validate(b"\0\x32\0"), "prefixed.local: it is required");
    }
}

#[test]
fn a_file_can_move_to_an_edition_if_its_encoding_stays() {
    let old = parse("message M { required bool a = 1; optional group G = 2 {} }").unwrap();
    let required = "[features.field_presence = LEGACY_REQUIRED]";
    let group = "[features.message_encoding = DELIMITED]";
    for (g, expected) in [(group, ""), ("", "M.g: it is M.G in the new schema and M.G as a group")] {
        let new =
            format!("edition = '2023'; message M {{ bool a = 1 {required}; G g = 2 {g}; message G {{}} }}");
        check_change(&old, &parse(&new).unwrap(), expected);
    }
}

#[test]
fn the_rules_of_editions_are_checked() {
    for (body, expected) in [
        ("\noptional bool a = 1;", "line 2: editions have no label optional"),
        ("repeated group G = 1 {}", "no groups"),
        ("bool a = 1;\n\nbool b;", "line 3"),
        ("export message N {}", "line 1"),
        ("reserved a; bool a = 1;", "the name is reserved"),
        ("enum E { A = 1; }", "an open enum"),
        ("repeated bool a = 1 [packed = true];", "no option packed"),
        (
            "bool a = 1 [features.field_presence = REQUIRED];",
            "a: features.field_presence has no value REQUIRED",
        ),
        ("bool a = 1 [features.field_presence = IMPLICIT, default = true];", "cannot have a default"),
        ("repeated bool a = 1 [features.field_presence = LEGACY_REQUIRED];", "cannot be required"),
        ("option features.field_presence = IMPLICIT;", "not allowed in MessageOptions"),
    ] {
        refused(parse(&format!("edition = '2023'; message M {{ {body} }}")), expected);
    }
}

#[test]
fn a_damaged_text_is_refused_or_prints_as_valid_text() {
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..200 {
        let mut text = PARCEL.to_owned();
        let at = random.usize(..PARCEL.len() - 8);
        text.replace_range(at..at + random.usize(..8), random.choice(["", "{", "}", ";", "'", "é"]).unwrap());
        if let Ok(schema) = parse(&text) {
            assert_eq!(parse(&schema.normalized()).unwrap().canonical(), schema.canonical(), "{text}");
        }
    }
}
