//! The entries of `alert.ignore`. Each is a code, or a code with a colon and a subject.
//!
//! The former code of a merged condition silences only the cases that it used to have.

use ottla_engine::settings::nearest;
use ottla_health::catalogue;
use ottla_storage::conditions::{Fingerprint, fingerprint};

/// Why an entry ignores nothing. The text follows the entry in a warning.
pub fn fault_of_ignored(entry: &str) -> Option<String> {
    if catalogue::find(parts(entry).0).is_some() {
        return None;
    }
    let first_word = entry.trim().split([':', '=', ';', ' ']).next().unwrap_or_default();
    let advice = match nearest(first_word, catalogue::all().map(|it| it.code)) {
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
    let former = catalogue::find(code).and_then(|it| it.former_case(subject));
    let mut names = former.into_iter().chain([(code, subject)]);
    names.any(|(code, subject)| ignored == code && only.is_none_or(|it| it == subject.trim()))
}

/// The same for a case whose subject is unknown. No former code matches it, because only the subject tells which one it had.
pub(super) fn matches_fingerprint(entry: &str, code: &str, case: Fingerprint) -> bool {
    let (ignored, only) = parts(entry);
    ignored == code && only.is_none_or(|it| fingerprint(it) == case)
}

fn parts(entry: &str) -> (&str, Option<&str>) {
    entry.split_once(':').map_or((entry.trim(), None), |(code, subject)| (code.trim(), Some(subject.trim())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_former_code_silences_its_own_cases_and_no_others() {
        let cases = [
            ("memory-short", "groups"),
            ("memory-short", "queues"),
            ("memory-short", "schemas"),
            ("clock-wrong", "ahead"),
            ("clock-wrong", "behind"),
            ("file-read-fails", "wal/1"),
            ("file-read-fails", "unsorted records in wal/1"),
        ];
        for (entry, silenced) in [
            ("group-memory", 0..1),
            ("group-memory:", 0..1),
            ("group-memory:groups", 0..0),
            ("queue-memory", 1..2),
            ("schema-memory", 2..3),
            ("memory-short", 0..3),
            ("memory-short:queues", 1..2),
            ("clock-ahead", 3..4),
            ("clock-behind", 4..5),
            ("storage-unreadable", 5..6),
            ("storage-unreadable:wal/1", 5..6),
            ("storage-cannot-sort", 6..7),
            ("storage-cannot-sort:wal/1", 6..7),
            ("storage-cannot-sort:wal/2", 0..0),
        ] {
            assert_eq!(fault_of_ignored(entry), None, "{entry}");
            let matching = cases.into_iter().filter(|(code, subject)| matches(entry, code, subject));
            assert_eq!(Vec::from_iter(matching), cases[silenced], "{entry}");
        }
        assert!(!matches_fingerprint("storage-unreadable", "file-read-fails", fingerprint("wal/1")));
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
