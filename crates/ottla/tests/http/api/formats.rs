//! Data means the same in each format, over HTTP and on the command line.

use base64::{Engine, prelude::BASE64_STANDARD};
use ottla_storage::{Random, SeededRandom};

use super::{search::text, *};
use crate::cli::shell::Shell;

const ORDER: &str = r#"{"type":"record","name":"shop.Order","fields":[{"name":"id","type":"long"},{"name":"price","type":"double"}]}"#;
const PIECES: [&[u8]; 20] = [
    b"a",
    b"7",
    b" ",
    b"\"",
    b"\\",
    b",",
    b";",
    b"=",
    b"-",
    b"'",
    b"\r",
    b"\n",
    b"\t",
    b"\0",
    b"\xff",
    b"\xc3\xa9",
    b"\xf0\x9f\x98\x80",
    b"base64:",
    b"null",
    b"\0\0\0\0\x63",
];

/// The key, the value and the value of a header.
type Parts = [Option<Vec<u8>>; 3];

#[test]
fn random_records_keep_their_bytes_in_every_format() {
    let (web, shell) = start();
    for seed in 0..ottla_sweep::sample_or_full(1, 10) {
        let random = SeededRandom::new(seed);
        let records: Vec<Parts> = (0..200).map(|_| std::array::from_fn(|_| random_bytes(&random))).collect();
        let [native, proxy, copy] = ["native", "proxy", "copy"].map(|name| {
            let topic = format!("{name}{seed}");
            create(&web, &topic, 1, json!({}));
            topic
        });
        let data = |bytes: &Option<Vec<u8>>| base64(bytes).map(|it| json!({ "base64": it }));
        let as_native = |[key, value, header]: &Parts| json!({"key": data(key), "value": data(value), "headers": [{"name": "h", "value": data(header)}]});
        send(&web, &native, records.iter().map(as_native).collect());
        assert_eq!(stored(&web, &native), records, "seed {seed}");

        let as_proxy =
            records.iter().map(|[key, value, _]| json!({"key": base64(key), "value": base64(value)}));
        post_to_proxy(&web, &proxy, "binary", &Value::from_iter(as_proxy).to_string());
        let without_headers = records.iter().cloned().map(|[key, value, _]| [key, value, None]);
        assert_eq!(stored(&web, &proxy), Vec::from_iter(without_headers), "seed {seed}");

        let download = text(&web, &format!("{native}/records?format=jsonl&key_as=base64&value_as=int"));
        std::fs::write(shell.dir.path().join("download"), download).unwrap();
        // Few records are numbers or MessagePack. `consume` reports the others, and prints them as they are.
        let script = format!(
            "for type in raw hex float msgpack; do
               ottla consume {native} -n 200 -o json --key-as $type --value-as $type 2>/dev/null || true
             done | cat download - | ottla produce {copy} --json -q"
        );
        shell.check(&script, "");
        assert_eq!(stored(&web, &copy), [&records[..]; 5].concat(), "seed {seed}");

        check_csv(&text(&web, &format!("{native}/records?format=csv")), &records);
    }
}

