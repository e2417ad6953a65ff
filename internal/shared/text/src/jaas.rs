//! Parses Java's login configuration (JAAS): a file with named sections, or the value of `sasl.jaas.config`.
//!
//! Errors quote nothing from the text, because any part of it may be a password.

use std::fmt;

use crate::line_at_end;

/// A section of a file, such as `KafkaServer { … };`.
pub struct Section {
    pub name: String,
    pub modules: Vec<LoginModule>,
}

/// An entry such as `a.b.PlainLoginModule required username="ann";`.
#[derive(Clone)]
pub struct LoginModule {
    pub class: String,
    pub options: Vec<(String, String)>,
}

#[derive(Debug, Eq, PartialEq)]
pub struct SyntaxError {
    /// The line, from 1.
    pub line: usize,
    pub expected: &'static str,
}

impl fmt::Display for SyntaxError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "invalid JAAS in line {}: expected {}", self.line, self.expected)
    }
}

/// The file that these options of a JVM name. As in Java, the last one counts.
pub fn file_in(java_options: &str) -> Option<&str> {
    let mut options = java_options.split_whitespace().rev().map(|option| option.trim_matches(QUOTES));
    let path = options.find_map(|option| option.strip_prefix("-Djava.security.auth.login.config="))?;
    Some(path.trim_start_matches('=').trim_matches(QUOTES).trim_start_matches("file:"))
}

/// Parses a file.
pub fn sections(text: &str) -> Result<Vec<Section>, SyntaxError> {
    let mut reader = Reader { text, rest: text };
    let mut sections = Vec::new();
    while !reader.is_at_end() {
        let name = reader.word("the name of a section")?;
        reader.expect("{")?;
        let mut modules = Vec::new();
        while !reader.take("}") {
            modules.push(reader.module()?);
        }
        reader.take(";");
        sections.push(Section { name, modules });
    }
    Ok(sections)
}

/// Parses a value of `sasl.jaas.config`.
pub fn modules(text: &str) -> Result<Vec<LoginModule>, SyntaxError> {
    let mut reader = Reader { text, rest: text };
    let mut modules = Vec::new();
    while !reader.is_at_end() {
        modules.push(reader.module()?);
    }
    Ok(modules)
}

const QUOTES: [char; 2] = ['"', '\''];

struct Reader<'a> {
    text: &'a str,
    rest: &'a str,
}

impl Reader<'_> {
    fn module(&mut self) -> Result<LoginModule, SyntaxError> {
        const FLAG: &str = "required, requisite, sufficient or optional";
        let class = self.word("a login module")?;
        if !["required", "requisite", "sufficient", "optional"].contains(&&*self.word(FLAG)?.to_lowercase()) {
            return Err(self.error(FLAG));
        }
        let mut options = Vec::new();
        while !self.take(";") && !self.is_at_end() {
            let name = self.word("an option or ;")?;
            self.expect("=")?;
            options.push((name, self.word("the value of an option")?));
        }
        Ok(LoginModule { class, options })
    }

    /// Reads a word, or text in quotes.
    fn word(&mut self, expected: &'static str) -> Result<String, SyntaxError> {
        self.skip_blanks_and_comments();
        if self.rest.starts_with(QUOTES) {
            return self.quoted().ok_or_else(|| self.error("a closing quote"));
        }
        let end = self.rest.find(|it: char| it.is_whitespace() || "=;{}/\"'".contains(it));
        let word;
        (word, self.rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
        if word.is_empty() { Err(self.error(expected)) } else { Ok(word.into()) }
    }

    fn quoted(&mut self) -> Option<String> {
        let mut chars = self.rest.chars();
        let quote = chars.next()?;
        let mut text = String::new();
        loop {
            text.push(match chars.next()? {
                '\\' => match chars.next()? {
                    'n' => '\n',
                    'r' => '\r',
                    't' => '\t',
                    escaped => escaped,
                },
                '\n' => return None,
                end if end == quote => break,
                other => other,
            });
        }
        self.rest = chars.as_str();
        Some(text)
    }

    fn take(&mut self, symbol: &str) -> bool {
        self.skip_blanks_and_comments();
        self.rest.strip_prefix(symbol).map(|rest| self.rest = rest).is_some()
    }

    fn expect(&mut self, symbol: &'static str) -> Result<(), SyntaxError> {
        if self.take(symbol) { Ok(()) } else { Err(self.error(symbol)) }
    }

    fn is_at_end(&mut self) -> bool {
        self.skip_blanks_and_comments();
        self.rest.is_empty()
    }

    fn skip_blanks_and_comments(&mut self) {
        loop {
            // People copy the backslashes that continue a line of a properties file.
            self.rest = self.rest.trim_start_matches(|it: char| it.is_whitespace() || it == '\\');
            let after_comment = match self.rest.split_at_checked(2) {
                Some(("//", comment)) => comment.split_once(['\n', '\r']),
                Some(("/*", comment)) => comment.split_once("*/"),
                _ => return,
            };
            self.rest = after_comment.map_or("", |(_, rest)| rest);
        }
    }

    fn error(&self, expected: &'static str) -> SyntaxError {
        SyntaxError { line: line_at_end(&self.text[..self.text.len() - self.rest.len()]), expected }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_hide_options_but_not_the_parts_of_a_password() {
        let text = "/* users */ KafkaServer {\r\n a.Plain required\r\n // user_old=\"1\"\r\n user_ann = \"a//b\\\";\"\r\n \
                    user_bob=tea/* user_eve='2' */; a.Scram Optional;\r\n};\r\nClient {};";
        let [server, client] = &sections(text).unwrap()[..] else { panic!("two sections") };
        assert_eq!((&*server.name, &*client.name, client.modules.len()), ("KafkaServer", "Client", 0));
        assert_eq!(Vec::from_iter(server.modules.iter().map(|it| &it.class)), ["a.Plain", "a.Scram"]);
        let expected = [("user_ann".into(), "a//b\";".into()), ("user_bob".into(), "tea".into())];
        assert_eq!(server.modules[0].options, expected);
    }

    #[test]
    fn errors_name_the_line() {
        for (text, line, expected) in [
            ("A {\n m required\n a=\"b;\n};", 3, "a closing quote"),
            ("A {\n m required a=b\n};", 3, "an option or ;"),
            ("A {\n m required;", 2, "a login module"),
            ("m required;", 1, "{"),
        ] {
            assert_eq!(sections(text).err(), Some(SyntaxError { line, expected }), "{text}");
        }
    }

    #[test]
    fn the_last_option_names_the_file() {
        let option = "-Djava.security.auth.login.config";
        assert_eq!(file_in(&format!("{option}=/a -Xmx1G \"{option}==/b\"")), Some("/b"));
        assert_eq!(file_in("-Xmx1G"), None);
    }
}
