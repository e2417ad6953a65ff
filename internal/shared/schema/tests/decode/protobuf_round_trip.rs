//! For random Protobuf schemas and records, decoding and encoding again gives the same bytes.
//!
//! The records are written here, without the encoder: fields in order, map keys sorted, and no implicit defaults.

use fastrand::Rng;
use ottla_schema::{Definition, Format};

use crate::mock::varint;

const MESSAGES: usize = 3;
const TYPES: &str = "int32 int64 uint32 uint64 sint32 sint64 fixed32 fixed64 sfixed32 sfixed64 float double bool \
    string bytes E M0 M1 M2 Timestamp Duration FieldMask Any Empty Struct ListValue Value NullValue BoolValue \
    BytesValue StringValue FloatValue DoubleValue Int32Value Int64Value UInt32Value UInt64Value";
const TEXTS: [&str; 10] = ["", "a", "a_b.c_d", "aB", "a_1", "a,b", "NaN", "null", "12", "é\"\\\n\u{2028}😀"];

#[test]
fn random_records_survive_a_round_trip() {
    for seed in 0..80 {
        let mut generator = Generator::new(seed);
        let text = generator.schema();
        let schema = Definition::parse(Format::Protobuf, &text, &[]).expect(&text);
        for index in (0..MESSAGES).cycle().take(15) {
            let indexes = if index == 0 { vec![0] } else { vec![2, 2 * index as u8] };
            let payload = [indexes, generator.message(index, 0)].concat();
            assert_eq!(schema.validate(&payload), Ok(()), "seed {seed}");
            let json = schema.decode(&payload, usize::MAX).unwrap();
            assert_eq!(
                schema.encode(&json, Some(&format!("M{index}"))),
                Ok(payload),
                "seed {seed}: {text}\n{json}"
            );
        }
    }
}

#[derive(Clone, Copy)]
enum Label {
    Implicit,
    Optional,
    Repeated,
    Map,
    /// Two fields of one type.
    Oneof,
}

/// A wire type and its bytes.
struct Wire(u64, Vec<u8>);

impl Wire {
    fn integer(value: i64) -> Self {
        Self(0, varint(value as u64))
    }

    fn delimited(bytes: &[u8]) -> Self {
        Self(2, [&varint(bytes.len() as u64)[..], bytes].concat())
    }

    fn field(self, number: u64) -> Vec<u8> {
        [varint(number << 3 | self.0), self.1].concat()
    }

    fn field_unless_zero(self, number: u64) -> Vec<u8> {
        if self.1.iter().all(|&it| it == 0) { Vec::new() } else { self.field(number) }
    }
}

