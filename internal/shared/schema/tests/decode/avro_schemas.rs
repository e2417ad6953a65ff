//! Strict parsing of Avro schemas, and their forms. The tests of Avro write JSON with single quotes.

use ottla_schema::{Definition, Format, Import, SCHEMA_BYTES_MAX};

pub fn json(text: &str) -> String {
    text.replace('\'', "\"")
}

pub fn avro(text: &str) -> Definition {
    parse(text, &[]).unwrap()
}

pub fn record(name: &str, fields: &str) -> String {
    format!("{{'type':'record','name':'{name}','fields':[{fields}]}}")
}

pub fn parse(text: &str, imports: &[&str]) -> Result<Definition, String> {
    let imports: Vec<_> = imports.iter().map(|it| Import { name: "other".into(), text: json(it) }).collect();
    Definition::parse(Format::Avro, &json(text), &imports)
}

#[test]
fn the_forms_never_change() {
    let schema = avro(
        r"{'z':[1.50,1e2,{'b':true,'a':null}], 'name':'a.R', 'aliases':['Q','.P'], 'doc':'\u00e9 \n\u0001\/', 'fields':[
        {'type':{'type':'string'},'name':'s','order':'ascending','aliases':[],'default':''},
        {'name':'e','order':'IGNORE','type':{'default':'B','symbols':['B','A'],'type':'enum','name':'.E'}},
        {'name':'n','x':1,'aliases':['m'],'type':['E',{'items':{'type':'R'},'type':'array'},
        {'logicalType':'date','type':'int'},{'size':2,'type':'fixed','name':'F'}]}], 'type':'record'}",
    );
    let canonical = "'a.R'\n{'type':'enum','name':'E','symbols':['B','A'],'default':'B'}\n\
        {'type':'fixed','name':'F','namespace':'a','size':2}\n\
        {'type':'record','name':'R','namespace':'a','doc':'é \\n\\u0001/','fields':[\
        {'name':'s','type':'string','default':''},{'name':'e','type':'E','order':'ignore'},\
        {'name':'n','type':['E',{'type':'array','items':'a.R'},{'type':'int','logicalType':'date'},'a.F'],\
        'aliases':['m'],'x':1}],'aliases':['.P','a.Q'],'z':[0x3ff8000000000000,100,{'a':null,'b':true}]}";
    assert_eq!(String::from_utf8(schema.canonical()).unwrap(), json(canonical));
    assert_eq!(avro(&schema.normalized()).canonical(), schema.canonical());
    assert_eq!(
        avro("{'z':1.0,'a':2,'fields':[{'type':['R'],'name':'r'}],'name':'a.R','type':'record'}")
            .normalized(),
        json(
            "{'type':'record','name':'R','namespace':'a','fields':[{'name':'r','type':['a.R']}],'a':2,'z':1.0}"
        )
    );
}

#[test]
fn a_mark_line_ends_and_comments_do_not_count() {
    let text = "\u{feff}/* it's é */\r\n{ 'x' : 'a // \\' b', // c\r\n\t'type': 'int' }\r\n";
    assert_eq!(parse(text, &[text]).unwrap().text(), json("{'x':'a // \\' b','type':'int'}"));
    assert_eq!(avro(text).encode("\u{feff}1\r\n", None), Ok(vec![2]));
}

#[test]
fn a_schema_with_references_equals_its_inlined_text() {
    let leaf = record("b.Leaf", "");
    let holder = |name, of: &str| record(name, &format!("{{'name':'f','type':{of}}}"));
    let imports = [&*leaf, &record("Unused", ""), &holder("a.Middle", "'b.Leaf'"), &leaf];
    let schema = parse(&holder("a.Top", "'Middle'"), &imports).unwrap();
    let whole = avro(&holder("a.Top", &holder("Middle", &leaf)));
    assert_ne!(schema.canonical(), whole.canonical());
    assert_eq!(schema.inlined(), Some(whole.canonical()));
    assert_eq!(whole.inlined(), Some(whole.canonical()));
    assert_eq!(schema.decode(&[], 100), Ok(json("{'f':{'f':{}}}")));
    assert_eq!((schema.check_new(), schema.warnings()), (Ok(()), Vec::new()));
    assert_eq!(schema.resolved(), Some(whole.normalized()));
}

#[test]
fn a_resolved_schema_defines_each_type_once() {
    let text = record("a.R", "{'name':'x','type':'Bare'},{'name':'y','type':['Bare','R']}");
    let schema = parse(&text, &[&record("Bare", "{'name':'d','type':'double','default':0.5}")]).unwrap();
    let resolved = avro(&schema.resolved().unwrap());
    assert_eq!((resolved.check_new(), Some(resolved.canonical())), (Ok(()), schema.inlined()));
}

