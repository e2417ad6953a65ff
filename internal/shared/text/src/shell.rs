//! Quotes the words of the shell commands that Ottla suggests.

/// Whether a character can control a terminal, or reverse the text after it.
pub fn is_unsafe(char: char) -> bool {
    char.is_control() || matches!(char, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Quotes one word for a POSIX shell. Clients choose names, so a word with unsafe characters gets escapes, as in `$'a\012b'`.
pub fn quoted(word: &str) -> String {
    let is_plain = |char: char| char.is_ascii_alphanumeric() || "._-:,/@+".contains(char);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.into();
    }
    if !word.contains(is_unsafe) {
        return format!("'{}'", word.replace('\'', r"'\''"));
    }
    // A quote also gets an octal escape. In a shell without `$'…'`, such as an old dash, `\'` would end the word.
    let escape = |char: char| {
        let text = char.to_string();
        if is_unsafe(char) || matches!(char, '\'' | '\\') {
            text.bytes().map(|byte| format!("\\{byte:03o}")).collect()
        } else {
            text
        }
    };
    format!("$'{}'", String::from_iter(word.chars().map(escape)))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    fn read_back(shell: &str, word: &str) -> String {
        let script = format!("printf '<%s>' {}", quoted(word));
        String::from_utf8(Command::new(shell).args(["-c", &script]).output().unwrap().stdout).unwrap()
    }

    #[test]
    fn a_shell_reads_a_quoted_word_back() {
        for word in ["orders", "", "a b", "it's $HOME `id` \"x\" \\ *", "~"] {
            assert_eq!(read_back("sh", word), format!("<{word}>"));
        }
        assert_eq!(["a.b", "it's"].map(quoted), ["a.b", r"'it'\''s'"]);
    }

    #[test]
    fn a_word_cannot_control_the_terminal() {
        assert_eq!(quoted("it's $a\\\n"), r"$'it\047s $a\134\012'");
        let word = "é'\\\x1b[2J\r1\u{9b}\u{202e}";
        assert!(!quoted(word).contains(is_unsafe));
        assert_eq!(read_back("bash", word), format!("<{word}>"));
    }
}
