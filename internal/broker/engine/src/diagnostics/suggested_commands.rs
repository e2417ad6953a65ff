//! Writes the commands that the broker suggests to its operator.

pub use ottla_text::shell::quoted;

/// The command `words` with `name` as its last argument. `None` if the name is not safe to paste into a terminal.
pub fn command(words: &str, name: &str) -> Option<String> {
    let dashes = if name.starts_with('-') { "-- " } else { "" };
    is_safe(name).then(|| format!("{words} {dashes}{}", quoted(name)))
}

/// Whether a name in quotes is safe to paste into a terminal. In fish, a backslash can end the quotes.
pub(crate) fn is_safe(name: &str) -> bool {
    !name.contains(|it: char| it.is_control() || it == '\\')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stays_one_word() {
        assert_eq!(command("x", "a.b").unwrap(), "x a.b");
        assert_eq!(command("x", "-it's $a").unwrap(), r"x -- '-it'\''s $a'");
        assert_eq!(command("x", "a\nb"), None);
    }
}
