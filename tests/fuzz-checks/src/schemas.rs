//! The invariants for any schema and payload. The input has three parts between form feeds: a schema, another schema,
//! and a payload or its JSON. The other schema serves as an old version, and as an import with the name `other`.

use ottla_schema::{Definition, Direction, Format, Import, SCHEMA_BYTES_MAX, Steps};

/// Reads the input in each format.
pub fn check_schemas(data: &[u8]) {
    let mut parts = data.splitn(3, |&it| it == 0x0c);
    let [text, other, payload] = [(); 3].map(|()| parts.next().unwrap_or_default());
    let [text, other] = [text, other].map(String::from_utf8_lossy);
    let import = [Import { name: "other".into(), text: other.to_string() }];
    for format in [Format::Avro, Format::Protobuf, Format::Json] {
        let old = Definition::parse(format, &other, &[]);
        for imports in [&[][..], &import] {
            let Ok(schema) = Definition::parse(format, &text, imports) else { continue };
            check_forms(&schema, imports);
            check_payload(&schema, payload);
            if let Ok(old) = &old
                && let Some(backward) = is_compatible(&schema, old, Direction::Backward)
            {
                assert_ne!(is_compatible(old, &schema, Direction::Forward), Some(!backward));
            }
        }
    }
}

fn check_forms(schema: &Definition, imports: &[Import]) {
    let parse = |text: &str| {
        (text.len() <= SCHEMA_BYTES_MAX)
            .then(|| Definition::parse(schema.format(), text, imports).expect(text))
    };
    for again in [schema.text()].into_iter().chain(schema.serialized().as_deref()).filter_map(parse) {
        // The serialized form of Protobuf lacks the imports and options that no reference defines, but only once.
        let may_lose = ["import ", "option ", "["].iter().any(|it| schema.normalized().contains(it));
        if again.text() == schema.text() || !may_lose {
            assert_eq!(again.canonical(), schema.canonical());
        } else if let Some(third) = again.serialized().as_deref().and_then(parse) {
            assert_eq!(third.canonical(), again.canonical());
        }
        // As in Java, an Avro schema cannot read itself if an alias of a field is also the name of a field.
        if !schema.normalized().contains("aliases") {
            assert_ne!(is_compatible(&again, schema, Direction::Backward), Some(false));
        }
    }
    if let Some(normalized) = parse(&schema.normalized()) {
        assert_eq!(normalized.normalized(), schema.normalized());
    }
}

fn check_payload(schema: &Definition, payload: &[u8]) {
    let _any_verdicts = (schema.validate(payload), schema.validate_with_formats(payload));
    let decoded = schema.decode(payload, 1 << 16).unwrap_or_default();
    assert!(decoded.len() <= 1 << 16 && !decoded.contains(char::is_control));
    for json in [&*decoded, &String::from_utf8_lossy(payload)] {
        if let Ok(encoded) = schema.encode(json, None) {
            assert_eq!(schema.validate(&encoded), Ok(()), "{json}");
        }
    }
}

fn is_compatible(new: &Definition, old: &Definition, direction: Direction) -> Option<bool> {
    let differences = new.differences(old, direction, &mut Steps::default()).ok()?;
    assert!(differences.len() <= 20);
    Some(differences.is_empty())
}
