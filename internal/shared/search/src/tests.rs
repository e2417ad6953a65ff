use proptest::prelude::*;

use super::*;

/// Decodes values with an encoding, and has this much memory.
struct TestHost(Option<Encoding>, usize);

impl Host for TestHost {
    fn decode(&mut self, scope: Scope, bytes: &[u8]) -> Option<String> {
        Some(self.0.filter(|_| scope == Scope::Value)?.show(bytes).ok()?.0)
    }

    fn has_space(&mut self, bytes: usize) -> bool {
        bytes <= self.1
    }
}

fn host() -> TestHost {
    TestHost(None, usize::MAX)
}

fn record<'a>(key: &'a str, value: &'a [u8]) -> Record<'a, impl Headers<'a>> {
    let headers = [("retries".into(), Some(&b"4"[..])), ("trace-id".into(), None)].into_iter();
    Record { partition: 1, offset: 2, timestamp: 3, key: Some(key.as_bytes()), value: Some(value), headers }
}

/// The highlighted parts of a value.
fn found(pattern: Result<Pattern, String>, value: &str) -> Vec<&str> {
    let mut query = Query { patterns: vec![(Scope::Value, pattern.unwrap())], ..Query::default() };
    let ranges = query.highlights(Scope::Value, value.as_bytes(), &mut host());
    assert_eq!(query.matches(&record("", value.as_bytes()), &mut host()), !ranges.is_empty(), "{value}");
    let is_ruled_out =
        query.rules_out(format!("x{value}x").as_bytes()) && !Query::may_have_escapes(value.as_bytes());
    assert!(!is_ruled_out || ranges.is_empty(), "{value}");
    ranges.into_iter().map(|it| &value[it]).collect()
}

