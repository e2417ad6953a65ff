//! Keeps `docs/internals/mqtt-conformance.md` complete, and its names of tests true.

use std::{fs, path::Path};

/// The sections of each specification that have statements, each with the number of its last one.
const SECTIONS_311: &str = "1.5.3-3 2.2.2-2 2.3.1-7 3.1.0-2 3.1.2-24 3.1.3-11 3.1.4-5 3.2.0-1 3.2.2-6 3.3.1-12 3.3.2-3 \
    3.3.4-1 3.3.5-2 3.6.1-1 3.8.1-1 3.8.3-4 3.8.4-6 3.9.3-2 3.10.1-1 3.10.3-2 3.10.4-6 3.12.4-1 3.14.1-1 3.14.4-3 4.1.0-2 \
    4.3.1-1 4.3.2-2 4.3.3-2 4.4.0-1 4.5.0-2 4.6.0-6 4.7.1-3 4.7.2-1 4.7.3-4 4.8.0-2 6.0.0-4 7.0.0-2 7.1.1-1 7.1.2-1";
const SECTIONS_5: &str = "1.5.4-3 1.5.5-1 1.5.7-1 2.1.3-1 2.2.1-6 2.2.2-1 3.1.0-2 3.1.2-30 3.1.3-12 3.1.4-6 3.2.0-2 \
    3.2.2-22 3.3.1-13 3.3.2-20 3.3.4-10 3.4.2-3 3.5.2-3 3.6.1-1 3.6.2-3 3.7.2-3 3.8.1-1 3.8.3-5 3.8.4-8 3.9.2-2 3.9.3-2 \
    3.10.1-1 3.10.3-2 3.10.4-6 3.11.2-2 3.11.3-2 3.12.4-1 3.14.0-1 3.14.1-1 3.14.2-4 3.14.4-3 3.15.1-1 3.15.2-3 4.1.0-2 \
    4.2.0-1 4.3.1-1 4.3.2-5 4.3.3-13 4.4.0-2 4.5.0-2 4.6.0-6 4.7.0-1 4.7.1-2 4.7.2-1 4.7.3-4 4.8.2-6 4.9.0-3 4.12.0-7 \
    4.12.1-2 4.13.1-1 4.13.2-1 6.0.0-4";

/// The directories with the modules that the page names.
const ROOTS: [&str; 3] = ["tests/mqtt", "../mqtt-protocol/tests/packets", "../mqtt-protocol/src"];

#[test]
fn each_test_that_the_page_names_exists() {
    let page = page();
    let names = Vec::from_iter(page.split('`').skip(1).step_by(2).filter_map(|code| code.rsplit_once("::")));
    assert!(!names.is_empty());
    let missing = Vec::from_iter(names.into_iter().filter(|(module, function)| {
        let files = ROOTS.iter().filter_map(|root| read(&format!("{root}/{}.rs", module.replace("::", "/"))));
        let code = String::from_iter(files).replace(char::is_whitespace, "");
        !code.contains(&format!("#[test]fn{function}("))
    }));
    assert_eq!(missing, []);
}

#[test]
fn each_statement_is_in_exactly_one_row() {
    let page = page();
    for (column, sections) in [(1, SECTIONS_311), (2, SECTIONS_5)] {
        let cells = page.lines().filter_map(|line| line.strip_prefix('|')?.split('|').nth(column - 1));
        let words = cells.flat_map(|cell| cell.split([',', ' ']));
        let mut listed = Vec::from_iter(words.filter(|word| word.contains('.') && word.contains('-')));
        for (section, last) in sections.split(' ').filter_map(|it| it.split_once('-')) {
            // MQTT 5 has no statement 2.2.1-1.
            for number in 1 + u8::from(section == "2.2.1")..=last.parse().unwrap() {
                let id = format!("{section}-{number}");
                let at = listed.iter().position(|it| *it == id);
                listed.remove(at.unwrap_or_else(|| panic!("column {column} lacks {id}")));
            }
        }
        assert!(listed.is_empty(), "column {column} repeats or invents {listed:?}");
    }
}

fn page() -> String {
    read("../../../docs/internals/mqtt-conformance.md").unwrap()
}

fn read(path: &str) -> Option<String> {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).ok()
}
