//! Compatibility of Avro schemas.

use ottla_schema::{Definition, Direction, Format, Steps, TooCostly};
use serde_json::Value;

use crate::avro_schemas::{avro, parse, record};

pub fn backward(new: &Definition, old: &Definition) -> Vec<String> {
    differences(new, old, Direction::Backward)
}

/// A sample of the output of `compat/suites/registry/AvroPairs.java`, or the file that `OTTLA_AVRO_PAIRS` names.
pub fn generated_pairs() -> Vec<Value> {
    let file = std::env::var_os("OTTLA_AVRO_PAIRS").map(|it| std::fs::read_to_string(it).unwrap());
    let lines = file.as_deref().unwrap_or(include_str!("avro_pairs.jsonl")).lines();
    lines.map(|it| serde_json::from_str(it).unwrap()).collect()
}

fn differences(new: &Definition, old: &Definition, direction: Direction) -> Vec<String> {
    new.differences(old, direction, &mut Steps::default()).unwrap().iter().map(ToString::to_string).collect()
}

fn list(count: usize, item: impl Fn(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(",")
}

fn disagreement(pair: &Value) -> Option<&'static str> {
    let parsed = |key: &str| parse(pair[key].as_str()?, &[]).ok();
    let Some(old) = parsed("old") else { return Some("old") };
    let Some(new) = parsed("new") else { return (pair["valid"] == true).then_some("new") };
    let normalized = avro(&new.normalized());
    // Java prints the alias ".Name" without its dot, which changes the meaning.
    let is_misprinted = new.text().contains("[\".");
    let checks = [
        ("valid", pair["valid"] == true),
        ("backward", pair["backward"] == backward(&new, &old).is_empty()),
        ("forward", pair["forward"] == differences(&new, &old, Direction::Forward).is_empty()),
        ("printed", is_misprinted || parsed("printed").is_some_and(|it| it.canonical() == new.canonical())),
        (
            "normalized",
            normalized.canonical() == new.canonical() && normalized.normalized() == new.normalized(),
        ),
    ];
    checks.into_iter().find(|it| !it.1).map(|it| it.0)
}

#[test]
fn verdicts_equal_those_of_java() {
    let pairs = generated_pairs();
    let wrong: Vec<_> = pairs.iter().filter_map(|it| Some(format!("{}: {it}", disagreement(it)?))).collect();
    assert!(
        !pairs.is_empty() && wrong.is_empty(),
        "{} of {}:\n{}",
        wrong.len(),
        pairs.len(),
        wrong.join("\n")
    );
}

#[test]
fn changes_are_explained_by_field_also_in_references() {
    let order = record("Order", "{'name':'items','type':['null',{'type':'array','items':'Item'}]}");
    let [old, new] = [
        "{'name':'n','type':'long'},{'name':'e','type':{'type':'enum','name':'E','symbols':['S','L']}}",
        "{'name':'n','type':'int'},{'name':'e','type':{'type':'enum','name':'E','symbols':['S']}},\
         {'name':'x','type':'int'}",
    ]
    .map(|it| parse(&order, &[&record("Item", it)]).unwrap());
    assert_eq!(
        backward(&new, &old),
        [
            "Order.items[].n: the new schema expects int, but the old schema can write long; \
         keep the old type, alone or in a union",
            "Order.items[].x: the new schema adds this field without a default; \
         give it a default, or an alias if it was renamed",
            "Order.items[].e: the new schema lacks the symbol L; keep the symbol, or give the enum a default",
        ]
    );
    assert!(differences(&new, &old, Direction::Forward).is_empty());
    assert!(differences(&old, &new, Direction::Forward)[1].contains("x: the new schema removes this field"));
}

#[test]
fn another_format_is_incompatible() {
    let json = Definition::parse(Format::Json, "{}", &[]).unwrap();
    assert!(backward(&json, &avro("'int'"))[0].contains("JSON, but the old one is AVRO"));
}

#[test]
fn a_long_chain_with_shared_types_takes_linear_time() {
    let link = |it| {
        record(&format!("R{it}"), &list(2, |field| format!("{{'name':'f{field}','type':'R{}'}}", it + 1)))
    };
    let chain = format!("[{}]", list(2000, link));
    let added = list(30, |it| format!("{{'name':'x{it}','type':'R0'}}"));
    let [old, new] = ["", &added].map(|it| parse("'R0'", &[&record("R2000", it), &chain]).unwrap());
    let mut steps = Steps::default();
    let found = new.differences(&old, Direction::Backward, &mut steps).unwrap();
    assert_eq!((found.len(), &found[0].path), (20, &format!("...{}x0", "f0.".repeat(15))));
    assert!(steps.used() < 2000 * 100);
    assert!((chain.len() * 2..chain.len() * 10).contains(&new.memory()));
}

#[test]
fn a_wide_union_is_too_costly_only_if_all_its_branches_match_each_other() {
    let distinct = avro(&format!("[{}]", list(2000, |it| record(&format!("R{it}"), ""))));
    assert!(backward(&distinct, &distinct).is_empty());
    let alike = avro(&format!("[{}]", list(500, |it| record(&format!("n{it}.R"), ""))));
    assert_eq!(alike.differences(&alike, Direction::Backward, &mut Steps::default()), Err(TooCostly));
}

#[test]
fn a_changed_scale_or_unit_is_compatible_but_risky() {
    let holder = |of: &str| avro(&record("R", &format!("{{'name':'f','type':['null','R','double',{of}]}}")));
    let time = |of, name| format!("{{'type':'{of}','logicalType':'{name}'}}");
    let decimal = |of, precision, scale| {
        format!(
            "{{'type':'{of}','name':'F','size':8,'logicalType':'decimal','precision':{precision},'scale':{scale}}}"
        )
    };
    for (old, new, why) in [
        (
            time("long", "timestamp-millis"),
            time("long", "timestamp-micros"),
            Some("millis to timestamp-micros"),
        ),
        (time("int", "time-millis"), time("long", "time-micros"), Some("from time-millis")),
        (time("int", "date"), time("int", "date"), None),
        (decimal("bytes", 9, 2), decimal("bytes", 9, 4), Some("scale 4")),
        (decimal("fixed", 9, 2), decimal("fixed", 8, 2), Some("precision 8")),
        (decimal("bytes", 9, 2), decimal("bytes", 12, 2), None),
        (decimal("bytes", 9, 2), "'string'".into(), Some("to none")),
    ] {
        let (old, new) = (holder(&old), holder(&new));
        let risks = new.risks(&old, &mut Steps::default()).unwrap();
        assert_eq!((backward(&new, &old).len(), risks.len()), (0, why.iter().len()), "{risks:?}");
        assert!(why.is_none_or(|why| risks[0].path == "R.f" && risks[0].reason.contains(why)), "{risks:?}");
    }
    assert_eq!(holder("'int'").risks(&holder(&record("Gone", "")), &mut Steps::default()), Ok(Vec::new()));
}
