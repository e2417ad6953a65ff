//! Registering Protobuf schemas: checks, identity, compatibility, validation and encoding.

use base64::{Engine, engine::general_purpose::STANDARD};
use ottla_schema::{Definition, Direction, Format, Import, Steps, TooCostly};
use prost::Message;
use prost_types::FileDescriptorProto;

const ORDER: &str = include_str!("order.proto");
/// The output of `protoc` for `order.proto`.
const DESCRIPTOR: &str = include_str!("order.base64");

fn parse(text: &str) -> Definition {
    Definition::parse(Format::Protobuf, text, &[]).unwrap()
}

/// A file with one message. It is proto2 if it has a required field.
fn message(body: &str) -> String {
    let syntax = if body.contains("required") { 2 } else { 3 };
    format!(
        "syntax = 'proto{syntax}'; import 'google/protobuf/any.proto'; message M {{ {body} }} enum E {{ A = 0; }}"
    )
}

fn descriptor(text: &str) -> FileDescriptorProto {
    FileDescriptorProto::decode(&STANDARD.decode(text.trim()).unwrap()[..]).unwrap()
}

#[track_caller]
pub fn refused<T: std::fmt::Debug>(result: Result<T, String>, expected: &str) {
    let error = result.expect_err(expected);
    assert!(error.contains(expected), "{error:?} lacks {expected:?}");
}

/// `expected` is a part of the first difference, or empty for a compatible change.
#[track_caller]
pub fn check_change(old: &Definition, new: &Definition, expected: &str) {
    let compare =
        |new: &Definition, old, direction| new.differences(old, direction, &mut Steps::default()).unwrap();
    let found = compare(new, old, Direction::Backward);
    let first = found.first().map(ToString::to_string).unwrap_or_default();
    assert!(
        first.contains(expected) && found.is_empty() == expected.is_empty(),
        "{} to {}: {found:?}",
        old.text(),
        new.text()
    );
    assert_eq!(compare(old, new, Direction::Forward).len(), found.len());
    assert_eq!(compare(new, new, Direction::Backward), []);
}

#[test]
fn all_forms_of_a_schema_are_the_same() {
    let schema = parse(ORDER);
    let windows = format!("\u{feff}{}", ORDER.replace('\n', "\r\n"));
    assert_eq!(parse(&windows).text(), ORDER);
    for text in [DESCRIPTOR, parse(DESCRIPTOR).text(), &schema.serialized().unwrap(), &schema.normalized()] {
        assert_eq!(parse(text).normalized(), schema.normalized());
        assert_eq!(parse(text).canonical(), schema.canonical());
    }
    assert_ne!(parse(&ORDER.replace("PII", "OPEN")).canonical(), schema.canonical());
}

#[test]
fn the_canonical_form_never_changes() {
    assert_eq!(String::from_utf8(parse(ORDER).canonical()).unwrap(), include_str!("order.canonical.proto"));
}

#[test]
fn descriptors_equal_those_of_protoc() {
    for text in [ORDER, DESCRIPTOR] {
        assert_eq!(
            descriptor(&parse(text).serialized().unwrap()).message_type,
            descriptor(DESCRIPTOR).message_type
        );
    }
}

#[test]
fn defaults_groups_and_extensions_survive_printing() {
    let schema = parse(&message(
        r"required bytes a = 1 [default = '\xff']; optional float b = 2 [default = -inf];
        repeated group G = 3 { optional string s = 1 [default = 'é\n']; }
        extensions 9; extend M { optional E e = 9; }",
    ));
    assert_eq!(parse(&schema.serialized().unwrap()).serialized(), schema.serialized());
}

#[test]
fn printers_may_move_maps_and_spell_out_their_entries() {
    let canonical = |body| parse(&message(body)).canonical();
    let entry = "repeated AEntry a = 1;
        message AEntry { option map_entry = true; string key = 1; E value = 2; } message N {}";
    assert_eq!(canonical("message N {} map<string, E> a = 1;"), canonical(entry));
    assert_ne!(canonical("message N {} message O {}"), canonical("message O {} message N {}"));
}

