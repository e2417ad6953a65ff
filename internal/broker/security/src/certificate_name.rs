//! The names of users that follow from their certificates, by Kafka's rules (`ssl.principal.mapping.rules`, KIP-371).
//!
//! The rules are separated by commas. The first one that fits counts. `DEFAULT` takes the whole distinguished name.
//! `RULE:PATTERN/REPLACEMENT/` replaces a name that the regular expression matches as a whole; `L` or `U` at the end
//! makes the result lower or upper case.

use std::fmt;

use regex_automata::{Input, meta::Regex, util::captures::Captures};
use thiserror::Error;

use crate::der::{self, Element};

/// The rules, in order.
#[derive(Clone, Debug)]
pub struct NameRules(Vec<Rule>);

#[derive(Clone, Debug)]
enum Rule {
    Default,
    Replace { pattern: Regex, replacement: String, case: Case },
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Case {
    Keep,
    Lower,
    Upper,
}

/// Why rules are invalid.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub struct InvalidRules {
    rule: String,
    why: String,
}

impl fmt::Display for InvalidRules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.rule, self.why)
    }
}

impl Default for NameRules {
    fn default() -> Self {
        Self(vec![Rule::Default])
    }
}

impl Rule {
    /// The fixed text with which each name of this rule begins. `None` for `DEFAULT`.
    fn prefix(&self) -> Option<String> {
        let Self::Replace { replacement, case, .. } = self else { return None };
        Some(case.apply(replacement.split(['$', '\\']).next()?))
    }
}

impl Case {
    fn apply(self, name: &str) -> String {
        match self {
            Self::Keep => name.into(),
            Self::Lower => name.to_lowercase(),
            Self::Upper => name.to_uppercase(),
        }
    }
}

impl NameRules {
    /// Reads the rules.
    ///
    /// # Errors
    /// [`InvalidRules`] for the first invalid rule.
    pub fn parse(text: &str) -> Result<Self, InvalidRules> {
        let mut rules = Vec::new();
        let mut rest = text.trim();
        while !rest.is_empty() {
            let invalid = |why: &str| InvalidRules { rule: rest.into(), why: why.into() };
            let after = if let Some(after) = rest.strip_prefix("DEFAULT") {
                rules.push(Rule::Default);
                after
            } else {
                let rule = rest.strip_prefix("RULE:").ok_or_else(|| {
                    invalid("must be DEFAULT or RULE:PATTERN/REPLACEMENT/, with L or U at the end if wanted")
                })?;
                let (pattern, after) =
                    until_slash(rule).ok_or_else(|| invalid("the pattern has no end (/)"))?;
                let (replacement, after) =
                    until_slash(after).ok_or_else(|| invalid("the replacement has no end (/)"))?;
                let pattern = Regex::new(&format!("^(?:{pattern})$")).map_err(|error| {
                    let error = error.syntax_error().map_or_else(|| error.to_string(), ToString::to_string);
                    invalid(error.lines().last().unwrap_or_default())
                })?;
                let (case, after) = match after.as_bytes().first() {
                    Some(b'L') => (Case::Lower, &after[1..]),
                    Some(b'U') => (Case::Upper, &after[1..]),
                    _ => (Case::Keep, after),
                };
                rules.push(Rule::Replace { pattern, replacement, case });
                after
            };
            let after = after.trim_start();
            rest = match after.strip_prefix(',') {
                Some(next) => next.trim_start(),
                None if after.is_empty() => after,
                None => return Err(invalid("rules must be separated by commas")),
            };
        }
        if rules.is_empty() { Ok(Self::default()) } else { Ok(Self(rules)) }
    }

    /// The name of the user with this distinguished name. `None` if no rule fits.
    pub fn apply(&self, distinguished_name: &str) -> Option<String> {
        self.0.iter().find_map(|rule| match rule {
            Rule::Default => Some(distinguished_name.to_owned()),
            Rule::Replace { pattern, replacement, case } => {
                let mut captures = pattern.create_captures();
                pattern.captures(Input::new(distinguished_name), &mut captures);
                let name = captures.is_match().then(|| expand(&captures, distinguished_name, replacement))?;
                Some(case.apply(&name))
            }
        })
    }

    /// The fixed text with which the names of each rule begin, except for `DEFAULT`. It can be empty.
    pub fn prefixes(&self) -> Vec<String> {
        self.0.iter().filter_map(Rule::prefix).collect()
    }

    /// Whether the rule for this distinguished name begins the user's name with a fixed text.
    pub fn gives_prefix(&self, distinguished_name: &str) -> bool {
        let fits = |rule: &&Rule| match rule {
            Rule::Default => true,
            Rule::Replace { pattern, .. } => pattern.is_match(distinguished_name),
        };
        self.0.iter().find(fits).and_then(Rule::prefix).is_some_and(|it| !it.is_empty())
    }
}