#[test]
fn a_text_matches_what_people_see() {
    let cases: [(&str, &str, &[&str]); 17] = [
        ("müller", r#"{"p":"{\"n\":\"M\\u00fcller\"}"}"#, &[r"M\\u00fcller"]),
        ("müller", r#"INFO got {"name":"M\u00fcller"}"#, &[r"M\u00fcller"]),
        ("müller", r#"INFO got {"p":"[\"M\\u00fcller\"]"}"#, &[r"M\\u00fcller"]),
        ("\n", r#"{"path":"C:\\new"}"#, &[]),
        ("müller", r#"{"name":"M\u00fcller","also":"MÜLLER"}"#, &[r"M\u00fcller", "MÜLLER"]),
        ("Müller", r#"{"name":"m\u00FCller"}"#, &[]),
        ("😀", r#"["a\ud83d\ude00b"]"#, &[r"\ud83d\ude00"]),
        ("a/b<", r#"{"url":"a\/b\u003c"}"#, &[r"a\/b\u003c"]),
        (r"\u00fc", r#"{"name":"M\u00fcller"}"#, &[r"\u00fc"]),
        (r#""status": "FAILED""#, r#"{"status":"FAILED"}"#, &[r#""status":"FAILED""#]),
        (r#""status":"FAILED""#, r#"{ "status" : "FAILED" }"#, &[r#""status" : "FAILED""#]),
        (r#""status": "FAILED""#, r#"{"inner":"{\"status\":\"FAILED\"}"}"#, &[r#"\"status\":\"FAILED\""#]),
        (r#""a": 1,   "b": [  2"#, "\u{feff}{\"a\":1,\"b\":[2]}", &[r#""a":1,"b":[2"#]),
        (r#""a": 1"#, r#"no JSON "a":1"#, &[]),
        ("12: 30", r#"{"at":"12:30"}"#, &[]),
        ("ü", r"no JSON \u00fc", &[]),
        ("a.c", "abc a.c", &["a.c"]),
    ];
    for (text, value, expected) in cases {
        assert_eq!(found(Pattern::text(text, Case::Smart), value), expected, "{text}");
    }
    assert_eq!(found(Pattern::text("a", Case::Sensitive), "Aa"), ["a"]);
    assert_eq!(found(Pattern::text("A", Case::Insensitive), "Aa"), ["A", "a"]);
}

#[test]
fn case_is_ignored_alike_in_short_and_long_records() {
    let pattern = || Pattern::text("disk_timeout", Case::Smart);
    for padding in [0, 244, 245, 1000].map(|len| " ".repeat(len)) {
        for text in ["DISK_TimeOut", "di\u{17f}\u{212a}_timeout"] {
            assert_eq!(found(pattern(), &format!("{padding}{text}")), [text]);
        }
        assert_eq!(found(pattern(), &format!("{padding}disk\x7ftimeout")), [""; 0]);
    }
}

#[test]
fn a_regular_expression_has_smart_case_and_limits() {
    let regex = |source: &str| Pattern::regex(source, Case::Smart);
    assert_eq!(found(regex(r"error\W\p{Nd}+"), "ERROR 42"), ["ERROR 42"]);
    assert_eq!(found(regex(r"Error \d"), "ERROR 42"), [""; 0]);
    assert_eq!(found(regex("m.ller"), r#"["M\u00fcller"]"#), [r"M\u00fcller"]);
    assert_eq!(found(regex(r#""n": \d+, "t": "a:b""#), r#"{"n":7,"t":"a:b"}"#), [r#""n":7,"t":"a:b""#]);
    assert_eq!(found(regex(r"^\w{32}$"), &"é".repeat(32)).len(), 1);
    assert_eq!(regex("(a").unwrap_err(), "the regular expression is wrong: unclosed group");
    assert!(regex("(a{100}){100}").unwrap_err().contains("too large"));
    assert!(regex(r"\w{1000}").unwrap_err().contains("too large"));
    for class in [r"\pL", r"[\S]", r"[a-\uffff]"] {
        assert!(regex(&class.repeat(257)).unwrap_err().contains("256 classes"));
    }
    assert!(regex(&r"\\w[a-z]".repeat(257)).is_ok());
    assert!(Pattern::text(&"\"a\":".repeat(5000), Case::Sensitive).is_ok());
}

#[test]
fn a_regular_expression_first_looks_for_a_text_that_it_needs() {
    let parse = |source| regex_syntax::parse(source).unwrap();
    let cases = [
        (r"\d.{0,50}timeout", Some("timeout")),
        (r"(?i)ab\d+(long)?xyz", Some("(?i)xyz")),
        (r"\w+(?:one|two)\b", Some("one|two")),
        (r"one\d|\dtwo", Some("one|two")),
        (r"one\d|\d", None),
        (r"\d(?:one)*", None),
        ("one|two", None),
    ];
    for (source, text) in cases {
        assert_eq!(required::text(&parse(source)), text.map(parse), "{source}");
    }
    assert_eq!(found(Pattern::regex(r"\d.{0,50}timeout", Case::Smart), "a 7 s TIMEOUT"), ["7 s TIMEOUT"]);
}

#[test]
fn word_boundaries_match_as_in_a_plain_search() {
    let sources = [
        r"\b\d{2}\b",
        r"\b\d \d\b",
        r"\B\d+\b",
        r"\b[aé]{1,300}\b",
        r"(?:\b|1)+é\B",
        r"\b{start}.\b{end}|^\d$",
        r"\b.*\d\b",
        r"\b",
        r"\B$",
    ];
    let pieces = ["1", "٣", "a", "é", "東", " ", "—", "\n"].map(str::as_bytes);
    let pieces = [&pieces[..], &[&b"\xff"[..]]].concat();
    let texts = prop::collection::vec(prop::sample::select(pieces), 0..16).prop_map(|it| it.concat());
    let mut runner = proptest::test_runner::TestRunner::deterministic();
    for source in sources {
        let mut quick = pattern::Matcher::guarded(source, false).unwrap();
        assert!(format!("{quick:?}").contains("WithBoundaries"), "{source}");
        let mut plain = pattern::Matcher::regex(source, false).unwrap();
        for _ in 0..500 {
            let text = proptest::strategy::ValueTree::current(&texts.new_tree(&mut runner).unwrap());
            assert_eq!(quick.is_in(&text), plain.is_in(&text), "{source} in {text:?}");
            assert_eq!(quick.matches(&text), plain.matches(&text), "{source} in {text:?}");
        }
    }
}

#[test]
fn a_filter_reports_json_that_it_cannot_parse() {
    struct Reported(bool);
    impl Host for Reported {
        fn decode(&mut self, _: Scope, _: &[u8]) -> Option<String> {
            None
        }

        fn has_space(&mut self, _: usize) -> bool {
            true
        }

        fn cannot_parse(&mut self) {
            self.0 = true;
        }
    }
    let outcome = |filter: &str, value: &[u8]| {
        let mut query = Query { filter: filter.parse().ok(), ..Query::default() };
        let mut host = Reported(false);
        (query.matches(&record("", value), &mut host), host.0)
    };
    let deep = "[".repeat(500) + &"]".repeat(500);
    for odd in [&br#""\ud83d""#[..], b"1e400", b"\"M\xfcller\"", deep.as_bytes(), b"NaN"] {
        let value = [br#"{"odd":"#, odd, br#","a":1}"#].concat();
        assert_eq!(outcome("value.a == 1", &value), (odd != b"NaN", odd == b"NaN"));
        assert_eq!([outcome("value.odd", &value), outcome("keys(value)", &value)], [(false, true); 2]);
    }
    assert_eq!([outcome("value.a", b"[INFO] a"), outcome("keys(value)", b"[INFO] a")], [(false, false); 2]);
}

fn passes(filter: &str, value: &[u8], mut host: TestHost) -> bool {
    let filter = filter.parse().unwrap_or_else(|error| panic!("{filter}: {error}"));
    Query { filter: Some(filter), ..Query::default() }.matches(&record("123", value), &mut host)
}

#[test]
fn a_filter_sees_all_parts_of_a_record() {
    let value =
        br#"{"id":9007199254740993,"paid":false,"at":"2026-01-02","items":[{"n":1},{"n":-2.5}],"true":0}"#;
    let fitting = [
        "key == '123' && key == 123 && starts_with(key, '12') && contains([5, 123], key)",
        "headers.retries > 3 && headers.\"trace-id\" == null && contains(keys(headers), 'trace-id')",
        "partition == 1 && offset == `2` && timestamp <= 3",
        "timestamp > '1970-01-01T00:00Z' && '1970-01-01 01:00:01+01:00' > timestamp",
        "value.id == 9007199254740993 && value.paid == false && value.true == 0",
        "value.at > '2026-01-01' && matches(value.at, '^\\d{4}-01')",
        "value.items[?n < -2] && value.items[-1].n == -2.5 && sum(value.items[*].n) == -1.5",
        "length(value.missing) > 0 || !value.paid",
        "contains([9007199254740993], value.id) && contains([123], key) && value.items[*].n == [1, -2.5]",
        "!value.items[?n > 5] && !!value.items[0].n",
    ];
    for filter in fitting {
        assert!(passes(filter, value, host()), "{filter}");
    }
    for filter in
        ["value.id == 9007199254740992", "value.missing == false", "value.missing < 1", "key == 'x'"]
    {
        assert!(!passes(filter, value, host()), "{filter}");
    }
    assert!(passes("value == '{broken'", b"{broken", host()));
    assert!(passes("value.a == 1", b"\x81\xa1a\x01", TestHost(Some(Encoding::MessagePack), usize::MAX)));
    assert!(!passes("value", value, TestHost(None, 1000)) && passes("value.at", value, TestHost(None, 1000)));
}

#[test]
fn a_filter_compares_times_as_times() {
    let value = br#"{"at":"2026-12-01T12:00:05.500Z","local":"2026-12-01T12:00:05.500","id":"2026-13-01",
        "all":["2026-12-01T13:00+02:00","2026-12-01T12:00Z"]}"#;
    for filter in [
        "value.at == '2026-12-01T13:00:05.5+01:00' && value.at == '2026-11-30 23:00:05.500000-13:00'",
        "value.at > '2026-12-01T13:00:05+01:00' && value.at > '2026-12-01T12:00:05Z'",
        "value.at < '2026-12-01T07:00:06-05:00[America/New_York]'",
        "value.at > '2026-12-01' && value.at < '2026-12-02' && value.at == value.local",
        "value.local > '2026-12-01 12:00' && value.local < '2026-12-01 12:01'",
        "contains(value.all, '2026-12-01T11:00Z') && max(value.all) == '2026-12-01T12:00Z'",
        "value.id > '2026-12-31' && value.id != '2026-13-01T00:00'",
    ] {
        assert!(passes(filter, value, host()), "{filter}");
        assert!(!passes(&format!("!({filter})"), value, host()), "{filter}");
    }
}

#[test]
fn a_filter_compares_all_digits_of_a_number() {
    let ascending = [
        "-89490200001234567892",
        "-89490200001234567891",
        "-9223372036854775809",
        "-9223372036854775808",
        "-0.100000000000000000001",
        "-0.1",
        "0",
        "1.00000000000000000001e-30",
        "1",
        "1.000000000000000001",
        "9007199254740992.0",
        "9007199254740993",
        "1e19",
        "10000000000000000001",
        "18446744073709551615",
        "18446744073709551616",
        "89490200001234567891",
        "89490200001234567891.5",
        "89490200001234567892",
        "1e40",
    ];
    for (at, number) in ascending.iter().enumerate() {
        let value = format!(r#"{{"a":"\\\"{number}\\","n":{number},"text":"{number}","list":[{number}]}}"#);
        for (other_at, other) in ascending.iter().enumerate() {
            for (filter, expected) in [
                (format!("value.n == {other}"), at == other_at),
                (format!("value.n < `{other}`"), at < other_at),
                (format!("value.n > '{other}'"), at > other_at),
                (format!("value.text == {other}"), at == other_at),
                (format!("to_number(value.text) >= {other}"), at >= other_at),
                (format!("keys(value) && value.list == [{other}]"), at == other_at),
                (format!("contains([{other}], max(value.list))"), at == other_at),
            ] {
                assert_eq!(passes(&filter, value.as_bytes(), host()), expected, "{filter} for {number}");
            }
        }
    }
    let value = br#"{"n":89490200001234567891,"price":"12.300000000000000000"}"#;
    let filter = "value.price == 12.3 && value.n == 8.9490200001234567891e19 && type(value.n) == 'number' \
        && abs(value.n) > 8e19 && !contains(value.n, '8') && !ends_with(value.n, '1')";
    assert!(passes(filter, value, host()));
}

#[test]
fn a_filter_that_is_wrong_or_costly_is_refused() {
    let cases = [
        ("status == 'a'", "write value.status"),
        ("value.status == \"FAILED\"", "or 'FAILED' for a string"),
        ("timestamp > '2020-01-01'", "write '2020-01-01T00:00:00Z' for UTC"),
        ("timestamp > 'today'", "write a time"),
        ("1700000000 < timestamp", "looks like seconds"),
        ("value.items[*].price > 100", "value.items[?price > 100]"),
        ("'a' == value.items[].sku", "test its items"),
        ("value.a = 1", "write == to compare"),
        ("value.customer == C-42", "a string needs single quotes, as in 'C-42'"),
        ("key != '=' && value.at >= 2026-12-01 || offset > 1", "as in '2026-12-01'"),
        ("value.a == 1 &&", "it ends too early"),
        ("value.a == 'x' 'y'", "the mistake is near 'y'"),
        ("value | [@, @] | [@, @]", "cannot build"),
        ("`[1,2]`[?`[1,2]`[?@]]", "cannot build"),
        ("to_string(value)", "no function to_string"),
        ("length(key, key)", "cannot take 2"),
        ("matches(key, key)", "write matches"),
        ("matches(key, '(')", "unclosed group"),
        (&"!".repeat(4000), "may have 4096 bytes"),
        (&format!("key{}", "||key".repeat(800)), "128 levels"),
    ];
    for (filter, cause) in cases {
        let error = filter.parse::<Filter>().unwrap_err();
        assert!(error.contains(cause), "{filter}: {error}");
    }
    assert!(passes(&format!("{}key{}", "(".repeat(100), ")".repeat(100)), b"", host()));
}

#[test]
fn message_pack_and_cbor_become_json() {
    let show =
        |encoding: Encoding, hex: &str| encoding.show(&Encoding::Hex.read(hex).unwrap()[0]).map(|it| it.0);
    let packed = "83 a161 93 c0 c3 ca3dcccccd 07 c402ffff a174 d6ff00000001";
    assert_eq!(
        show(Encoding::MessagePack, packed).unwrap(),
        r#"{"a":[null,true,0.1],"7":"//8=","t":[-1,"AAAAAQ=="]}"#
    );
    let cbor = "a3 6161 9f f6 f5 f97e00 ff 20 42ffff 6174 c11a00000001";
    assert_eq!(show(Encoding::Cbor, cbor).unwrap(), r#"{"a":[null,true,"NaN"],"-1":"//8=","t":[1,1]}"#);
    for wrong in ["7b7d", "dbffffffff", "ddffffffff", "819000", &"91".repeat(100_000)] {
        assert!(show(Encoding::MessagePack, wrong).is_err());
    }
    for wrong in ["0101", "7bffffffffffffffff", "9bffffffffffffffff", &"c1".repeat(100_000)] {
        assert!(show(Encoding::Cbor, wrong).is_err());
    }
}

#[test]
fn a_number_is_a_key_of_either_size() {
    let number = Key::parse("-2", Encoding::Int).unwrap();
    assert!(number.is(&(-2_i32).to_be_bytes()) && number.is(&(-2_i64).to_be_bytes()) && !number.is(b"-2"));
    assert!(Key::parse("abc", Encoding::Hex).is_err());
}

#[test]
fn no_cell_becomes_a_formula() {
    let line = |key, value| {
        let mut out = Vec::new();
        export::csv(&mut out, &record(key, value), &export::Decoded::default()).unwrap();
        String::from_utf8(out).unwrap().split(",\"[{").next().unwrap().to_owned()
    };
    for (number, text) in
        [("-12", "-1+2"), ("-0,5", "-e1"), ("-1.5E-3", "-1e1-A1"), ("-0.25", "+4930123"), ("-0", "-inf")]
    {
        assert_eq!(line(number, text.as_bytes()), format!("1,2,3,\"{number}\",\"'{text}\""));
    }
    assert_eq!(line("=1+1", b"\xff"), "1,2,3,\"'=1+1\",base64:/w==");
    assert_eq!(line("\t@a", b"a-b \"c\";+1\n-2"), "1,2,3,\"\t'@a\",\"a-b \"\"c\"\";'+1\n'-2\"");
}

#[test]
fn an_analysis_is_exact_for_few_keys_and_close_for_many() {
    let mut analysis = Analysis::new([0, 1]);
    for (key, len) in [("a", 10), ("b", 20), ("a", 1001)] {
        analysis.add(&record(key, &vec![0; len]));
    }
    analysis.add(&Record { key: None, value: None, ..record("", b"") });
    let expected = serde_json::json!({
        "records": 4, "bytes": 1034, "without_key": 1, "tombstones": 1, "keys": 2, "keys_exact": true, "skew": 2.0,
        "key_size": { "min": 1, "median": 1, "p99": 1, "max": 1 },
        "value_size": { "min": 10, "median": 20, "p99": 1000, "max": 1001 },
        "top_keys": [{ "key": "a", "records": 2 }, { "key": "b", "records": 1 }], "top_keys_exact": true,
        "partitions": [{ "partition": 0, "records": 0, "bytes": 0 }, { "partition": 1, "records": 4, "bytes": 1034 }],
    });
    assert_eq!(serde_json::to_value(analysis.report(None)).unwrap(), expected);

    for number in 0..50_000 {
        analysis.add(&record(&if number % 5 == 0 { "hot".into() } else { number.to_string() }, b""));
    }
    let report = analysis.report(None);
    assert!((38_000..42_000).contains(&report.keys) && !report.keys_exact, "{}", report.keys);
    assert!(report.top_keys[0].key == "hot" && (9950..=10_000).contains(&report.top_keys[0].records));
}

proptest! {
    #[test]
    fn unescaping_agrees_with_a_json_parser(text in any::<String>()) {
        let units: String = text.encode_utf16().map(|unit| format!("\\u{unit:04x}")).collect();
        for json in [serde_json::to_string(&text).unwrap(), format!("\"{units}\"")] {
            prop_assert_eq!(unescaped::of(json.as_bytes(), true), format!("\"{text}\"").into_bytes());
        }
    }

    #[test]
    fn highlights_lie_between_characters(json in r#"\[([a é":,\\]|\\u00e9|\\ud83d){0,20}"#, text in r#"[a é":,\\]{1,3}"#) {
        found(Pattern::text(&text, Case::Smart), &json);
    }

    #[test]
    fn any_bytes_become_json_or_an_error(bytes in prop::collection::vec(any::<u8>(), 0..4)) {
        for encoding in [Encoding::MessagePack, Encoding::Cbor] {
            if let Ok((json, _)) = encoding.show(&bytes) {
                prop_assert!(serde_json::from_str::<serde_json::Value>(&json).is_ok(), "{}", json);
            }
        }
    }
}
