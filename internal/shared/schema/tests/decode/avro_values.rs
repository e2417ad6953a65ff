//! Validating and encoding Avro's values.

use fastrand::Rng;

use crate::{
    avro::{PAYLOAD, SCHEMA, long},
    avro_changes::generated_pairs,
    avro_schemas::{avro, json, record},
};

#[track_caller]
fn check(schema: &str, value: &str, expected: Result<&[u8], &str>) {
    match (avro(schema).encode(&json(value), None), expected) {
        (Err(error), Err(why)) => assert!(error.contains(why), "{error}"),
        (found, _) => assert_eq!(found.as_deref().map_err(String::as_str), expected, "{value}"),
    }
}

fn logical(of: &str, name: &str, size: usize) -> String {
    format!("{{'type':'{of}','logicalType':'{name}','name':'F','size':{size},'precision':30,'scale':2}}")
}

#[test]
fn validation_names_the_field() {
    let schema = avro(SCHEMA);
    assert_eq!(schema.validate(PAYLOAD), Ok(()));
    assert!((0..PAYLOAD.len()).all(|it| schema.validate(&PAYLOAD[..it]).is_err()));
    let error = schema.validate(&[&PAYLOAD[..12], &[4]].concat()).unwrap_err();
    assert_eq!(error, "sizes[1]: the schema has no enum symbol with index 2");
}

#[test]
fn records_fill_defaults_and_refuse_unknown_fields() {
    let schema = record(
        "R",
        "{'name':'a','type':'int'},{'name':'b','type':['bytes','string'],'default':'ÿ'},\
         {'name':'r','type':['null','R'],'default':null}",
    );
    check(&schema, "{'a':1}", Ok(b"\x02\0\x02\xff\0"));
    check(&schema, "{'b':'x','a':-1}", Ok(b"\x01\x02\x02x\0"));
    check(&schema, "{}", Err("a: it is missing, and has no default"));
    check(&schema, "{'a':1,'a':1}", Err("a: it appears twice"));
    check(&schema, "{'a':1,'r':{'c':1}}", Err("r.c: the schema has no such field"));
    check(&schema, "{'a':1,'r':{'R':{'a':2147483648}}}", Err("r.a: the schema expects int, not 2147483648"));
    check(&record("R", "{'name':'a','type':'int','default':null}"), "{}", Err("default is unusable"));
}

#[test]
fn unions_keep_the_value_or_follow_the_tag() {
    let schema = "['null','float','double','long','bytes','string',{'type':'fixed','name':'a.F','size':1}]";
    check(schema, "1", Ok(&[6, 2]));
    check(schema, "0.1", Ok(&[&[4], &0.1f64.to_le_bytes()[..]].concat()));
    check(schema, "'YQ=='", Ok(b"\x0a\x08YQ=="));
    check(schema, "{'bytes':'YQ=='}", Ok(b"\x08\x02a"));
    check(schema, "{'a.F':'YQ=='}", Ok(b"\x0ca"));
    check(schema, "{'F':''}", Err("1 bytes in Base64"));
    check(schema, "{'float':1e39}", Err("expects float"));
    check("[{'type':'int','logicalType':'date'},'long']", "1", Ok(&[2, 2]));
    check("['int','string']", "null", Err("expects int or string, not null"));
}

#[test]
fn only_an_ambiguous_value_names_its_branch() {
    let event = |name, of| record(name, &format!("{{'name':'id','type':'{of}'}}"));
    let events = format!(
        "[{},{},{}]",
        event("s.Created", "int"),
        event("s.Cancelled", "int"),
        event("Note", "string")
    );
    let cases: [(&str, &[&str]); 6] = [
        (&events, &["{'s.Created':{'id':7}}", "{'s.Cancelled':{'id':7}}", "{'id':'7'}"]),
        ("['null','int','long']", &["null", "5", "{'long':5}", "5000000000"]),
        (
            "['long','float','double','string']",
            &["1", "1.0", "{'float':1.0}", "'1'", "'NaN'", "{'double':'NaN'}"],
        ),
        ("['bytes','string']", &["'YQ=='", "{'bytes':'YQ=='}"]),
        ("['long',{'type':'map','values':'long'}]", &["5", "{'long':5}"]),
        ("['int','long',{'type':'map','values':'long'}]", &["{'long':5}", "{'map':{'long':5}}", "{'a':5}"]),
    ];
    for (schema, values) in cases {
        for value in values.iter().map(|it| json(it)) {
            let payload = avro(schema).encode(&value, None).unwrap();
            assert_eq!(avro(schema).decode(&payload, 100).as_ref(), Ok(&value));
            crate::mock::check("AVRO", &json(schema), &payload, Ok(&value));
        }
    }
    check(&events, "{'Cancelled':{'id':7}}", Ok(&[2, 14]));
    let list = format!("['null',{{'type':'array','items':{events}}}]");
    check(&list, "[{'id':7}]", Err("[0]: it fits both s.Created and s.Cancelled; name the branch"));
}

