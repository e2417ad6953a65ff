//! Generates the page `docs/reference/conditions.md` from the catalogue, and tests that it is up to date.

use std::{env, fs};

use super::{ALL, Cause, REFUSED_SIZE};

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/conditions.md");
const HEAD: &str = "\
# Conditions

<!-- Generated from internal/shared/health/src/catalogue/ by `UPDATE_DOCS=1 cargo test -p ottla-health page`. -->

A condition is a fault that the broker knows about itself. [`ottla doctor`](../run/doctor.md) and the console show each with advice, and the log with `condition=CODE`.
A *problem* means that something does not work, and a *warning* that something is at risk. Both cause an [alert](../run/alerts.md), and a *note* does not.

A condition ends when its cause is gone. If it has a time in parentheses, it lasts that long after the last event, or until a restart.
";
const ABOUT_REFUSALS: &str = "\
These warnings end when the topic has taken records for a minute without refusals. After recurring refusals, that takes up to ten minutes, so that a good producer cannot hide a bad one.

";
const TAIL: &str = "
## Limits

A condition lists up to 100 cases, and counts the others. Half of the list is for the largest cases, and half for the newest. The log gets five new cases a minute, and repeats a lasting one hourly.
While nobody asks, the broker measures every 10 s, and its disk, waiting records and dead letters every minute.
";

#[test]
fn the_page_is_up_to_date() {
    let page = page();
    if env::var_os("UPDATE_DOCS").is_some() {
        fs::write(PATH, &page).unwrap();
    }
    assert!(
        fs::read_to_string(PATH).unwrap() == page,
        "docs/reference/conditions.md is out of date: run UPDATE_DOCS=1 cargo test -p ottla-health page",
    );
}

fn page() -> String {
    let mut page = String::from(HEAD);
    for (title, files) in ALL {
        let rows = files.concat();
        let about = if rows.contains(&&REFUSED_SIZE) { ABOUT_REFUSALS } else { "" };
        page += &format!("\n## {title}\n\n{about}| code | severity | cause |\n|---|---|---|\n");
        for Cause { code, severity, meaning, .. } in rows {
            page += &format!("| `{code}` | {} | {meaning} |\n", severity.name());
        }
    }
    page + TAIL
}
