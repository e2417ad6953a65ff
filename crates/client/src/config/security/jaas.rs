//! Parses Java's login configuration (JAAS): a file with named sections, or the value of `sasl.jaas.config`.
//!
//! Errors quote nothing from the text, because any part of it may be a password. Ottla's commands use this module too. It is not a
//! stable API.

use std::fmt;

pub const JAAS: &str = "sasl.jaas.config";

const SYNTAX: &str = "must have the form: MODULE required username=\"...\" password=\"...\";";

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
    let mut reader = Reader { text, rest: text, is_strict: true };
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
    let mut reader = Reader { text, rest: text, is_strict: true };
    let mut modules = Vec::new();
    while !reader.is_at_end() {
        modules.push(reader.module()?);
    }
    Ok(modules)
}

/// The user and the password in a client's `sasl.jaas.config`, or `None` for the module of OAUTHBEARER.
pub fn credentials(text: &str) -> Result<Option<(String, String)>, &'static str> {
    let mut reader = Reader { text, rest: text, is_strict: false };
    let module = reader.module().ok().filter(|_| reader.is_at_end()).ok_or(SYNTAX)?;
    match module.class.rsplit('.').next() {
        Some("PlainLoginModule" | "ScramLoginModule") => {}
        Some("OAuthBearerLoginModule") if module.options.is_empty() => return Ok(None),
        Some("OAuthBearerLoginModule") => {
            return Err(
                "cannot have options for OAUTHBEARER: give tokens and extensions with Sasl::oauth_bearer",
            );
        }
        _ => return Err("must name PlainLoginModule, ScramLoginModule or OAuthBearerLoginModule"),
    }
    let mut user = None;
    let mut password = None;
    for (name, value) in module.options {
        match name.as_str() {
            "username" => user = Some(value),
            "password" => password = Some(value),
            "tokenauth" if value.eq_ignore_ascii_case("true") => {
                return Err("cannot have tokenauth: delegation tokens are not supported");
            }
            // Java's modules ignore other options too.
            _ => {}
        }
    }
    user.zip(password).map(Some).ok_or(SYNTAX)
}

/// The options in a value of `sasl.jaas.config`, in their order. `None` if a quote is not closed.
///
/// Unlike [`modules`], it skips all other text, and a value without quotes ends only at white space or `;`.
pub fn lenient_options(mut text: &str) -> Option<Vec<(String, String)>> {
    let mut options = Vec::new();
    while let Some((before, after)) = text.split_once('=') {
        text = after.trim_ascii_start();
        let Some(name) = before.split_ascii_whitespace().next_back() else { continue };
        let value;
        if text.starts_with(QUOTES) {
            (value, text) = split_quoted(text, &[])?;
        } else {
            let end = text.find(|it: char| it.is_ascii_whitespace() || it == ';');
            (value, text) = text.split_at(end.unwrap_or(text.len()));
            if value.is_empty() {
                continue;
            }
        }
        options.push((name.into(), unescaped(value)));
    }
    Some(options)
}

const QUOTES: [char; 2] = ['"', '\''];

struct Reader<'a> {
    text: &'a str,
    rest: &'a str,
    /// Whether Java's rules apply. Otherwise a value may begin like a comment, any flag is valid, quotes may span lines, and a word
    /// ends only at white space, `=` or `;`.
    is_strict: bool,
}

impl Reader<'_> {
    fn module(&mut self) -> Result<LoginModule, SyntaxError> {
        const FLAG: &str = "required, requisite, sufficient or optional";
        let class = self.word("a login module")?;
        let flag = self.word(FLAG)?.to_lowercase();
        if self.is_strict && !["required", "requisite", "sufficient", "optional"].contains(&&*flag) {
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
            let forbidden: &[char] = if self.is_strict { &['\n'] } else { &[] };
            let (inside, rest) =
                split_quoted(self.rest, forbidden).ok_or_else(|| self.error("a closing quote"))?;
            self.rest = rest;
            return Ok(unescaped(inside));
        }
        let symbols = if self.is_strict { "=;{}/\"'" } else { "=;" };
        let end = self.rest.find(|it: char| it.is_whitespace() || symbols.contains(it));
        let word;
        (word, self.rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
        if word.is_empty() { Err(self.error(expected)) } else { Ok(word.into()) }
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
            let may_be_comment = self.is_strict || !self.read().trim_end().ends_with('=');
            let after_comment = match self.rest.split_at_checked(2).filter(|_| may_be_comment) {
                Some(("//", comment)) => comment.split_once(['\n', '\r']),
                Some(("/*", comment)) => comment.split_once("*/"),
                _ => return,
            };
            self.rest = after_comment.map_or("", |(_, rest)| rest);
        }
    }

    fn error(&self, expected: &'static str) -> SyntaxError {
        SyntaxError { line: 1 + self.read().matches('\n').count(), expected }
    }

    fn read(&self) -> &str {
        &self.text[..self.text.len() - self.rest.len()]
    }
}

/// Splits text that begins with a quote into the quoted part and the rest. `None` if the quote is not closed before a `forbidden` character.
fn split_quoted<'a>(text: &'a str, forbidden: &[char]) -> Option<(&'a str, &'a str)> {
    let mut chars = text.char_indices();
    let (_, quote) = chars.next()?;
    loop {
        match chars.next()? {
            (_, '\\') => _ = chars.next(),
            (end, char) if char == quote => return Some((&text[1..end], chars.as_str())),
            (_, char) if forbidden.contains(&char) => return None,
            _ => {}
        }
    }
}

fn unescaped(text: &str) -> String {
    let mut chars = text.chars();
    let mut plain = String::new();
    while let Some(char) = chars.next() {
        plain.push(match char {
            '\\' => match chars.next().unwrap_or(char) {
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                escaped => escaped,
            },
            other => other,
        });
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_with_any_quotes() {
        for (options, password) in [
            (r#"username="me" password="a \"b\";=\\";"#, r#"a "b";=\"#),
            ("\\\n password = 'é\"' \\\n username='me' serviceName=kafka ;", "é\""),
            ("username=me password=tea", "tea"),
            ("username=me password=//{a}'/*;", "//{a}'/*"),
            ("username=me password='a\nb';", "a\nb"),
            ("/* for tests */ username=me password='a//b' /* password='old' */; // end", "a//b"),
            ("username=me password=new //a=b password=old\n;", "new"),
        ] {
            let parsed = credentials(&format!("a.b.ScramLoginModule required {options}"));
            assert_eq!(parsed, Ok(Some(("me".into(), password.into()))));
        }
        for options in [
            "",
            "username=me;",
            "username=me password=\"tea;",
            "username=me password=a b;",
            "username=me password=a;b",
        ] {
            assert_eq!(credentials(&format!("PlainLoginModule required {options}")), Err(SYNTAX));
        }
    }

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
    fn lenient_options_need_neither_quotes_nor_a_module() {
        for (text, value) in [
            ("m required a=api://shop/.default;", "api://shop/.default"),
            ("a = /*b+{c}'==", "/*b+{c}'=="),
            (r"m a=b\\c\ d=;", r"b\c\"),
            (r#"m required a="é\" b=c;\t" stray"#, "é\" b=c;\t"),
            ("m required \\\n a='b\n';", "b\n"),
            ("= a=''", ""),
        ] {
            assert_eq!(lenient_options(text), Some(vec![("a".into(), value.into())]), "{text}");
        }
        assert_eq!(lenient_options(r"m required a='b\' c=d;"), None);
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
