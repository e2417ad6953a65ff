//! The rules for strings, topic names and filters.

/// The prefix of a shared subscription.
pub const SHARED: &str = "$share/";
/// The longest name or filter, in bytes.
pub const NAME_BYTES_MAX: usize = 4096;
/// The most levels of a name or filter.
pub const LEVELS_MAX: usize = 128;

/// Whether a packet may carry this string. Clients may close their connection at a control character or a noncharacter.
pub fn is_text(text: &str) -> bool {
    let is_allowed = |char: char| {
        !char.is_control() && !matches!(char, '\u{fdd0}'..='\u{fdef}') && char as u32 & 0xfffe != 0xfffe
    };
    text.len() <= usize::from(u16::MAX)
        && (text.bytes().all(|byte| matches!(byte, b' '..=b'~')) || text.chars().all(is_allowed))
}

/// Whether this [text](is_text) is the name of a topic.
pub fn is_name(name: &str) -> bool {
    fits(name) && !name.bytes().any(|byte| byte == b'+' || byte == b'#')
}

/// Whether this [text](is_text) is a filter.
pub fn is_filter(filter: &str) -> bool {
    fits(filter) && is_well_formed(filter)
}

/// Whether the specification allows this filter. It may still exceed our limits.
pub fn is_well_formed(filter: &str) -> bool {
    let before_hash = if filter == "#" { "" } else { filter.strip_suffix("/#").unwrap_or(filter) };
    !filter.is_empty() && before_hash.split('/').all(|level| level == "+" || !level.contains(['+', '#']))
}

/// Splits `$share/GROUP/FILTER`. Another filter has no group. `None` if the text is neither.
pub fn split_shared(text: &str) -> Option<(Option<&str>, &str)> {
    let (group, filter) = match text.strip_prefix(SHARED) {
        Some(rest) => {
            rest.split_once('/').filter(|(group, _)| is_name(group)).map(|it| (Some(it.0), it.1))?
        }
        None => (None, text),
    };
    is_filter(filter).then_some((group, filter))
}

/// Whether a filter matches a name.
pub fn matches(filter: &str, name: &str) -> bool {
    covers(filter, name)
}

/// Whether a filter matches every name that another one matches. It compares level by level, so it misses that `+/#`
/// covers `#`.
pub fn covers(filter: &str, other: &str) -> bool {
    let mut others = other.split('/');
    for level in filter.split('/') {
        match (level, others.next()) {
            ("#", _) => return !is_hidden(filter, other),
            ("+", Some(other)) if other != "#" => {}
            (_, other) if other == Some(level) => {}
            _ => return false,
        }
    }
    others.next().is_none() && !is_hidden(filter, other)
}

/// Whether two filters may match the same name.
pub fn overlap(one: &str, other: &str) -> bool {
    let mut ones = one.split('/');
    let mut others = other.split('/');
    loop {
        match (ones.next(), others.next()) {
            (Some("#"), _) | (_, Some("#")) | (None, None) => {
                return !is_hidden(one, other) && !is_hidden(other, one);
            }
            (Some(one), Some(other)) if one == other || one == "+" || other == "+" => {}
            _ => return false,
        }
    }
}

/// The prefix that all names matching this filter share.
pub fn prefix(filter: &str) -> &str {
    // `a/#` matches `a` too.
    filter
        .find(['+', '#'])
        .map_or(filter, |at| &filter[..at.saturating_sub(usize::from(&filter[at..] == "#"))])
}

fn fits(name: &str) -> bool {
    // A shorter text cannot have too many levels.
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && (name.len() < LEVELS_MAX || name.bytes().filter(|byte| *byte == b'/').count() < LEVELS_MAX)
}

/// A wildcard at the start does not match names that begin with `$`.
fn is_hidden(filter: &str, name: &str) -> bool {
    name.starts_with('$') && filter.starts_with(['+', '#'])
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// All texts of up to three of these levels.
    pub(crate) fn all(levels: &[&str]) -> Vec<String> {
        let longer = |texts: &[String]| {
            Vec::from_iter(
                texts.iter().flat_map(|text| levels.iter().map(move |level| format!("{text}/{level}"))),
            )
        };
        let one = Vec::from_iter(levels.iter().map(|level| String::from(*level)));
        let two = longer(&one);
        [longer(&two), two, one].concat()
    }

    #[test]
    fn names_and_filters_are_told_from_other_text() {
        let long = "a".repeat(NAME_BYTES_MAX + 1);
        let deep = "/".repeat(LEVELS_MAX);
        for (text, expected) in [
            ("a/b", (true, true)),
            ("/", (true, true)),
            (&long[1..], (true, true)),
            (&deep[1..], (true, true)),
            ("#", (false, true)),
            ("/#", (false, true)),
            ("+/a/+/#", (false, true)),
            ("", (false, false)),
            ("a#", (false, false)),
            ("#/a", (false, false)),
            ("#/#", (false, false)),
            ("a+/b", (false, false)),
            (&long, (false, false)),
            (&deep, (false, false)),
        ] {
            assert_eq!((is_name(text), is_filter(text)), expected, "{text}");
        }
        assert!(is_text("größe 😀 \u{feff}"));
        assert!(
            !["\0", "a\n", "\u{7f}", "\u{9f}", "\u{fdd0}", "\u{ffff}", "\u{1fffe}"].into_iter().any(is_text)
        );
    }

    #[test]
    fn a_shared_filter_needs_a_group_and_a_filter() {
        assert_eq!(split_shared("$share/g/a/#"), Some((Some("g"), "a/#")));
        assert_eq!(split_shared("$shared/a"), Some((None, "$shared/a")));
        for wrong in ["$share/g", "$share//a", "$share/+/a", "$share/g/", "$share/g/a#"] {
            assert_eq!(split_shared(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn wildcards_match_whole_levels() {
        for (filter, matched, others) in [
            ("a/#", &["a", "a/", "a/b/c"][..], &["ab", "/a"][..]),
            ("a/+", &["a/", "a/b"], &["a", "a/b/c"]),
            ("+/+", &["/a", "a/$b"], &["a", "$a/b"]),
            ("#", &["a", "/"], &["$SYS", "$SYS/a"]),
            ("$SYS/#", &["$SYS/a"], &["a"]),
        ] {
            assert!(
                matched.iter().all(|name| matches(filter, name) && name.starts_with(prefix(filter))),
                "{filter}"
            );
            assert!(!others.iter().any(|name| matches(filter, name)), "{filter}");
        }
    }

    #[test]
    fn filters_compare_like_the_names_that_they_match() {
        let filters = Vec::from_iter(all(&["a", "$b", "+", "#"]).into_iter().filter(|it| is_filter(it)));
        let names = Vec::from_iter(all(&["a", "$b", "c"]).into_iter().flat_map(|it| [format!("{it}/c"), it]));
        for one in &filters {
            for other in &filters {
                let mut matched = names.iter().filter(|name| matches(other, name));
                assert_eq!(
                    overlap(one, other),
                    matched.clone().any(|name| matches(one, name)),
                    "{one} {other}"
                );
                assert!(!covers(one, other) || matched.all(|name| matches(one, name)), "{one} {other}");
            }
        }
    }
}