#[test]
fn invalid_schemas_are_refused() {
    for (body, expected) in [
        ("\nint32 a;", "line 2"),
        ("N a = 1;", "M.a: the type N is not defined"),
        ("E a = 1; E a = 2;", "defined twice"),
        ("E a = 1; E b = 1;", "M.b: a has the number 1"),
        ("reserved 1 to 3; E a = 3;", "3 is reserved"),
        ("reserved 'a'; E a = 1;", "name is reserved"),
        ("enum F { B = 1; }", "must be 0"),
        ("enum F {}", "needs a value"),
        ("enum F { B = 0; C = 0; }", "number 0 already"),
        ("required E a = 1 [default = B];", "the default"),
        ("string a = 1 [packed = true];", "packed"),
        (&"message N {".repeat(1000), "line 1"),
    ] {
        refused(Definition::parse(Format::Protobuf, &message(body), &[]), expected);
    }
    let crowded = STANDARD.encode(b"\x22\0".repeat(150_000));
    for (text, expected) in [
        (" ", "empty"),
        ("nonsense", "neither"),
        ("edition = '2022';", "2023 or 2024"),
        (&crowded, "too many"),
    ] {
        refused(Definition::parse(Format::Protobuf, text, &[]), expected);
    }
}

#[test]
fn options_need_no_declaration_and_may_be_deep() {
    let schema = parse("import 'lint.proto'; option (lint).level = 3;");
    assert!(schema.normalized().contains("option (lint).level = 3;"));
    assert!(descriptor(&schema.serialized().unwrap()).dependency.is_empty());
    let head = message("M m = 1;") + "extend google.protobuf.FileOptions { M m = 5000; }";
    for depth in [30, 5000] {
        let schema =
            parse(&format!("{head} option (m) = {{ {} {} }};", "m {".repeat(depth), "}".repeat(depth)));
        assert_eq!(parse(&schema.normalized()).canonical(), schema.canonical());
    }
}

#[test]
fn the_spellings_of_protoc_and_of_other_registries_are_accepted() {
    let file = |body: &str| {
        format!(
            "import 'confluent/meta.proto'; // it's = [\n /* \" */ message M {{ {body} }}
            extend google.protobuf.MessageOptions {{ repeated double d = 5000; optional M m = 5001; }}"
        )
    };
    for (rare, usual) in [
        (
            "optional bool a = 1 [(confluent.field_meta).tags = ['a,]', 'b'], deprecated = true];",
            "optional bool a = 1 [deprecated = true, (confluent.field_meta) = { tags: ['a,]', 'b'] }];",
        ),
        (
            "option (confluent.message_meta).rules = [{ name: 'a', doc: 'b' },\n{ name: 'c' }]; option (d) = [1];",
            "option (confluent.message_meta) = { rules { name: 'a' doc: 'b' } rules { name: 'c' } }; option (d) = 1;",
        ),
        (
            "option (d) = -inf; option (m) = { a: -inf }; optional double a = 1 [default = -inf];",
            "option (d) = -1e999; option (m) = { a: -inf }; optional double a = 1 [default = -inf];",
        ),
        ("extensions 5 [verification = UNVERIFIED];", "extensions 5 to 5 [verification = UNVERIFIED];"),
        (
            r"option (confluent.message_meta).doc = '\d\.\'\\d\n';",
            r"option (confluent.message_meta).doc = '\\d\\.\'\\d\n';",
        ),
    ] {
        let schema = parse(&file(rare));
        let expected = parse(&file(usual));
        assert_eq!((schema.text(), schema.normalized()), (&*file(rare), expected.normalized()));
        assert_eq!(parse(&schema.serialized().unwrap()).canonical(), expected.canonical());
    }
    refused(Definition::parse(Format::Protobuf, &file("option (d) = [1,\n2];\nbool;"), &[]), "line 4");
    // Only the value of an option may be a list.
    for invalid in
        [file("optional bool a = [1];"), file("enum E { A = [0]; }"), "syntax = ['proto3'];".into()]
    {
        refused(Definition::parse(Format::Protobuf, &invalid, &[]), "'['");
    }
    let repeating = format!("option ({}) = [{}1];", "d".repeat(100_000), "1,".repeat(100_000));
    refused(Definition::parse(Format::Protobuf, &repeating, &[]), "line 1");
}

#[test]
fn an_optional_field_leaves_its_name_with_an_underscore_to_another() {
    let schema = parse(&message("optional string id = 1; string _id = 2;"));
    assert_eq!(descriptor(&schema.serialized().unwrap()).message_type[0].oneof_decl[0].name(), "X_id");
    assert_eq!(parse(&schema.serialized().unwrap()).canonical(), schema.canonical());
}

