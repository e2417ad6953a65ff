//! Generates the tables of `docs/reference/exit-codes.md` from the comments of the codes, and tests that they are up to date.

use std::{env, fs};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const HEAD: &str = "| code | meaning |\n|---|---|\n";
/// The files that define the codes, in the order of the tables.
const SOURCES: [&str; 2] = ["internal/tools/cli-shared/src/failure.rs", "crates/server/src/exit.rs"];

/// A row for each item that has a comment and a number.
fn rows(source: &str) -> String {
    let mut rows = String::new();
    let mut comment = Vec::new();
    for line in fs::read_to_string(format!("{ROOT}/{source}")).unwrap().lines().map(str::trim) {
        if let Some(text) = line.strip_prefix("/// ") {
            comment.push(text);
            continue;
        }
        let code =
            line.rsplit_once(" = ").and_then(|(_, it)| it.trim_end_matches([',', ';']).parse::<u8>().ok());
        if let Some(code) = code.filter(|_| !comment.is_empty()) {
            rows += &format!("| {code} | {} |\n", comment.join(" "));
        }
        comment.clear();
    }
    rows
}

#[test]
fn the_page_is_up_to_date() {
    let path = format!("{ROOT}/docs/reference/exit-codes.md");
    let page = fs::read_to_string(&path).unwrap();
    let mut parts = page.split(HEAD);
    let mut expected = parts.next().unwrap().to_owned();
    for source in SOURCES {
        let (_, after_table) = parts.next().unwrap().split_once("\n\n").unwrap();
        expected += &format!("{HEAD}{}\n{after_table}", rows(source));
    }
    if env::var_os("UPDATE_DOCS").is_some() {
        fs::write(path, expected).unwrap();
    } else {
        assert_eq!(page, expected, "run UPDATE_DOCS=1 cargo test -p ottla exit_codes");
    }
}
