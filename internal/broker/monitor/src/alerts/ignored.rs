//! The entries of `alert.ignore`. Each is a code, or a code with a colon and a subject.

use ottla_engine::settings::nearest;
use ottla_storage::conditions::{Fingerprint, fingerprint};

/// The codes of all conditions, one on each line.
const CODES: &str = include_str!("codes.txt");

/// Why an entry ignores nothing. The text follows the entry in a warning.
pub fn fault_of_ignored(entry: &str) -> Option<String> {
    if is_code(parts(entry).0) {
        return None;
    }
    let first_word = entry.trim().split([':', '=', ';', ' ']).next().unwrap_or_default();
    let advice = match nearest(first_word, CODES.lines()) {
        Some(code) if code == first_word => {
            "Write CODE or CODE:SUBJECT, and separate them with commas".into()
        }
        Some(code) => format!("Did you mean {code}?"),
        None => "The manual's list of conditions has the codes".into(),
    };
    Some(format!("ignores nothing, because no condition of the broker has this code. {advice}"))
}

pub(super) fn matches(entry: &str, code: &str, subject: &str) -> bool {
    let (ignored, only) = parts(entry);
    ignored == code && only.is_none_or(|it| it == subject.trim())
}

/// The same for a case whose subject is unknown.
pub(super) fn matches_fingerprint(entry: &str, code: &str, case: Fingerprint) -> bool {
    let (ignored, only) = parts(entry);
    ignored == code && only.is_none_or(|it| fingerprint(it) == case)
}

pub(super) fn is_code(code: &str) -> bool {
    CODES.lines().any(|it| it == code)
}

fn parts(entry: &str) -> (&str, Option<&str>) {
    entry.split_once(':').map_or((entry.trim(), None), |(code, subject)| (code.trim(), Some(subject.trim())))
}

#[cfg(test)]
mod tests {

    use super::*;

    /// `.ci/check-conditions` compares the manual with the causes.
    #[test]
    fn the_list_has_the_codes_of_the_manual() {
        let page = include_str!("../../../../../docs/reference/conditions.md");
        let rows = page.lines().filter_map(|it| it.strip_prefix("| `")?.split_once("` | "));
        let has_severity =
            |rest: &str| ["note |", "warning |", "problem |"].iter().any(|it| rest.starts_with(it));
        let mut codes = Vec::from_iter(rows.filter(|it| has_severity(it.1)).map(|it| it.0));
        codes.sort();
        let expected = codes.join("\n") + "\n";
        if std::env::var_os("UPDATE_DOCS").is_some() {
            return std::fs::write("src/alerts/codes.txt", expected).unwrap();
        }
        assert!(CODES == expected, "run UPDATE_DOCS=1 cargo test -p ottla-monitor the_list_has_the_codes");
    }

    #[test]
    fn blanks_do_not_count_and_a_typo_gets_advice() {
        assert!(
            matches(" group-stuck : a:b ", "group-stuck", "a:b")
                && matches("group-stuck ", "group-stuck", "a")
        );
        assert!(
            !matches("group-stuck:a", "group-stuck", "b") && !matches("group-stuck:", "group-stuck", "b")
        );
        assert_eq!(fault_of_ignored(" group-stuck : nightly"), None);
        for (entry, advice) in [
            ("group_stuck:nightly", "Did you mean group-stuck?"),
            ("group-stuck=nightly", "Write CODE or CODE:SUBJECT"),
            ("nightly", "list of conditions"),
        ] {
            assert!(fault_of_ignored(entry).unwrap().contains(advice), "{entry}");
        }
    }
}