#[test]
fn imported_types_are_checked_and_compared() {
    let with = |import: &str, of: &str| {
        let imports =
            [("n", format!("message N {{ optional {of} x = 1; }}")), ("via", format!("{import} 'n';"))];
        Definition::parse(
            Format::Protobuf,
            "import 'via'; message M { optional N n = 1; }",
            &imports.map(|(name, text)| Import { name: name.into(), text }),
        )
    };
    refused(with("import", "bool"), "not imported");
    check_change(&with("import public", "bool").unwrap(), &with("import public", "float").unwrap(), "N.x");
}

fn with_imports(text: &str, imports: &[(&str, &str)]) -> Definition {
    let imports: Vec<_> = imports.iter().map(|it| Import { name: it.0.into(), text: it.1.into() }).collect();
    Definition::parse(Format::Protobuf, text, &imports).unwrap()
}

/// `expected` is a part of the only line, or empty if there must be none.
#[track_caller]
fn check_lines(lines: &[impl ToString], expected: &str) {
    let lines: Vec<_> = lines.iter().map(ToString::to_string).collect();
    assert!(
        lines.len() == usize::from(!expected.is_empty()) && lines.concat().contains(expected),
        "{lines:?} for {expected:?}"
    );
}

#[test]
fn an_imported_type_may_change_its_package() {
    let with = |package: &str, name: &str, field: &str| {
        let import = format!("package {package}; message {name} {{ optional {field} = 1; }}");
        with_imports(
            &format!("import 'a'; message M {{ optional {package}.{name} n = 1; }}"),
            &[("a", &import)],
        )
    };
    let old = with("v1", "N", "int64 cents");
    for (new, difference, risk) in [
        (with("shop.v2", "N", "int64 cents"), "", ""),
        (with("v2", "N", "int64 euros"), "", "v2.N.euros: it gets the values of cents"),
        (with("v2", "N", "string cents"), "v2.N.cents: it is string", ""),
        (with("v2", "O", "int64 cents"), "M.n: it is v2.O", ""),
    ] {
        check_change(&old, &new, difference);
        check_lines(&new.risks(&old, &mut Steps::default()).unwrap(), risk);
    }
}

#[test]
fn a_compatible_change_that_loses_values_is_a_risk() {
    for (old, new, expected) in [
        ("int32", "int64", ""),
        ("E", "int32", ""),
        ("string", "repeated bytes", ""),
        ("int64", "int32", "M.a: int32 cannot hold"),
        ("int32", "uint64", "M.a: uint64 cannot hold"),
        ("bytes", "string", "M.a: string cannot hold"),
        ("repeated string", "string", "M.a: it is a list only in the old schema"),
    ] {
        let [old, new] = [old, new].map(|it| parse(&message(&format!("{it} a = 1;"))));
        check_lines(&new.risks(&old, &mut Steps::default()).unwrap(), expected);
    }
}

#[test]
fn a_schema_that_clients_cannot_load_parses_but_is_refused_as_a_new_one() {
    let library = "message N { extensions 20 to 29, 5 to 9; } enum One { ONE = 1; }";
    for (syntax, body, expected) in [
        (3, "message N {}", "N: both the schema and a define"),
        (3, "enum E { ONE = 0; }", "ONE: both the schema and a define"),
        (3, "enum E { A = 0; } enum F { A = 0; }", "A: the schema defines the name twice"),
        (
            3,
            "package google.protobuf; import 'google/protobuf/any.proto'; message Any {}",
            "any.proto define",
        ),
        (3, "package google.protobuf; message Any {}", ""),
        (3, "message M { bool a_b = 1; bool aB = 2; }", "M: a_b and aB have the same JSON name"),
        (3, "message M { One a = 1; }", "M.a: the field has implicit presence"),
        (3, "message M { map<bool, bool> a = 1; AEntry b = 2; }", "M.b: only a map"),
        (3, "message M { option map_entry = true; float key = 1; bool value = 2; }", "the key of a map"),
        (3, "option features.field_presence = EXPLICIT;", "only a file with an edition"),
        (2, "message M { map<bool, One> a = 1; }", "an enum in a map"),
        (2, "message M { option message_set_wire_format = true; optional N a = 1; }", "a message set"),
        (2, "extend N { optional N a = 5; optional N b = 29; }", ""),
        (2, "extend N { optional N a = 10; }", "a: N has no extension range"),
        (2, "extend N { optional N a = 5; optional N b = 5; }", "b: another extension"),
    ] {
        let schema =
            with_imports(&format!("syntax = 'proto{syntax}'; import 'a'; {body}"), &[("a", library)]);
        check_lines(schema.check_new().err().as_slice(), expected);
    }
    refused(with_imports("import 'a';", &[("a", library), ("b", library)]).check_new(), "both b and a");
    // Two references may need different versions of one file.
    assert_eq!(with_imports("import 'a';", &[("a", library), ("a", "message N {}")]).check_new(), Ok(()));
}

