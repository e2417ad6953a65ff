//! Random JSON Schemas without `$schema`: a record keeps its value through decoding and encoding, and a wrong one is refused.

use fastrand::Rng;
use ottla_schema::{Definition, Format};
use serde_json::{Value, json};

/// A schema, a record that fits it, and one that does not. Records are text, so that numbers keep their digits.
fn case(random: &mut Rng, depth: u32) -> (Value, String, String) {
    let text =
        String::from_iter((0..random.usize(..8)).filter_map(|_| {
            random.choice(['a', ' ', '"', '\\', '\n', '\0', '\u{7f}', '\u{202e}', 'é', '😀'])
        }));
    let quoted = json!(text).to_string();
    let number = random.i64(..);
    if depth == 0 {
        let (schema, good, bad) = match random.u8(..6) {
            0 => (json!({"type": "integer"}), random.i128(..).to_string(), "0.5"),
            1 => (json!({"type": "number"}), format!("{number}.10e-{}", random.u8(..)), "true"),
            2 => (json!({"enum": [number, text]}), number.to_string(), "[]"),
            3 => (json!({"maxLength": text.chars().count()}), quoted, r#""too long a text""#),
            4 => (json!({"pattern": r"^(?!\.$)-?\d*\.?\d*$"}), format!(r#""{number}.50""#), r#"".""#),
            _ => (json!({"type": "boolean"}), random.bool().to_string(), "0"),
        };
        return (schema, good, bad.into());
    }
    let [(schema, good, bad), (second, other, _)] = [(); 2].map(|()| case(random, depth - 1));
    let (schema, before, after) = match random.u8(..4) {
        0 => (json!({"items": schema}), format!("[ {good},\n"), "]"),
        1 => (json!({"prefixItems": [second, schema], "items": false}), format!("[{other}, "), "]"),
        2 => (json!({"anyOf": [{"type": "null"}, schema]}), String::new(), " "),
        _ => (
            json!({"properties": {"z": second}, "required": [text], "unevaluatedProperties": schema}),
            format!(r#"{{"z": {other}, {quoted}: "#),
            "}",
        ),
    };
    (schema, format!("{before}{good}{after}"), format!("{before}{bad}{after}"))
}

#[test]
fn random_records_keep_their_values() {
    let value = |json: &[u8]| serde_json::from_slice::<Value>(json).unwrap();
    for seed in 0..500 {
        let (schema, good, bad) = case(&mut Rng::with_seed(seed), seed as u32 % 5);
        let definition = Definition::parse(Format::Json, &schema.to_string(), &[]).unwrap();
        let shown = definition.decode(good.as_bytes(), usize::MAX).unwrap();
        let copy = definition.encode(&shown, None).unwrap_or_else(|why| panic!("{schema} {good}: {why}"));
        assert_eq!(value(&copy), value(good.as_bytes()), "seed {seed}");
        assert_eq!(copy, shown.as_bytes(), "seed {seed}");
        assert!(definition.encode(&bad, None).is_err(), "{schema} {bad}");
    }
}
