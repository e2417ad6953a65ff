//! Registering JSON Schemas: checks, identity, compatibility and validation. The tables write `'` for `"`.

use ottla_schema::{Definition, Direction, Format, Import, Steps, TooCostly};
use ottla_sweep::sample_or_full;

use crate::protobuf_schemas::{check_change, refused};

fn try_parse(keywords: &str, imports: &[Import]) -> Result<Definition, String> {
    Definition::parse(Format::Json, &format!("{{{}}}", keywords.replace('\'', "\"")), imports)
}

fn parse(keywords: &str) -> Definition {
    try_parse(keywords, &[]).unwrap()
}

fn newest(keywords: &str) -> Definition {
    parse(
        format!("'$schema':'https://json-schema.org/draft/2020-12/schema',{keywords}").trim_end_matches(','),
    )
}

fn validate(schema: &Definition, json: &str) -> Result<(), String> {
    schema.validate(json.replace('\'', "\"").as_bytes())
}

/// Definitions that each refer to the next one at `NEXT`.
fn chain(length: usize, link: &str) -> Definition {
    let links: Vec<_> =
        (1..=length).map(|it| link.replace("NEXT", &format!("{{'$ref':'#/d/{it}'}}"))).collect();
    parse(&format!("'$ref':'#/d/0','d':[{},{{'type':'integer'}}]", links.join(",")))
}