#[test]
fn deep_and_long_values_keep_their_branches() {
    let twins = ["A", "B"].map(|it| record(it, "{'name':'n','type':['null','A','B']}")).join(",");
    let schema = avro(&format!("[{twins}]"));
    let chain = |depth| [vec![2], vec![4; depth], vec![0]].concat();
    assert_eq!(schema.encode(&schema.decode(&chain(99), usize::MAX).unwrap(), None), Ok(chain(99)));
    assert!(schema.decode(&chain(199), usize::MAX).is_ok());

    let schema = avro("{'type':'array','items':['boolean','int','long','float','double','string']}");
    let numbers = format!("[{}]", ["1,0.5"; 10_000].join(","));
    assert!(schema.decode(&schema.encode(&numbers, None).unwrap(), usize::MAX) == Ok(numbers));
}

#[test]
fn numbers_may_have_other_notations() {
    for value in ["3.0", "'3'", "' +3 '", "0.3E+01"] {
        check("['null','int']", value, Ok(&[2, 6]));
    }
    for value in ["3", "3.0", "'3.00'", "0.3E+01"] {
        check(&logical("bytes", "decimal", 0), value, Ok(&[1, 44]));
    }
    check("'int'", "3.5", Err("expects int"));
    check("'float'", "-Infinity", Ok(&f32::NEG_INFINITY.to_le_bytes()));
    check("['float','double']", "'0.1'", Ok(&[&[2], &0.1f64.to_le_bytes()[..]].concat()));
    check(&logical("int", "date", 0), "'20240131'", Err("a date such as"));
}