/// The name of a certificate's subject, in the form that Kafka uses (RFC 2253): `CN=name,OU=unit`. `None` if the
/// certificate cannot be read.
pub fn distinguished_name(certificate: &[u8]) -> Option<String> {
    // RFC 5280, section 4.1: the subject follows the serial number, the algorithm, the issuer and the validity.
    let fields = Element::first(Element::first(certificate)?.content)?.children()?;
    let subject = fields.iter().filter(|field| field.tag != der::VERSION).nth(4)?;
    let mut names = Vec::new();
    for part in subject.children()?.iter().rev() {
        let mut attributes = Vec::new();
        for attribute in part.children()? {
            let [oid, value] = attribute.children()?[..] else { return None };
            attributes.push(attribute_text(&oid.object_identifier()?, value)?);
        }
        names.push(attributes.join("+"));
    }
    Some(names.join(","))
}

/// The attributes that RFC 2253 names, by their object identifiers.
const NAMES: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("0.9.2342.19200300.100.1.1", "UID"),
];

/// One attribute of a name. Its value is written as DER in hexadecimal digits if it is no text, or if the attribute has
/// no keyword. `None` for invalid text, because replacement characters would make different names equal.
fn attribute_text(oid: &str, value: Element<'_>) -> Option<String> {
    let keyword = NAMES.iter().find(|(known, _)| *known == oid).map(|(_, name)| *name);
    let text = match keyword.map(|_| value.tag) {
        Some(
            der::UTF8_STRING
            | der::PRINTABLE_STRING
            | der::IA5_STRING
            | der::T61_STRING
            | der::GENERAL_STRING,
        ) => escaped(str::from_utf8(value.content).ok()?),
        Some(der::BMP_STRING) => {
            let (pairs, []) = value.content.as_chunks::<2>() else { return None };
            let units: Vec<u16> = pairs.iter().copied().map(u16::from_be_bytes).collect();
            escaped(&String::from_utf16(&units).ok()?)
        }
        _ => value.encoded.iter().fold("#".to_owned(), |text, byte| text + &format!("{byte:02x}")),
    };
    Some(format!("{}={text}", keyword.unwrap_or(oid)))
}

/// Escapes a value as Java does, which escapes more than RFC 2253 demands. Rules rely on it: a value must not look
/// like another attribute.
fn escaped(value: &str) -> String {
    const BLANKS: [char; 2] = [' ', '\r'];
    let inner = value.len() - value.trim_start_matches(BLANKS).len()..value.trim_end_matches(BLANKS).len();
    let mut text = String::with_capacity(value.len());
    for (at, char) in value.char_indices() {
        match char {
            '\0' => text.push_str("\\00"),
            _ if ",=+<>#;\"\\".contains(char) || !inner.contains(&at) => text.extend(['\\', char]),
            _ => text.push(char),
        }
    }
    text
}

/// Splits off the text before the next slash that has no backslash before it. `\/` stands for a slash.
fn until_slash(text: &str) -> Option<(String, &str)> {
    let mut part = String::new();
    let mut chars = text.char_indices();
    while let Some((at, char)) = chars.next() {
        match char {
            '/' => return Some((part, &text[at + 1..])),
            '\\' => match chars.next()?.1 {
                '/' => part.push('/'),
                other => part.extend(['\\', other]),
            },
            _ => part.push(char),
        }
    }
    None
}