#[test]
fn the_text_keeps_its_order_and_the_canonical_form_never_changes() {
    let text = "\u{feff}{\r\n \"title\": \"\\u00e9 \\n\",\r\n \"enum\": [1.0, 1e-2, 123456789012345678901] }";
    let schema = Definition::parse(Format::Json, text, &[]).unwrap();
    assert_eq!(schema.text(), r#"{"title":"\u00e9 \n","enum":[1.0,1e-2,123456789012345678901]}"#);
    assert_eq!(schema.normalized(), r#"{"enum":[1.0,1e-2,123456789012345678901],"title":"é \n"}"#);
    assert_eq!(schema.canonical(), r#"{"enum":[1,0.01,123456789012345678901],"title":"é \n"}"#.as_bytes());
    assert_eq!(schema.decode(&schema.encode(" 0.010\r\n", None).unwrap(), 100).unwrap(), "0.010");
    refused(schema.encode("2", None), "none of the values");
}

#[test]
fn invalid_schemas_are_refused() {
    for (keywords, expected) in [
        ("'type':'text'", "expected boolean"),
        ("'required':true", "an array"),
        ("'properties':{'a':1}", "must be an object"),
        ("'minLength':-1", "whole number"),
        ("'multipleOf':0", "positive"),
        ("'pattern':'(a'", "invalid"),
        ("'$ref':'#/missing'", "neither"),
        ("'$ref':'Cargo.toml'", "neither"),
        (&"'not':{".repeat(1000), "not JSON"),
        (&format!("'allOf':[{}true]", "{},".repeat(50_000)), "50000 parts"),
    ] {
        refused(try_parse(keywords, &[]), expected);
    }
}

#[test]
fn references_are_found_by_name_and_by_id() {
    let import = |of| {
        [Import {
            name: "a.json".into(),
            text: format!(r#"{{"$id":"urn:a","$defs":{{"b":{{"type":"{of}"}}}}}}"#),
        }]
    };
    for name in ["a.json", "./a.json", "urn:a"] {
        let keywords = format!("'$id':'app://shop/root','items':{{'$ref':'{name}#/$defs/b'}}");
        let [old, new] = ["string", "null"].map(|it| try_parse(&keywords, &import(it)).unwrap());
        refused(validate(&old, "['a',1]"), "[1]: expected string");
        check_change(&old, &new, "$[]: only the old schema allows the type string");
    }
}

#[test]
fn each_keyword_validates_and_may_be_dropped_but_not_added() {
    for (keywords, good, bad, expected) in [
        ("'type':'integer'", "1.0", "1.5", "expected integer"),
        ("'const':[1]", "[1.0]", "[2]", "none of"),
        ("'exclusiveMinimum':0", "0.1", "0", "more than 0"),
        ("'maximum':9007199254740992", "1", "9007199254740993", "at most"),
        ("'multipleOf':0.01", "19.99", "0.015", "multiple"),
        ("'maxLength':1", "'é'", "'ab'", "at most 1"),
        (r"'pattern':'^[\\w-.]+$'", "'a-1.'", "'é'", "pattern"),
        ("'pattern':'^(?!a)'", "'ba'", "'ab'", "pattern"),
        ("'uniqueItems':true", "[1,2]", "[1,1.0]", "[1]: it repeats"),
        ("'minItems':1", "[1]", "[]", "at least 1"),
        ("'prefixItems':[{}],'items':false", "[1]", "[1,2]", "[1]"),
        ("'contains':{'const':1},'maxContains':1", "[1,2]", "[1,1]", "at most 1"),
        ("'properties':{'a':{'required':['b']}}", "{}", "{'a':{}}", "a.b: it is required"),
        ("'maxProperties':0", "{}", "{'a':1}", "at most 0"),
        ("'patternProperties':{'^a':{}},'additionalProperties':false", "{'ab':1}", "{'b':1}", "b: the"),
        ("'propertyNames':{'maxLength':1}", "{'a':1}", "{'ab':1}", "ab"),
        ("'dependentRequired':{'a':['b']}", "{}", "{'a':1}", "b: it is required"),
        ("'not':{'type':'null'}", "1", "null", "not"),
        ("'oneOf':[{'minimum':1},{'maximum':2}]", "3", "1", "several"),
        ("'anyOf':[{'type':'null'},{'minimum':1}]", "null", "0", "at least 1"),
        ("'if':{'minimum':5},'then':{'const':7}", "1", "6", "none of"),
        ("'allOf':[{'properties':{'a':{}}}],'unevaluatedProperties':false", "{'a':1}", "{'b':1}", "b"),
        ("'$dynamicAnchor':'n','type':'array','items':{'$dynamicRef':'#n'}", "[[]]", "[[1]]", "[0][0]"),
    ] {
        let schema = newest(keywords);
        assert_eq!(validate(&schema, good), Ok(()), "{keywords}");
        refused(validate(&schema, bad), expected);
        check_change(&schema, &parse(""), "");
        check_change(&parse(""), &schema, "$");
    }
}

#[test]
fn drafts_differ() {
    let beside = "'$ref':'#/a','a':{},'type':'null'";
    assert_eq!(validate(&parse(beside), "1"), Ok(()));
    refused(validate(&newest(beside), "1"), "expected null");
    let old = parse(
        "'$schema':'http://json-schema.org/draft-04/schema#','const':5,'minimum':1,'exclusiveMinimum':true",
    );
    refused(validate(&old, "1"), "more than 1");
}

#[test]
fn keywords_reveal_the_draft() {
    let pair =
        |of| parse(&format!("'properties':{{'a':{{'prefixItems':[{{'type':'{of}'}}],'items':false}}}}"));
    assert_eq!(validate(&pair("number"), "{'a':[1]}"), Ok(()));
    refused(validate(&pair("string"), "{'a':[1]}"), "a[0]: expected string");
    check_change(&pair("number"), &pair("string"), "$.a[0]");
    for (keywords, is_recent) in [
        ("'$defs':{}", false),
        ("'allOf':[{'dependentRequired':{}}]", true),
        ("'$recursiveAnchor':true", true),
        ("'properties':{'prefixItems':{}},'default':{'minContains':1}", false),
        ("'$schema':'http://json-schema.org/draft-07/schema#','minContains':1", false),
    ] {
        let schema = parse(&format!("'$ref':'#/a','a':{{}},'maximum':0,{keywords}"));
        assert_eq!(validate(&schema, "1").is_err(), is_recent, "{keywords}");
        assert_eq!(schema.check_new(), Ok(()));
    }
    let import = Import { name: "a".into(), text: pair("string").text().into() };
    refused(validate(&try_parse("'$ref':'a'", &[import]).unwrap(), "{'a':[1]}"), "expected string");
}

#[test]
fn a_stored_schema_that_is_valid_only_as_draft_7_still_works() {
    let schema = parse("'prefixItems':1,'type':'array'");
    refused(schema.check_new(), "expected an array");
    refused(validate(&schema, "1"), "expected array");
}

#[test]
fn an_unchecked_pattern_refuses_nothing() {
    for keywords in [
        "'pattern':'(?>b)'",
        "'not':{'pattern':'(?>a)'}",
        "'oneOf':[{'pattern':'(?>a)'},{'pattern':'(?>b)'}]",
    ] {
        assert_eq!(validate(&parse(keywords), "'a'"), Ok(()));
    }
}

#[test]
fn ordinary_patterns_that_backtrack_judge_long_strings() {
    for (pattern, repeated, valid_end) in [
        (r"\w+(?=@)", "a", " b@"),
        (r"\S+?(?=@)", "é", " b@"),
        (r"\w{1,255}(?=@)", "a", "@"),
        (r"(?=.*\d)", "a b", r"\n1"),
        (r"(?=.*a)(?=.*[A-Z]).{8,}", "é a", r"\nPassword"),
        (r"(?!.*secret)\d", "a secret", "1"),
        (r"(?=.*?$)\d", "a", "1"),
        (r".*\.pdf(?=$)", "a", r"\na.pdf"),
        (r"(?<=^.*)\d", "aé", "1"),
        (r"(?<=@.*)\d", "é1", "@1"),
        (r"(\w*\s?)*(?=@)", "ab ", ".@"),
        (r"^(?!.*\s+$)(?!.*<.*>).*$", "a < b ", "x"),
        (r"(\w+) \1", "a", ".b b"),
    ] {
        let schema = parse(&format!("'pattern':{pattern:?}"));
        let text = repeated.repeat(sample_or_full(1000, 5000));
        assert_eq!(validate(&schema, &format!("'{text}{valid_end}'")), Ok(()), "{pattern}");
        refused(validate(&schema, &format!("'{text}'")), "expected the pattern");
    }
}

#[test]
fn backtracking_shares_the_steps_of_a_record() {
    let text = |length| format!("'{}'", "a".repeat(length));
    assert_eq!(
        validate(&parse("'pattern':'^((?!b).)*$'"), &text(sample_or_full(100_000, 2_200_000))),
        Ok(())
    );
    refused(validate(&parse(r"'pattern':'(.).*\\1b'"), &text(4000)), "too many steps");
    let exponential = parse(r"'items':{'not':{'pattern':'^(a+)+\\1b'}}");
    let list = |count| format!("[{}]", vec![text(12); count].join(","));
    assert_eq!(validate(&exponential, &list(1)), Ok(()));
    refused(validate(&exponential, &list(300)), "too many steps");
    let names =
        parse(&format!(r"'patternProperties':{{'^(a+)+\\1b':{{}}}},'properties':{{{}:{{}}}}", text(50)));
    let mut steps = Steps::default();
    steps.take(Steps::MAX - 10_000).unwrap();
    assert_eq!(names.differences(&names, Direction::Backward, &mut steps), Err(TooCostly));
}

#[test]
fn formats_are_checked_on_request_and_a_new_one_is_a_risk() {
    let [dates, ids] = ["date", "uuid"].map(|it| parse(&format!("'items':{{'format':'{it}'}}")));
    assert_eq!(validate(&dates, "['free']"), Ok(()));
    refused(dates.validate_with_formats(br#"["2024-02-29",1,"free"]"#), "[2]: expected the format date");
    check_change(&dates, &ids, "");
    let risks = |old| ids.risks(old, &mut Steps::default()).unwrap();
    assert!(risks(&dates)[0].to_string().starts_with("$[]: only the new schema demands the format uuid"));
    assert_eq!(risks(&ids), []);
}

#[test]
fn a_compatible_change_that_refuses_a_record_is_a_risk() {
    let defaulted = "'properties':{'a':{'default':1}}";
    let closed = |parts: &str| format!("'unevaluatedProperties':false,{parts}");
    for (old, new, record, expected) in [
        (
            defaulted.into(),
            format!("{defaulted},'required':['a']"),
            "{}",
            "$.a: only the new schema requires it",
        ),
        (
            "'oneOf':[{'type':'integer'}]".into(),
            "'oneOf':[{'type':'integer'},{'type':'number'}]".into(),
            "1",
            "0 and 1",
        ),
        (
            "'oneOf':[{'const':1},{'const':2}]".into(),
            "'oneOf':[{'const':1},{'enum':[1,2]}]".into(),
            "1",
            "0 and 1",
        ),
        (
            "'type':'object'".into(),
            "'oneOf':[{'type':'object'},{'required':['a']}]".into(),
            "{'a':1}",
            "0 and 1",
        ),
        (
            closed("'allOf':[{'properties':{'a':{}}}]"),
            closed("'allOf':[{}]"),
            "{'a':1}",
            "$.a: a subschema of the old",
        ),
        (
            closed("'anyOf':[{'properties':{'a':{}}},{'required':['b'],'properties':{'b':{}}}]"),
            closed("'anyOf':[{},{'required':['b'],'properties':{'a':{},'b':{}}}]"),
            "{'a':1}",
            "$.a: a subschema of the old",
        ),
        (
            "'unevaluatedItems':false,'allOf':[{'prefixItems':[{}]}]".into(),
            "'unevaluatedItems':false".into(),
            "[1]",
            "unevaluatedItems",
        ),
    ] {
        let (old, new) = (newest(&old), newest(&new));
        check_change(&old, &new, "");
        assert!(validate(&old, record).is_ok() && validate(&new, record).is_err(), "{expected}");
        let found = new.risks(&old, &mut Steps::default()).unwrap();
        assert!(found.iter().any(|it| it.to_string().contains(expected)), "{expected}: {found:?}");
        // The reverse is a risk under the level FORWARD.
        assert_ne!(old.risks(&new, &mut Steps::default()).unwrap(), [], "{expected}");
        for same in [&old, &new] {
            assert_eq!(same.risks(same, &mut Steps::default()).unwrap(), [], "{expected}");
        }
    }

    let tagged = |count| {
        let branch = |it| {
            format!(
                "{{'type':'object','required':['op'],'properties':{{'op':{{'const':{it}}},'p{it}':{{}}}}}}"
            )
        };
        newest(&closed(&format!(
            "'oneOf':[{{'type':'null'}},{}]",
            Vec::from_iter((0..count).map(branch)).join(",")
        )))
    };
    assert_eq!(tagged(201).risks(&tagged(200), &mut Steps::default()).unwrap(), []);
}

#[test]
fn warnings_name_the_unchecked_keywords() {
    for (keywords, expected) in [
        ("'properties':{'a':{'pattern':'(?>a)'}}", "#/properties/a: the pattern (?>a) is not checked"),
        ("'patternProperties':{'(a{999}){999}':{}}", "it is too large"),
        ("'anyOf':[{'format':'date'},{'format':'uuid'}]", "#/anyOf/1 and 1 more: format is checked only"),
        ("'format':'colour'", "the format colour is never"),
        ("'contentEncoding':'base64'", "contentEncoding is never"),
        ("'nullable':true", "nullable has no effect"),
        ("'$schema':'urn:mine','dependentRequired':{}", "the rules of 2020-12"),
        ("'$schema':'http://json-schema.org/draft-07/schema#','prefixItems':[]", "draft-07 lacks it"),
        ("'$ref':'#/a','a':{},'title':'t','minimum':1", "minimum is not checked beside $ref"),
        ("'$ref':'http://json-schema.org/draft-07/schema#'", "meta-schema"),
    ] {
        let warnings = parse(keywords).warnings();
        assert!(warnings.len() == 1 && warnings[0].contains(expected), "{warnings:?}");
    }
    assert!(newest("'title':'t','pattern':'(?=a)','properties':{'format':{}}").warnings().is_empty());
}

#[test]
fn the_lenient_policy_lets_properties_come_and_go_but_not_change() {
    let text = "'properties':{'a':{'type':'string'}}";
    let number = "'properties':{'a':{'type':'number'}}";
    let open = "'title':'t'";
    let closed = "'additionalProperties':false";
    let texts = "'additionalProperties':{'type':'string'}";
    let numbers = "'additionalProperties':{'type':'number'}";
    let passes = |shape: &str, old: &str, new: &str| {
        let [old, new] = [old, new].map(|it| parse(&shape.replace('X', it)));
        let found = new.lenient_differences(&old, Direction::Backward, &mut Steps::default()).unwrap();
        check_change(&old, &new, "$");
        found.is_empty()
    };
    for shape in [
        "X",
        "'items':{'$ref':'#/a'},'a':{X}",
        "'allOf':[{'type':'object'},{X}]",
        "'anyOf':[{'type':'null'},{'$ref':'#/a'}],'a':{'type':'object',X}",
        "'oneOf':[{'required':['b'],X},{'required':['c'],'properties':{'a':{}}}]",
    ] {
        for (old, new, expected) in [
            (open, text, true),
            (open, closed, true),
            (open, numbers, true),
            (text, closed, true),
            (text, number, false),
            (text, numbers, false),
            (texts, number, false),
            (texts, numbers, false),
            (open, &format!("{text},'allOf':[{{'required':['a']}}]"), false),
        ] {
            assert_eq!(passes(shape, old, new), expected, "{shape}: {old} to {new}");
        }
    }
    assert!(!passes("'not':{X}", text, open));
}

#[test]
fn constraints_may_only_loosen() {
    let closed = "'additionalProperties':false";
    for (tight, loose, expected) in [
        ("'type':'integer'", "'type':'number'", "the type number"),
        ("'enum':[1]", "'enum':[2,1]", "the value 2"),
        ("'exclusiveMaximum':5", "'maximum':5", "less than 5"),
        ("'minimum':2", "'minimum':1", "at least 2"),
        ("'multipleOf':4", "'multipleOf':2", "multiple of 4"),
        ("'maxLength':1", "'maxLength':2", "at most 1"),
        ("'properties':{'a':{'type':'null'}}", "", "$.a: the new schema constrains"),
        (closed, &format!("{closed},'properties':{{'a':{{}}}}"), "$.a: the new schema lacks"),
        ("'required':['a']", "", "$.a: only the new schema requires"),
        ("'type':'string'", "'oneOf':[{'type':'null'},{'type':'string'}]", "the type null"),
        ("'type':['null','string']", "'anyOf':[{'type':'null'},{'type':'string'},{'const':1}]", "integer"),
        (
            "'oneOf':[{'const':1},{'const':2}]",
            "'oneOf':[{'const':3},{'const':2},{'const':1}]",
            "no alternative",
        ),
        ("'oneOf':[{'minimum':1},{'maximum':2}]", "'anyOf':[{'minimum':1},{'maximum':2}]", "exactly one"),
        ("'allOf':[{'minimum':1},{'maximum':2}]", "'allOf':[{'maximum':2}]", "at least 1"),
        ("'not':{'type':'number'}", "'not':{'type':'integer'}", "excludes"),
        ("'items':{'$ref':'#'},'maxItems':1", "'items':{'$ref':'#'}", "at most 1"),
    ] {
        check_change(&parse(tight), &parse(loose), "");
        check_change(&parse(loose), &parse(tight), expected);
    }
    check_change(&parse(""), &parse("'title':'t','properties':{'a':{'default':1}},'required':['a']"), "");
    check_change(&parse("'pattern':'a'"), &parse("'pattern':'b'"), "the pattern b");
}

#[test]
fn work_and_depth_are_bounded() {
    let doubling = chain(60, "{'allOf':[NEXT,NEXT]}");
    refused(validate(&doubling, "1"), "too many steps");
    let doubling = chain(60, "{'properties':{'a':NEXT,'b':NEXT}}");
    check_change(&doubling, &doubling, "");
    for keywords in ["'$ref':'#'", "'not':{'$ref':'#'}", "'anyOf':[{'$ref':'#'}]", "'if':{'$ref':'#'}"] {
        refused(validate(&parse(keywords), "1"), "without end");
    }
    for link in [
        "NEXT",
        "{'additionalProperties':NEXT}",
        "{'properties':{'a':{'properties':{'a':NEXT}}}}",
        "{'not':NEXT}",
    ] {
        let long = chain(600, link);
        assert_eq!(long.differences(&long, Direction::Backward, &mut Steps::default()), Err(TooCostly));
    }
    assert_eq!(validate(&parse("'pattern':'^[a-z]{0,5000}$'"), &format!("'{}'", "a".repeat(5000))), Ok(()));
    let tree = parse("'additionalProperties':{'anyOf':[{'$ref':'#'}]}");
    assert_eq!(validate(&tree, &format!("{}1{}", "{'a':".repeat(127), "}".repeat(127))), Ok(()));
    refused(validate(&tree, &format!("[{}1]", "{},".repeat(1_100_000))), "too many values");
    refused(validate(&parse("'pattern':'^(a+)+$'"), &format!("'{}b'", "a".repeat(1000))), "pattern");
}

#[test]
fn tagged_trees_long_lists_of_constants_and_cut_emojis_are_valid() {
    let list = |count, item: &dyn Fn(usize) -> String| Vec::from_iter((0..count).map(item)).join(",");
    let tagged = |op| format!("{{'properties':{{'op':{{'const':{op}}},'args':{{'items':{{'$ref':'#'}}}}}}}}");
    let tree = |leaf| format!("{}{{'op':{leaf}}}{}", "{'op':7,'args':[".repeat(20), "]}".repeat(20));
    let trees = parse(&format!("'anyOf':[{}]", list(8, &tagged)));
    assert_eq!(validate(&trees, &tree(0)), Ok(()));
    refused(validate(&trees, &tree(8)), "no alternative");

    let codes = parse(&format!("'items':{{'oneOf':[{}]}}", list(250, &|code| format!("{{'const':{code}}}"))));
    assert_eq!(validate(&codes, &format!("[{}]", list(2000, &|at| (at % 250).to_string()))), Ok(()));
    refused(validate(&codes, "[250]"), "no alternative");

    assert_eq!(validate(&parse("'minLength':8,'maxLength':8"), r"'\ud83d\ude00\\ud83d\ud83d'"), Ok(()));
}

#[test]
fn unicode_classes_stay_small_and_exact() {
    let name = parse(r"'pattern':'^\\p{Lu}[\\p{L} ]{1,50}(é|[^ß]€)$'");
    assert!(name.memory() < 200_000, "{}", name.memory());
    for (text, is_valid) in [
        ("Ωμ 漢é", true),
        ("Ab😀€", true),
        ("ωμé", false),
        ("Ωμè", false),
        ("Ω²é", false),
        ("Abß€", false),
        ("Abc£", false),
    ] {
        assert_eq!(validate(&name, &format!("'{text}'")).is_ok(), is_valid, "{text}");
    }
}

#[test]
fn a_record_may_have_many_small_objects_and_repeat_a_name() {
    let schema = parse("'items':{'required':['a'],'properties':{'a':{'type':'integer'}}}");
    assert_eq!(validate(&schema, &format!("[{}{{'b':0,'a':'','a':1}}]", "{'a':1},".repeat(100_000))), Ok(()));
}
