//! Decoding and encoding again gives the same bytes, for random Avro schemas and records.
//!
//! Fields, keys, symbols and strings come from a few words, so that the branches of a union often look alike.

use fastrand::Rng;

use crate::{
    avro::long,
    avro_schemas::{avro, record},
};

const NAMES: [&str; 6] = ["a", "AAAA", "long", "map", "T1", "NaN"];
const TEXTS: [&str; 12] =
    ["a", "AAAA", "long", "map", "T1", "n.T2", "NaN", "", "1", "0.01", "1970-01-01", "é\"\n"];

type Values = Box<dyn Fn(&mut Rng) -> Vec<u8>>;

struct Generated {
    /// A union has each tag only once.
    tag: String,
    schema: String,
    values: Values,
}

struct Generator {
    random: Rng,
    types: usize,
}

#[test]
fn random_records_of_random_schemas_keep_their_bytes() {
    for seed in 0..ottla_sweep::sample_or_full(60, 400) {
        let mut generator = Generator { random: Rng::with_seed(seed), types: 0 };
        let generated = generator.union(3);
        let schema = avro(&generated.schema);
        assert_eq!(schema.check_new(), Ok(()), "seed {seed}");
        for _ in 0..20 {
            let payload = (generated.values)(&mut generator.random);
            let json = schema.decode(&payload, usize::MAX).unwrap();
            assert_eq!(schema.encode(&json, None), Ok(payload), "seed {seed}: {json} of {}", schema.text());
        }
    }
}

impl Generator {
    fn any(&mut self, depth: usize) -> Generated {
        if self.random.bool() { self.union(depth) } else { self.branch(depth) }
    }

    fn union(&mut self, depth: usize) -> Generated {
        let mut branches: Vec<Generated> = Vec::new();
        for _ in 0..if self.random.u8(..60) == 0 { 40 } else { self.random.u8(1..6) } {
            let branch = self.branch(depth);
            if branches.iter().all(|it| it.tag != branch.tag) {
                branches.push(branch);
            }
        }
        let schema = format!("[{}]", branches.iter().map(|it| &*it.schema).collect::<Vec<_>>().join(","));
        generated("union", schema, move |random| {
            let index = random.usize(..branches.len());
            [long(index as i64), (branches[index].values)(random)].concat()
        })
    }

    fn branch(&mut self, depth: usize) -> Generated {
        self.types += 1;
        let name = format!("{}T{}", pick(&mut self.random, &["", "n."]), self.types);
        match self.random.u8(..8) {
            0..3 if depth > 0 => self.record(&name, depth - 1),
            3 if depth > 0 => self.collection("map", "values", depth - 1),
            4 if depth > 0 => self.collection("array", "items", depth - 1),
            _ => self.scalar(&name),
        }
    }

    fn record(&mut self, name: &str, depth: usize) -> Generated {
        let mut fields = Vec::new();
        let mut values = Vec::new();
        for field in some(&mut self.random, &NAMES) {
            let of = self.any(depth);
            let default = if of.schema.starts_with("[{'type':'null'") { ",'default':null" } else { "" };
            fields.push(format!("{{'name':'{field}','type':{}{default}}}", of.schema));
            values.push(of.values);
        }
        generated(name, record(name, &fields.join(",")), move |random| {
            values.iter().flat_map(|it| it(random)).collect()
        })
    }

    fn collection(&mut self, kind: &'static str, key: &str, depth: usize) -> Generated {
        let of = self.any(depth);
        generated(kind, format!("{{'type':'{kind}','{key}':{}}}", of.schema), move |random| {
            let keys = some(random, &TEXTS[..7]);
            let mut output = long(keys.len() as i64);
            for key in &keys {
                if kind == "map" {
                    output.extend(sized(key.as_bytes()));
                }
                output.extend((of.values)(random));
            }
            output.extend((!keys.is_empty()).then_some(0));
            output
        })
    }

    fn scalar(&mut self, name: &str) -> Generated {
        let float: fn(&mut Rng) -> f64 = |it| pick(it, &[0.0, -0.0, 1.0, 0.1, 1e20, 1e-300, f64::INFINITY]);
        let (kind, logical_types, size, values): (_, &[&str], _, Values) = match self.random.u8(..13) {
            0 => ("null", &[], 0, Box::new(|_| Vec::new())),
            1 => ("boolean", &[], 0, Box::new(|it| vec![it.u8(..2)])),
            2 => ("int", &["date", "time-millis"], 0, Box::new(|it| long(it.i64(..) >> it.u8(32..64)))),
            3 | 4 => {
                let times = &["time-micros", "timestamp-millis", "timestamp-nanos", "local-timestamp-micros"];
                ("long", times, 0, Box::new(|it| long(it.i64(..) >> it.u8(..64))))
            }
            5 => ("float", &[], 0, Box::new(move |it| (float(it) as f32).to_le_bytes().into())),
            6 => ("double", &[], 0, Box::new(move |it| float(it).to_le_bytes().into())),
            7 => ("string", &[], 0, Box::new(|it| sized(pick(it, &TEXTS).as_bytes()))),
            8 => ("bytes", &["decimal"], 0, Box::new(|it| sized(&vec![it.u8(1..255); it.usize(1..4)]))),
            9 => ("fixed", &["decimal"], 3, Box::new(|it| vec![0, 0, it.u8(..3)])),
            10 => ("fixed", &["duration", "decimal"], 12, Box::new(|it| vec![it.u8(..); 12])),
            11 => ("fixed", &["uuid"], 16, Box::new(|it| vec![it.u8(..); 16])),
            _ => ("enum", &[], 0, Box::new(|it| long(it.i64(0..2)))),
        };
        let logical = self.random.choice(logical_types).filter(|_| self.random.bool()).unwrap_or(&"");
        let scale = self.random.u8(..3);
        let symbol = pick(&mut self.random, &NAMES);
        // Each kind ignores the keys of the others.
        let schema = format!(
            "{{'type':'{kind}','name':'{name}','size':{size},'symbols':['{symbol}','Z'],\
             'logicalType':'{logical}','precision':30,'scale':{scale}}}"
        );
        generated(if matches!(kind, "fixed" | "enum") { name } else { kind }, schema, values)
    }
}

fn generated(tag: &str, schema: String, values: impl Fn(&mut Rng) -> Vec<u8> + 'static) -> Generated {
    Generated { tag: tag.into(), schema, values: Box::new(values) }
}

fn pick<T: Copy>(random: &mut Rng, items: &[T]) -> T {
    items[random.usize(..items.len())]
}

/// Up to two different words.
fn some(random: &mut Rng, words: &[&'static str]) -> Vec<&'static str> {
    let mut words = words[..random.usize(2..=words.len())].to_vec();
    random.shuffle(&mut words);
    words.truncate(random.usize(..3));
    words
}

fn sized(bytes: &[u8]) -> Vec<u8> {
    [&long(bytes.len() as i64), bytes].concat()
}