/// Replaces `$1` and so on by the groups of the match.
fn expand(captures: &Captures, name: &str, replacement: &str) -> String {
    let mut text = String::new();
    let mut chars = replacement.chars().peekable();
    while let Some(char) = chars.next() {
        match (char, chars.peek().and_then(|next| next.to_digit(10))) {
            ('$', Some(group)) => {
                chars.next();
                let span = captures.get_group(group as usize);
                text.push_str(span.map_or("", |span| &name[span.start..span.end]));
            }
            _ => text.push(char),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};
    use yasna::{DERWriter, DERWriterSeq, Tag, models::ObjectIdentifier};

    use super::*;

    const VISIBLE_STRING: u8 = 0x1a;
    const UNIVERSAL_STRING: u8 = 0x1c;

    #[test]
    fn the_first_rule_that_fits_counts() {
        // The examples of KIP-371.
        let rules = "RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/, RULE:^CN=(.*?),OU=(.*?),O=(.*?),L=(.*?),ST=(.*?),C=(.*?)$/$1@$2/L,\
                     RULE:^.*[Cc][Nn]=([a-zA-Z0-9.]*).*$/$1/L, DEFAULT";
        let rules = NameRules::parse(rules).unwrap();
        for (name, expected) in [
            ("CN=serviceuser,OU=ServiceUsers,O=Unknown,L=Unknown,ST=Unknown,C=Unknown", "serviceuser"),
            ("CN=adminUser,OU=Admin,O=Unknown,L=Unknown,ST=Unknown,C=Unknown", "adminuser@admin"),
            ("CN=duke,OU=JavaSoft,O=Sun Microsystems", "duke"),
            ("OU=x", "OU=x"),
        ] {
            assert_eq!(rules.apply(name).as_deref(), Some(expected), "{name}");
        }
        let strict = NameRules::parse(r"RULE:CN=(\w+)\/x/$1/U").unwrap();
        assert_eq!(strict.apply("CN=a/x").as_deref(), Some("A"));
        assert_eq!(strict.apply("CN=a"), None);
        assert_eq!(NameRules::parse(" ").unwrap().apply("CN=a").as_deref(), Some("CN=a"));
    }

    #[test]
    fn invalid_rules_are_refused() {
        for rules in ["default", "RULE:a", "RULE:a/b", "RULE:(/a/", "DEFAULT DEFAULT", "RULE:a/b/x"] {
            assert!(NameRules::parse(rules).is_err(), "{rules}");
        }
    }

    /// The expected texts are those of `X500Principal.getName()` in OpenJDK 17.
    #[test]
    fn attributes_are_written_as_in_java() {
        let text = |oid, tag, value: &str| {
            attribute_text(
                oid,
                Element::first(&[&[tag, value.len() as u8], value.as_bytes()].concat()).unwrap(),
            )
            .unwrap()
        };
        for (value, expected) in [
            ("cn=admin", r"CN=cn\=admin"),
            ("#a#b", r"CN=\#a\#b"),
            ("a\0b", r"CN=a\00b"),
            ("  a  b  ", r"CN=\ \ a  b\ \ "),
            ("\r a\n \r", "CN=\\\r\\ a\n\\ \\\r"),
            ("   ", r"CN=\ \ \ "),
            (",+\"\\<>;", r#"CN=\,\+\"\\\<\>\;"#),
            ("ä", "CN=ä"),
        ] {
            assert_eq!(text("2.5.4.3", der::UTF8_STRING, value), expected);
        }
        assert_eq!(text("2.5.4.3", VISIBLE_STRING, "aä"), "CN=#1a0361c3a4");
        assert_eq!(text("1.2.840.113549.1.9.1", der::IA5_STRING, "a@b"), "1.2.840.113549.1.9.1=#1603614062");
    }

    /// A certificate whose subject has these values of `CN`. The fields that nobody reads are null.
    fn certificate(version: Option<u8>, subject: &[&[&str]]) -> Vec<u8> {
        let attribute = |out: DERWriter<'_>, value: &str| {
            out.write_sequence(|out| {
                out.next().write_oid(&ObjectIdentifier::from_slice(&[2, 5, 4, 3]));
                out.next().write_utf8_string(value);
            });
        };
        let fields = |out: &mut DERWriterSeq<'_>| {
            out.next().write_sequence(|out| {
                if let Some(version) = version {
                    out.next().write_tagged(Tag::context(0), |out| out.write_u8(version));
                }
                (0..4).for_each(|_| out.next().write_null());
                out.next().write_sequence(|out| {
                    for part in subject {
                        out.next().write_set_of(|out| part.iter().for_each(|it| attribute(out.next(), it)));
                    }
                });
                (0..2).for_each(|_| out.next().write_null());
            });
            (0..2).for_each(|_| out.next().write_null());
        };
        yasna::construct_der(|out| out.write_sequence(fields))
    }

    #[test]
    fn the_subject_is_read_from_its_end() {
        for version in [None, Some(2)] {
            let name = distinguished_name(&certificate(version, &[&["a"], &["b", "c"]]));
            assert_eq!(name.as_deref(), Some("CN=b+CN=c,CN=a"));
            let long = "x".repeat(300);
            assert_eq!(distinguished_name(&certificate(version, &[&[&long]])), Some(format!("CN={long}")));
            assert_eq!(distinguished_name(&certificate(version, &[])).as_deref(), Some(""));
        }
    }

    proptest! {
        #[test]
        fn a_damaged_certificate_causes_no_panic(changes in vec(any::<(usize, u8)>(), 1..4), cut: usize) {
            let mut bytes = certificate(Some(2), &[&["a"], &["b", "c"]]);
            let len = bytes.len();
            prop_assert_eq!(distinguished_name(&bytes[..cut % len]), None);
            changes.into_iter().for_each(|(at, byte)| bytes[at % len] = byte);
            distinguished_name(&bytes);
        }
    }

    #[test]
    fn a_universal_string_is_written_as_der() {
        let text = attribute_text("2.5.4.3", Element::first(&[UNIVERSAL_STRING, 4, 0, 0, 0, b'a']).unwrap());
        assert_eq!(text.unwrap(), "CN=#1c0400000061");
    }

    #[test]
    fn wide_characters_are_not_read_as_pairs_of_letters() {
        let text = attribute_text("2.5.4.3", Element::first(b"\x1e\x04root").unwrap());
        assert_eq!(text.unwrap(), "CN=\u{726f}\u{6f74}");
    }
}