struct Generator {
    random: Rng,
    is_proto3: bool,
    messages: [Vec<(u64, Label, &'static str)>; MESSAGES],
}

impl Generator {
    fn new(seed: u64) -> Self {
        let mut random = Rng::with_seed(seed);
        let types = Vec::from_iter(TYPES.split(' '));
        let is_proto3 = random.bool();
        let plain = if is_proto3 { Label::Implicit } else { Label::Optional };
        let labels = [plain, Label::Optional, Label::Repeated, Label::Map, Label::Oneof];
        let mut field =
            |it: u64| (1 + 4 * it, random.choice(labels).unwrap(), *random.choice(&types).unwrap());
        let messages = [(); MESSAGES].map(|()| (0..6).map(&mut field).collect());
        Self { random, is_proto3, messages }
    }

    fn schema(&self) -> String {
        let mut text = format!("syntax = 'proto{}';", if self.is_proto3 { 3 } else { 2 });
        for file in ["any", "duration", "empty", "field_mask", "struct", "timestamp", "wrappers"] {
            text += &format!("import 'google/protobuf/{file}.proto';");
        }
        for (index, fields) in self.messages.iter().enumerate() {
            text += &format!("\nmessage M{index} {{");
            for &(number, label, of) in fields {
                let of = full_name(of);
                let field = format!("f_{number} = {number};");
                text += &match label {
                    Label::Implicit => format!("{of} {field}"),
                    Label::Optional => format!("optional {of} {field}"),
                    Label::Repeated => format!("repeated {of} {field}"),
                    Label::Map => format!("map<string, {of}> {field}"),
                    Label::Oneof => {
                        format!("oneof o{number} {{ {of} {field} {of} g{number} = {}; }}", number + 1)
                    }
                };
            }
            text += "}";
        }
        text + "enum E { A = 0; B = 1; }"
    }

    fn message(&mut self, index: usize, depth: usize) -> Vec<u8> {
        let mut out = Vec::new();
        for (number, label, of) in self.messages[index].clone() {
            if self.count(depth) == 0 {
                continue;
            }
            let is_scalar = of.starts_with(char::is_lowercase) || matches!(of, "E" | "NullValue");
            out.extend(match label {
                Label::Implicit if is_scalar => self.value(of, depth).field_unless_zero(number),
                Label::Implicit | Label::Optional => self.value(of, depth).field(number),
                Label::Oneof => self.value(of, depth).field(number + self.random.u64(..2)),
                Label::Repeated => self.list(number, of, depth),
                Label::Map => self.map(number, of, depth),
            });
        }
        out
    }

    fn list(&mut self, number: u64, of: &str, depth: usize) -> Vec<u8> {
        let items: Vec<_> = (0..self.count(depth)).map(|_| self.value(of, depth)).collect();
        if self.is_proto3 && items.iter().any(|it| it.0 != 2) {
            Wire::delimited(&Vec::from_iter(items.into_iter().flat_map(|it| it.1))).field(number)
        } else {
            items.into_iter().flat_map(|it| it.field(number)).collect()
        }
    }

    fn map(&mut self, number: u64, of: &str, depth: usize) -> Vec<u8> {
        let keys = ["", "@type", "value"].into_iter().take(self.count(depth));
        keys.flat_map(|key| Wire::delimited(&pair(key, self.value(of, depth))).field(number)).collect()
    }

    fn value(&mut self, of: &str, depth: usize) -> Wire {
        let any = self.random.i64(..);
        let shift = self.random.u32(..64);
        let bits =
            self.random.choice([0, 1, -1, i64::MIN, i64::MAX, any, any >> shift, any >> shift]).unwrap();
        match of {
            "int32" | "E" => Wire::integer((bits as i32).into()),
            "uint32" | "sint32" => Wire::integer((bits as u32).into()),
            "int64" | "uint64" | "sint64" => Wire::integer(bits),
            "bool" => Wire::integer(bits & 1),
            "NullValue" => Wire::integer(0),
            // JSON has only one NaN.
            "float" if f32::from_bits(bits as u32).is_nan() => Wire(5, f32::NAN.to_le_bytes().into()),
            "double" if f64::from_bits(bits as u64).is_nan() => Wire(1, f64::NAN.to_le_bytes().into()),
            "fixed32" | "sfixed32" | "float" => Wire(5, (bits as u32).to_le_bytes().into()),
            "fixed64" | "sfixed64" | "double" => Wire(1, bits.to_le_bytes().into()),
            "string" => Wire::delimited(self.random.choice(TEXTS).unwrap().as_bytes()),
            "bytes" => Wire::delimited(&bits.to_le_bytes()[self.random.usize(..=8)..]),
            _ => Wire::delimited(&self.content(of, depth + 1)),
        }
    }

    fn content(&mut self, of: &str, depth: usize) -> Vec<u8> {
        match of {
            "M0" | "M1" | "M2" => self.message(of[1..].parse().unwrap(), depth),
            "Timestamp" | "Duration" => [("int64", 1), ("int32", 2)]
                .map(|it| self.value(it.0, depth).field_unless_zero(it.1))
                .concat(),
            "Empty" => Vec::new(),
            "FieldMask" => self.list(1, "string", depth),
            "ListValue" => self.list(1, "Value", depth),
            "Struct" => self.map(1, "Value", depth),
            "Value" => {
                let kinds = [("NullValue", 1), ("string", 3), ("bool", 4), ("Struct", 5), ("ListValue", 6)];
                match kinds.get(self.random.usize(..=kinds.len())) {
                    Some(&(of, number)) => self.value(of, depth).field(number),
                    None => Wire(1, self.random.f64().to_le_bytes().into()).field(2),
                }
            }
            "Any" => {
                // No message has the name `bytes`, so that content stays in Base64.
                let types = ["M0", "Any", "Empty", "Value", "Duration", "FieldMask", "Int64Value", "bytes"];
                let of = self.random.choice(types).unwrap();
                pair(&format!("type.googleapis.com/{}", full_name(of)), self.value(of, depth))
            }
            wrapper => {
                self.value(&wrapper.trim_end_matches("Value").to_lowercase(), depth).field_unless_zero(1)
            }
        }
    }

    fn count(&mut self, depth: usize) -> usize {
        if depth < 4 { self.random.usize(..4) } else { 0 }
    }
}

fn pair(key: &str, value: Wire) -> Vec<u8> {
    [Wire::delimited(key.as_bytes()).field(1), value.field(2)].concat()
}

fn full_name(of: &str) -> String {
    let is_well_known = of.len() > 2 && of.starts_with(char::is_uppercase);
    format!("{}{of}", if is_well_known { "google.protobuf." } else { "" })
}