#[test]
fn flaws_are_refusals_or_warnings() {
    let with = |of: &str| avro(&record("R", &format!("{{'name':'f','type':{of}}}")));
    let symbols = "{'type':'enum','name':'E','symbols':['A']}";
    for (of, why) in [
        ("'string','default':null", "expects string, not null"),
        ("'int','default':'1'", "expects int"),
        ("'int','default':1.0", "expects int"),
        ("['null','int'],'default':{'int':1}", "not an object"),
        ("{'type':'int','logicalType':'date'},'default':'2030-01-01'", "expects int"),
        ("{'type':'bytes','logicalType':'decimal','precision':2},'default':0", "a string"),
        ("'R','default':{}", "too deeply"),
        (&format!("{symbols},'default':'B'"), "expects A"),
        (&format!("[{symbols},{{'type':'map','values':{symbols}}}]"), "E is defined twice"),
        (&format!("['E',{{'type':'map','values':{symbols}}}]"), "before its definition"),
    ] {
        let error = with(of).check_new().unwrap_err();
        assert!(error.starts_with("R.f: ") && error.contains(why), "{of}: {error}");
    }
    for (of, why) in [
        ("['null','R'],'default':null", None),
        ("'double','default':'NaN'", None),
        ("{'type':'string','logicalType':'uuid'}", None),
        ("{'type':'fixed','name':'F','size':16,'logicalType':'decimal','precision':38}", None),
        ("{'type':'fixed','name':'F','size':16,'logicalType':'decimal','precision':39}", Some("precision")),
        ("['int','null'],'default':null", Some("first branch")),
        ("{'type':'fixed','name':'F','size':2},'default':''", Some("2 characters")),
        ("{'type':'fixed','name':'a-b.F','size':2}", Some("the name a-b")),
        ("['null',{'type':'R'}]", Some("write only")),
        ("'int','logicalType':'date'", Some("no effect on a field")),
        ("{'type':'int','logicalType':'timestamp-millis'}", Some("does not fit")),
    ] {
        let warnings = with(of).warnings();
        assert_eq!((with(of).check_new(), warnings.len()), (Ok(()), why.iter().len()), "{of}: {warnings:?}");
        assert!(
            why.is_none_or(|why| warnings[0].starts_with("R.f: ") && warnings[0].contains(why)),
            "{warnings:?}"
        );
    }
}

#[test]
fn a_short_name_finds_an_enclosing_record() {
    let inner = record("a-b.Inner", "{'name':'r','type':['null','R']}");
    let schema = avro(&record("R", &format!("{{'name':'i','type':{inner}}}")));
    assert_eq!(schema.decode(&[2, 0], 100), Ok(json("{'i':{'r':{'i':{'r':null}}}}")));
}

#[test]
fn invalid_schemas_are_explained() {
    let many_uses = vec!["'a'"; 20_000].join(",");
    for (text, why) in [
        ("/*\n*/ {,", "line 2 column 5"),
        ("'int' /*", "trailing characters"),
        ("'\\ud800'", "surrogate"),
        ("'A\\u001b'", "the type A\\u{1b} is not defined"),
        ("{'type':'array'}", "\"items\" is missing"),
        ("['int',['long']]", "another union"),
        ("{'type':'fixed','name':'F','size':-1}", "no valid size"),
        ("{'type':'enum','name':'E','symbols':['A'],'default':'B'}", "B is not a symbol of E"),
        (&record("int", ""), "primitive"),
        (&record("1a", ""), "is invalid"),
        (&record("a..R", ""), "namespace"),
        (&record("R", "{'name':'a','type':'int'},{'name':'a','type':'int'}"), "R has a twice"),
        (&record("R", "{'name':'a','type':['int','int']}"), "a: a union contains int twice"),
        (&record("R", &format!("{{'name':'a','type':{}}}", record("R", ""))), "two different definitions"),
        (&record(&"n".repeat(513), ""), "512 bytes"),
        (&format!("{{'type':'fixed','name':'{}.F','aliases':[{many_uses}]}}", "n".repeat(500)), "full names"),
        (&" ".repeat(SCHEMA_BYTES_MAX + 1), "1048576 bytes"),
    ] {
        let error = parse(text, &[]).unwrap_err();
        assert!(error.contains(why), "{text:.100}: {error}");
    }
    assert!(parse("'int'", &["{"]).unwrap_err().starts_with("in the reference other"));
    assert!(parse("'int'", &["'int'"; 1001]).unwrap_err().contains("1000 references"));
    assert!(parse("'int'", &[&*" ".repeat(1 << 20); 5]).unwrap_err().contains("4194304 bytes"));
}

#[test]
fn the_deepest_schema_fits_the_stack() {
    let nested = |depth| "{'type':'array','items':".repeat(depth) + "'int'" + &"}".repeat(depth);
    let schema = avro(&nested(200));
    assert_eq!(schema.normalized(), json(&nested(200)));
    assert_eq!(crate::avro_changes::backward(&schema, &avro(&nested(199))).len(), 1);
    assert!(parse(&nested(201), &[]).unwrap_err().contains("too deeply"));
}