#[test]
fn doubtful_and_unchecked_parts_get_a_warning() {
    for (text, expected) in [
        (ORDER, ""),
        ("import 'google/type/latlng.proto'; import 'google/protobuf/go_features.proto';", ""),
        ("import 'google/protobuf/time.proto';", "has no reference"),
        ("import 'buf/validate/validate.proto';", "does not check the rules"),
        (&message("google.protobuf.FieldMask a = 1;"), "import google/protobuf/field_mask.proto"),
        (&message("bool a = 19000;"), "M.a: protoc refuses"),
        (&message("required bool a_b = 1; required bool aB = 2;"), "the same JSON name"),
        ("message M { extensions 1 to 2; } extend M { optional M a = 1; }", "a: the broker neither checks"),
        ("edition = '2023'; option features.presence = IMPLICIT;", "a feature is unknown"),
    ] {
        let schema = with_imports(text, &[("buf/validate/validate.proto", "package buf.validate;")]);
        assert_eq!(schema.check_new(), Ok(()));
        check_lines(&schema.warnings(), expected);
    }
}

#[test]
fn types_change_only_within_their_group() {
    let groups = [
        "int32 int64 uint32 uint64 bool E",
        "sint32 sint64",
        "fixed32 sfixed32",
        "fixed64 sfixed64",
        "string bytes",
        "float",
        "double",
        "M",
        "google.protobuf.Any",
    ];
    let all: Vec<_> = groups
        .iter()
        .flat_map(|group| group.split(' ').map(move |it| (group, parse(&message(&format!("{it} a = 1;"))))))
        .collect();
    for (a, old) in &all {
        for (b, new) in &all {
            check_change(old, new, if a == b { "" } else { "M.a: it is" });
        }
    }
}

#[test]
fn each_rule_of_compatibility() {
    let apart = "E a = 1; E b = 2;";
    let together = "oneof o { E a = 1; E b = 2; }";
    for (old, new, expected) in [
        (apart, "optional E c = 1; optional E d = 3; message N {}", ""),
        ("optional E a = 1;", "E a = 1;", ""),
        ("message N {}", "", "M.N: the new schema lacks"),
        ("", "required E a = 1;", "only the new schema requires"),
        ("required E a = 1;", "", "lacks this required"),
        ("map<string, E> a = 1;", "", ""),
        ("map<string, E> a = 1;", "map<string, int64> b = 1;", ""),
        ("map<string, E> a = 1;", "map<string, M> a = 1;", "value"),
        ("repeated E a = 1;", "E a = 1;", "repeats"),
        ("repeated string a = 1;", "string a = 1;", ""),
        ("E a = 1;", together, ""),
        (together, "oneof p { E a = 1; E b = 2; E c = 3; }", ""),
        (apart, together, "M.b: it shares"),
        ("oneof o { E a = 1; } E b = 2;", together, "M.b: it shares"),
        (together, "oneof o { E a = 1; }", "M.b: only the old"),
        (together, "oneof p { E a = 1; }", "M.b: only the old"),
        (together, "", ""),
        (together, "oneof o { E a = 1; } E b = 2;", ""),
        (together, "oneof o { E a = 1; } oneof p { E b = 2; }", ""),
        ("oneof o { E a = 1; } oneof p { E b = 2; }", together, "M.b: it shares the oneof o with a"),
        ("optional E a = 1;", "repeated E a = 1;", ""),
        ("google.type.Decimal a = 1;", "confluent.type.Decimal a = 1;", "M.a: it is"),
    ] {
        check_change(&parse(&message(old)), &parse(&message(new)), expected);
    }
    check_change(&parse("package a;"), &parse("package b;"), "keep the package");
    let schema = parse(ORDER);
    let mut steps = Steps::default();
    steps.take(Steps::MAX - 5).unwrap();
    assert_eq!(schema.differences(&schema, Direction::Backward, &mut steps), Err(TooCostly));
}