#[test]
fn an_edited_line_is_never_sent_without_its_edit() {
    let (web, shell) = start();
    create(&web, "t", 1, json!({}));
    register(&web, "t-value", ORDER);
    send(
        &web,
        "t",
        json!([{"key": "\0\u{7}", "value": {"json": {"id": 9_007_199_254_740_993_i64, "price": 2}}}]),
    );
    shell.check("ottla consume t -n 1 -o json --key-as int > line", "");
    let download = text(&web, "t/records?format=jsonl&key_as=int");
    assert_eq!(std::fs::read_to_string(shell.dir.path().join("line")).unwrap(), download);
    // The target has another schema under the id.
    let (target, target_shell) = start();
    create(&target, "t", 1, json!({}));
    register(&target, "t-value", &ORDER.replace("price", "weight"));
    std::fs::write(target_shell.dir.path().join("line"), download).unwrap();
    let refusal = |part| format!("ottla: line 1: the field \"{part}\" may differ from [..]\n[exit 2]");
    for (edit, part) in [
        ("s/993,/994,/", "value"),
        (r#"s/"value":{[^}]*}/"value":null/"#, "value"),
        (r#"s/"key":7/"key":8/"#, "key"),
        (r#"s/"key":7/"key":null/"#, "key"),
        // A double would round the number in the same way.
        ("s/993,/992,/", "value"),
        (r#"s/"value_hash":"[^"]*",//; s/993,/994,/"#, "value"),
        (r#"s/"key_hash":"[^"]*",//; s/"key":7/"key":null/"#, "key"),
    ] {
        target_shell
            .check(&format!("sed '{edit}' line | ottla produce t --json 2>&1 | grep ^ottla"), &refusal(part));
    }
    let tombstone = r#"{"value":null,"value_base64":"/w==","value_hash":"00000000"}"#;
    target_shell
        .check(&format!("ottla produce t --json <<<'{tombstone}' 2>&1 | grep ^ottla"), &refusal("value"));
    // Tools such as `jq` change the spelling. Bytes without their JSON need no hash.
    for change in [
        "",
        r#"s/"id":\([0-9]*\),"price":2.0/"price": 2, "id": \1/; s/"key":7,//"#,
        r#"s/"value_hash":"[^"]*",//; s/"value":{[^}]*},//"#,
    ] {
        target_shell.check(&format!("sed '{change}' line | ottla produce t --json -q"), "");
    }
    assert_eq!(stored(&target, "t"), [&stored(&web, "t")[..]; 3].concat());
    shell.check(
        "sed s/993,/994,/ line | ottla produce t --json --schema -q; ottla consume t --from 1 -n 1",
        r#"{"id":9007199254740994,"price":2.0}"#,
    );
}

#[test]
fn an_earlier_schema_becomes_the_latest_only_with_consent_and_if_it_is_compatible() {
    let (_web, shell) = start();
    let add = |name: &str, flag: &str| format!(r#"ottla schema add s - {flag} <<<'"{name}"'"#);
    shell.check(&add("int", ""), "Added version 1 of s: AVRO, id 1.");
    shell.check(&add("long", ""), "Added version 2 of s: AVRO, id 2.");
    shell.check(&format!("{} 2>/dev/null", add("int", "")), "[exit 6]");
    shell.check(&format!("{} &>/dev/null", add("int", "--yes")), "[exit 1]");
    shell.check("ottla schema config s --level none >/dev/null", "");
    shell.check(&add("int", "--yes"), "Added version 3 of s: AVRO, id 1.");
    for flag in ["", "--yes"] {
        shell.check(&add("int", flag), "The schema is already version 3 of s: AVRO, id 1.");
    }
}

#[test]
fn a_schema_that_encrypts_data_encodes_no_record() {
    let (web, shell) = start();
    create(&web, "t", 1, json!({}));
    for (subject, list, kind, is_disabled) in [
        ("field", "domainRules", "ENCRYPT", false),
        ("payload", "encodingRules", "ENCRYPT_PAYLOAD", false),
        ("disabled", "domainRules", "ENCRYPT", true),
    ] {
        let rules = json!({list: [{"name": "hide", "type": kind, "disabled": is_disabled}]});
        let schema = json!({"schema": r#""string""#, "ruleSet": rules});
        assert_eq!(web.call("POST", &format!("/registry/subjects/{subject}/versions"), &schema).0, 200);
        let records = json!({"records": [{"value": {"json": "secret", "subject": subject}}]});
        let (status, answer) = web.call("POST", &format!("{TOPICS}/t/records"), &records);
        assert_eq!(status, if is_disabled { 200 } else { 400 }, "{answer}");
        let refusal = format!("ottla: the schema of {subject} has a rule that encrypts data[..]\n[exit 1]");
        let command = format!(r#"echo '"secret"' | ottla produce t -q --schema={subject}"#);
        shell.check(&command, if is_disabled { "" } else { &refusal });
    }
    assert_eq!(stored(&web, "t").len(), 2);
}

#[test]
fn all_spellings_of_a_json_key_are_one_key() {
    let web = Web::start(&[]);
    create(&web, "t", 16, json!({}));
    let keys =
        [r#"{"to":"é/","n":1.5}"#, r#"{"to": "\u00e9\/", "n": 1.50}"#, "{\n\t\"to\" : \"é/\", \"n\":15e-1}"];
    let records = keys.map(|it| format!(r#"{{"key":{it},"value":1}}"#)).join(",");
    post_to_proxy(&web, "t", "json", &format!("[{records}]"));
    let found = read(&web, "t", "").0;
    assert_eq!(column(&found, "/key/text"), json!([keys[0], keys[0], keys[0]]));
    assert_eq!(column(&found, "/partition"), json!(vec![&found[0]["partition"]; 3]));
}

#[test]
fn a_decoded_key_finds_its_last_value_in_any_version_of_its_schema() {
    let (web, shell) = start();
    create(&web, "t", 16, json!({}));
    let write = |key: Value, value: &str| {
        let stamp = || read(&web, "t", "limit=1").0[0]["time"].as_i64();
        let before = stamp();
        // Partitions are compared by time.
        while stamp() == before {
            send(&web, "t", json!([{"key": key, "value": value}]));
        }
    };
    register(&web, "t-key", ORDER);
    write(json!({"json": {"id": 7, "price": 1}}), "old");
    register(&web, "t-key", &ORDER.replacen('{', r#"{"doc":"Another id.","#, 1));
    write(json!({"json": {"id": 7, "price": 1}}), "new");
    write(json!({"json": {"id": 8, "price": 1}}), "other");
    write(json!("plain"), "text");
    register(&web, "shop.Name", r#""string""#);
    write(json!({"json": "bob", "subject": "shop.Name"}), "name");
    for (key, key_as, value) in
        [(r#"{"price": 1, "id": 7}"#, "", "new"), ("plain", "", "text"), ("bob", "schema", "name")]
    {
        let escaped = String::from_iter(key.bytes().map(|it| format!("%{it:02x}")));
        let [parameter, flag] = ["&key_as=", "--key-as "].map(|it| if key_as.is_empty() { "" } else { it });
        let answer = text(&web, &format!("t/last?key={escaped}{parameter}{key_as}"));
        assert!(answer.contains(&format!(r#""text":"{value}""#)) && !answer.contains("warning"), "{answer}");
        shell.check(&format!("ottla get t '{key}' {flag}{key_as}"), value);
    }
    shell.check(r#"ottla get t '{"id":9,"price":1}'"#, "ottla: no record has the key [..]\n[exit 8]");
}

#[test]
fn a_filter_says_that_it_skipped_undecoded_records() {
    let (web, shell) = start();
    create(&web, "t", 1, json!({}));
    register(&web, "orders", ORDER);
    send(&web, "t", json!([{"value": {"json": {"id": 7, "price": 1}, "subject": "orders"}}]));
    for (query, count, warns) in [
        ("filter=value.id==7", 0, true),
        ("filter=value.id==7&value_as=schema", 1, false),
        ("filter=value==null", 0, false),
    ] {
        let (found, end) = read(&web, "t", query);
        assert_eq!((found.as_array().unwrap().len(), end["warning"].is_string()), (count, warns), "{query}");
    }
    let search = "ottla consume t --until end --filter value.id==7";
    shell.check(search, "Warning: the filter skipped records [..] add --value-as schema.");
    shell.check(&format!("{search} --value-as schema"), r#"{"id":7,"price":1.0}"#);
}

#[test]
fn a_filter_finds_the_same_times_and_long_numbers_everywhere() {
    let (web, shell) = start();
    create(&web, "t", 1, json!({}));
    // The subject is named for the record.
    let at = r#"{"name":"at","type":{"type":"long","logicalType":"timestamp-millis"}}"#;
    register(&web, "shop.Visit", &format!(r#"{{"type":"record","name":"shop.Visit","fields":[{at}]}}"#));
    let visit =
        |at: &str| json!({"json": {"at": format!("2026-12-01T12:00:{at}Z")}, "subject": "shop.Visit"});
    let card = |number: &str| json!(format!(r#"{{"c":{number}}}"#));
    let cards =
        ["89490200001234567891", "89490200001234567892"].map(|it| [card(it), card(&format!(r#""{it}""#))]);
    let values = ["04.999", "05", "05.001"].map(visit).into_iter().chain(cards.into_iter().flatten());
    send(&web, "t", values.map(|it| json!({ "value": it })).collect());
    for (filter, offsets) in [
        ("value.at >= '2026-12-01T13:00:05+01:00'", [1, 2]),
        ("value.at <= '2026-12-01T12:00:05Z'", [0, 1]),
        ("value.c == 89490200001234567891", [3, 4]),
        ("value.c > 89490200001234567891", [5, 6]),
    ] {
        let escaped = String::from_iter(filter.bytes().map(|it| format!("%{it:02x}")));
        let found = read(&web, "t", &format!("order=oldest&filter={escaped}")).0;
        assert_eq!(column(&found, "/offset"), json!(offsets), "{filter}");
        let command = format!(r#"ottla consume t --until end -f '%o\n' --filter "{filter}""#);
        shell.check(&command, &format!("{}\n{}", offsets[0], offsets[1]));
    }

    // These bytes only start like the schema's id.
    send(&web, "t", json!([{"value": "\0\0\0\0\x01abc"}]));
    assert_eq!(read(&web, "t", "limit=1").0[0]["value"], json!({"size": 8, "text": "\0\0\0\0\x01abc"}));
    shell.check(r"ottla consume t --from 7 --until end | tr -d '\000\001'", "abc");
    // These fit the schema too, but may be an integer.
    send(&web, "t", json!([{"value": "\0\0\0\0\x01\u{80}\x01"}]));
    assert!(!read(&web, "t", "limit=1").0[0]["value"].to_string().contains("1970"));
    shell.check("ottla consume t --from 8 --until end | wc -c", "9");
}

fn start() -> (Web, Shell) {
    let web = Web::start(&[]);
    let shell = Shell::new(web.broker.addresses[0]);
    (web, shell)
}

fn register(web: &Web, subject: &str, schema: &str) {
    let path = format!("/registry/subjects/{subject}/versions");
    assert_eq!(web.call("POST", &path, &json!({ "schema": schema })).0, 200);
}

fn post_to_proxy(web: &Web, topic: &str, format: &str, records: &str) {
    let media = format!("application/vnd.kafka.{format}.v2+json");
    let body = format!(r#"{{"records":{records}}}"#);
    let response =
        web.request("POST", &format!("/topics/{topic}"), &[("content-type", &media)], body.as_bytes());
    assert_eq!(response.status(), 200);
}

fn random_bytes(random: &SeededRandom) -> Option<Vec<u8>> {
    let count = (random.next_u64() % 8).checked_sub(1)?;
    Some((0..count).flat_map(|_| PIECES[random.next_u64() as usize % PIECES.len()]).copied().collect())
}

fn base64(bytes: &Option<Vec<u8>>) -> Option<String> {
    bytes.as_ref().map(|it| BASE64_STANDARD.encode(it))
}

fn stored(web: &Web, topic: &str) -> Vec<Parts> {
    let bytes = |data: &Value| match data["base64"].as_str() {
        Some(text) => BASE64_STANDARD.decode(text).ok(),
        None => data["text"].as_str().map(Vec::from),
    };
    let records = read(web, topic, "order=oldest&limit=10000").0;
    let parts = |it: &Value| [&it["key"], &it["value"], &it["headers"][0]["value"]].map(bytes);
    records.as_array().unwrap().iter().map(parts).collect()
}

/// Each record is exact, or has only more apostrophes and counts in the last line. No cell becomes a formula.
fn check_csv(file: &str, records: &[Parts]) {
    let rows = csv_rows(file);
    let mut changed = Vec::new();
    for (offset, (row, record)) in rows[1..].iter().zip(records).enumerate() {
        let cell = |text: &String| match text.strip_prefix("base64:") {
            Some(text) => BASE64_STANDARD.decode(text).unwrap(),
            None => text.clone().into_bytes(),
        };
        let header = row[5].as_ref().unwrap().parse::<Value>().unwrap()[0].take();
        let decoded = header["value_base64"].as_str().map(|it| BASE64_STANDARD.decode(it).unwrap());
        let found = [
            row[3].as_ref().map(cell),
            row[4].as_ref().map(cell),
            decoded.or(header["value"].as_str().map(Vec::from)),
        ];
        let bare = |parts: Parts| {
            parts.map(|it| it.map(|bytes| Vec::from_iter(bytes.into_iter().filter(|it| *it != b'\''))))
        };
        changed.extend((found != *record).then_some(offset));
        assert_eq!(bare(found), bare(record.clone()));
    }
    assert_eq!(rows.len(), records.len() + 2);
    let warning = rows[rows.len() - 1][0].as_ref().unwrap();
    assert!(
        warning.contains(&format!("in {} records, first at offset {} ", changed.len(), changed[0])),
        "{warning}"
    );
    for cell in file.split([';', '\t', '\r', '\n']) {
        assert!(!cell.trim_start_matches([' ', '"']).starts_with(['=', '-']), "{cell}");
    }
}

/// An empty cell without quotes is `None`.
fn csv_rows(file: &str) -> Vec<Vec<Option<String>>> {
    let split = |text: &str, separator: char| {
        let mut is_quoted = false;
        let parts = text.split(|it| {
            is_quoted ^= it == '"';
            it == separator && !is_quoted
        });
        Vec::from_iter(parts.map(String::from))
    };
    let cell = |text: String| match text.strip_prefix('"') {
        Some(rest) => Some(rest[..rest.len() - 1].replace("\"\"", "\"")),
        None => Some(text).filter(|it| !it.is_empty()),
    };
    let row = |line: &String| split(line.strip_suffix('\r').unwrap(), ',').into_iter().map(cell).collect();
    split(file.strip_suffix('\n').unwrap(), '\n').iter().map(row).collect()
}