#[test]
fn a_string_with_another_value_in_avros_own_json_is_refused() {
    let decimal = logical("bytes", "decimal", 0);
    let optional = format!("['null',{decimal}]");
    check(&optional, "{'bytes':'2'}", Err("it means 0.50 in Avro's own JSON encoding"));
    check(&optional, "{'bytes':'2.00'}", Err("if you mean 2.00, name a branch only if several fit"));
    check(&optional, "'2.00'", Ok(&[2, 4, 0, 200]));
    check(
        &decimal,
        "'1.5'",
        Err(r#"means 32230.93 in Avro's own JSON encoding; if you mean 1.50, write "1.50""#),
    );
    // As bytes, these strings exceed the precision, so they have one reading.
    let short = optional.replace("'precision':30", "'precision':6");
    for value in ["'2.0'", "' +2.00 '", "{'bytes':'2.00'}"] {
        check(&short, value, Ok(&[2, 4, 0, 200]));
    }
    check(&optional, "{'bytes':2}", Ok(&[2, 4, 0, 200]));
    check(&format!("[{decimal},'double']"), "'2'", Err("is ambiguous"));
    check(&decimal, "'2'", Err("is ambiguous"));
    check(&logical("fixed", "decimal", 2), "'12'", Err("it means 125.94"));
    check(&logical("fixed", "decimal", 3), "'1'", Ok(&[0, 0, 100]));
    check(&decimal, "'é'", Err("not one character for each byte"));

    // These are the decoder's own notations, so only a tag that it would not write casts doubt on them.
    let whole = decimal.replace("'scale':2", "'scale':0");
    for (of, text, bytes) in [
        (&*whole, "2", &[2, 2][..]),
        (&decimal, "1.25", &[2, 125]),
        ("'bytes'", "AAAA", &[6, 0, 0, 0]),
        (&logical("fixed", "duration", 12), "P1M2DT0.003S", &[1, 0, 0, 0, 2, 0, 0, 0, 3, 0, 0, 0]),
    ] {
        let schema = record("R", &format!("{{'name':'a','type':{of}}},{{'name':'n','type':['null','int']}}"));
        check(&schema, &format!("{{'a':'{text}','n':1}}"), Ok(&[bytes, &[2, 2]].concat()));
        check(
            &schema,
            &format!("{{'a':'{text}','n':{{'int':1}}}}"),
            Err(&format!("a: \"{text}\" is ambiguous")),
        );
    }
}

#[test]
fn avros_own_json_is_refused_unless_the_decoder_prints_the_same_record() {
    let decimal = |of, scale| logical(of, "decimal", 3).replace("'scale':2", &format!("'scale':{scale}"));
    let signs = Vec::from_iter("0011225599+-...eE=A \t\0ÿ".chars());
    let mut random = Rng::with_seed(3);
    for of in
        ["'bytes'".into(), decimal("bytes", 0), decimal("bytes", 1), decimal("bytes", 2), decimal("fixed", 1)]
    {
        let schema =
            avro(&record("R", &format!("{{'name':'a','type':{of}}},{{'name':'n','type':['null','int']}}")));
        let mut accepted = 0;
        for _ in 0..ottla_sweep::sample_or_full(1000, 20_000) {
            let length = if of.contains("fixed") { 3 } else { random.usize(1..5) };
            let text = String::from_iter((0..length).map(|_| signs[random.usize(..signs.len())]));
            let with_tag = serde_json::json!({"a": text, "n": {"int": 1}}).to_string();
            assert!(schema.encode(&with_tag, None).is_err(), "{with_tag} of {of}");
            let plain = serde_json::json!({"a": text, "n": null}).to_string();
            let Ok(payload) = schema.encode(&plain, None) else { continue };
            assert_eq!(schema.decode(&payload, 100), Ok(plain), "{of}");
            accepted += 1;
        }
        assert!(accepted > 0, "{of}");
    }
}

#[test]
fn times_and_decimals_are_never_rounded() {
    let time = logical("long", "timestamp-millis", 0);
    let decimal = logical("fixed", "decimal", 16);
    check(&time, "'1970-01-01T01:00:00.001+01:00'", Ok(&[2]));
    for wrong in ["'1970-01-01T00:00:00.0001Z'", "'2023-02-29T00:00:00Z'", "'2023-00-00'", "'é'", "''"] {
        check(&time, wrong, Err("a time such as"));
    }
    check(&decimal, "-12345678901234567890.1", Ok(&(-1_234_567_890_123_456_789_010i128).to_be_bytes()));
    check(&decimal, "'1.2000e1'", Ok(&1200i128.to_be_bytes()));
    for wrong in ["0.001", "1e28", "1e999999999", "'1_0'", "'.'"] {
        check(&decimal, wrong, Err("up to 30 digits, 2 of them"));
    }
    check(&logical("fixed", "decimal", 1), "1.28", Err("a decimal"));
    check(&logical("bytes", "big-decimal", 0), "1.5", Ok(&[2, 15, 2]));
}

#[test]
fn random_logical_values_keep_their_bytes() {
    let mut random = Rng::with_seed(1);
    for (of, name, size) in [
        ("int", "date", 4),
        ("int", "time-millis", 4),
        ("long", "time-micros", 8),
        ("long", "timestamp-millis", 8),
        ("long", "timestamp-nanos", 8),
        ("long", "local-timestamp-micros", 8),
        ("fixed", "decimal", 12),
        ("fixed", "uuid", 16),
        ("fixed", "uuid", 3),
        ("fixed", "duration", 12),
    ] {
        let schema = avro(&logical(of, name, size));
        for _ in 0..300 {
            let number = random.i128(..) >> random.usize(128 - 8 * size..128);
            let payload =
                if of == "fixed" { number.to_be_bytes()[16 - size..].into() } else { long(number as i64) };
            let text = schema.decode(&payload, 100).unwrap();
            assert_eq!(schema.encode(&text, None), Ok(payload), "{name} {text}");
        }
    }
}

#[test]
fn random_payloads_of_random_schemas_keep_their_json() {
    let mut random = Rng::with_seed(2);
    let mut valid = 0;
    for pair in generated_pairs().iter().take(200) {
        // Random decimals would exceed their precision.
        let schema = avro(&pair["old"].as_str().unwrap().replace("decimal", "ignored"));
        for _ in 0..100 {
            let payload: Vec<_> =
                (0..random.u8(..14)).map(|_| [0, 0, 0, 1, 2, 2, 4, 6][random.usize(..8)]).collect();
            let decoded = schema.decode(&payload, usize::MAX);
            assert_eq!(schema.validate(&payload).is_ok(), decoded.is_ok());
            let Ok(text) = decoded else { continue };
            let again = schema.encode(&text, None).and_then(|it| schema.decode(&it, usize::MAX));
            assert_eq!(again, Ok(text), "{}", schema.text());
            valid += 1;
        }
    }
    assert!(valid > 300, "{valid}");
}

#[test]
fn work_and_depth_have_limits() {
    let nulls = avro("{'type':'array','items':'null'}");
    assert!(nulls.validate(&long(i64::MAX)).unwrap_err().contains("too many values"));
    let doubling = (1..50).fold(record("R0", ""), |inner, level| {
        let field = |name, of| format!("{{'name':'{name}','type':{of},'default':{{}}}}");
        record(&format!("R{level}"), &[field("a", inner), field("b", format!("'R{}'", level - 1))].join(","))
    });
    assert!(avro(&doubling).validate(&[]).unwrap_err().contains("too many values"));
    assert!(avro(&doubling).check_new().unwrap_err().contains("too costly"));
    check(&doubling, "{}", Err("too costly"));

    let nested = |depth, leaf| "{'n':".repeat(depth) + leaf + &"}".repeat(depth);
    let twins = ["A", "B"].map(|it| record(it, "{'name':'n','type':['A','B']}")).join(",");
    check(&format!("[{twins}]"), &nested(60, "1"), Err("too costly"));
    let list = record("R", "{'name':'n','type':['null','R'],'default':{}}");
    check(&list, &nested(200, "null"), Ok(&[&[2; 199][..], &[0]].concat()));
    check(&list, "{}", Err("too deeply"));
    assert!(avro(&list).validate(&[2; 1000]).unwrap_err().contains("too deeply"));
}