#[test]
fn values_survive_a_round_trip() {
    for (of, json) in [
        ("int32", "-1"),
        ("sint64", r#""-9223372036854775808""#),
        ("fixed64", r#""18446744073709551615""#),
        ("sfixed32", "-2"),
        ("float", "0.1"),
        ("repeated double", r#"["NaN","-Infinity",-0.0,0.9999999999999999,2.638344616030823e-256]"#),
        ("bytes", r#""+/8=""#),
        ("optional bool", "false"),
        ("repeated E", r#"["A",7]"#),
        ("map<bool, string>", r#"{"false":"","true":"é"}"#),
        ("google.protobuf.Timestamp", r#""1969-12-31T23:59:59.500Z""#),
        ("google.protobuf.Duration", r#""-1.500s""#),
        ("google.protobuf.Struct", r#"{"k":[null,1.5,"",false,{}]}"#),
        ("google.protobuf.Int32Value", "0"),
        ("google.protobuf.FieldMask", r#""a,b""#),
        ("google.protobuf.Any", r#"{"@type":"x/M","a":{"@type":"x/N","value":"YWJj"}}"#),
        ("confluent.type.Decimal", r#""-1.20""#),
    ] {
        let schema = parse(&message(&format!("{of} a = 1;")));
        let json = format!(r#"{{"a":{json}}}"#);
        let payload = schema.encode(&json, None).unwrap();
        assert_eq!((schema.validate(&payload), schema.decode(&payload, 1000)), (Ok(()), Ok(json)));
    }
}

#[test]
fn encoding_takes_json_names_and_names_the_wrong_field() {
    let schema = parse(ORDER);
    assert_eq!(
        schema.encode(r#"{"orderId":-2,"sizes":["L",0],"tip":null}"#, None).unwrap(),
        b"\0\x12\x02\x01\0\x48\x03"
    );
    for (json, expected) in [
        (r#"{"lines":{"1":{"x":1}}}"#, "lines.1.x: shop.Order.Line has no"),
        (r#"{"sizes":["L","XL"]}"#, "sizes[1]"),
        (r#"{"cash":2147483648}"#, "of int32"),
        (r#"{"cash":1,"card":true}"#, "only one"),
        ("[]", "an object"),
    ] {
        refused(schema.encode(json, None), expected);
    }
    refused(schema.encode("{}", Some("Other")), "it has shop.Order");
}

#[test]
fn indexes_may_count_map_entries_or_not() {
    let schema = parse(ORDER);
    assert_eq!(schema.encode(r#"{"text":"a"}"#, Some("Order.Note")).unwrap(), b"\x04\0\x02\x0a\x01a");
    for payload in [b"\x04\0\x02\x0a\x01a", b"\x04\0\x04\x0a\x01a"] {
        assert_eq!(schema.decode(payload, 100).unwrap(), r#"{"text":"a"}"#);
    }
}

#[test]
fn validation_names_the_field() {
    let schema = parse(&message("optional M m = 1; optional group G = 2 { required string s = 3; }"));
    assert_eq!(schema.encode(r#"{"g":{"s":""}}"#, None).unwrap(), b"\0\x13\x1a\0\x14");
    assert_eq!(schema.validate(b"\0\x13\x1a\0\x14\x78\x01"), Ok(()));
    refused(schema.validate(b"\0\x0a\x02\x13\x14"), "m.g.s: it is required");
    refused(schema.validate(b"\0\x13\x1a\x01\xff\x14"), "g.s: a string is not UTF-8");
    refused(schema.validate(b"\0\x08\x01"), "m: it is not of the type M");
    refused(schema.validate(b"\0\x0a\x05"), "too early");
    let deep = (0..300).fold(vec![0x78, 0], |it, _| it.encode_to_vec());
    refused(schema.validate(&[vec![0], deep].concat()), "too deeply");
}

#[test]
fn a_damaged_descriptor_is_refused_or_prints_as_valid_text() {
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..200 {
        let mut bytes = STANDARD.decode(DESCRIPTOR.trim()).unwrap();
        *random.choice(&mut bytes).unwrap() ^= 1 << random.u8(..8);
        if let Ok(schema) = Definition::parse(Format::Protobuf, &STANDARD.encode(bytes), &[]) {
            assert_eq!(parse(&schema.normalized()).canonical(), schema.canonical());
        }
    }
}
