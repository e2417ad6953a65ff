//! Parses `sasl.jaas.config`. Errors quote nothing from it, because any part may be the password.

use std::iter;

const SYNTAX: &str = "must have the form: MODULE required username=\"...\" password=\"...\";";

#[derive(PartialEq)]
enum Symbol {
    Text(String),
    Equals,
    End,
}

/// Returns the user and the password, or `None` for the module of OAUTHBEARER.
pub fn parse(text: &str) -> Result<Option<(String, String)>, &'static str> {
    let symbols = symbols(text).ok_or(SYNTAX)?;
    let symbols = symbols.strip_suffix(&[Symbol::End]).unwrap_or(&symbols);
    let [Symbol::Text(module), Symbol::Text(_flag), options @ ..] = symbols else { return Err(SYNTAX) };
    match module.rsplit('.').next() {
        Some("PlainLoginModule" | "ScramLoginModule") => {}
        Some("OAuthBearerLoginModule") if options.is_empty() => return Ok(None),
        Some("OAuthBearerLoginModule") => {
            return Err(
                "cannot have options for OAUTHBEARER: give tokens and extensions with Sasl::oauth_bearer",
            );
        }
        _ => return Err("must name PlainLoginModule, ScramLoginModule or OAuthBearerLoginModule"),
    }
    let mut user = None;
    let mut password = None;
    for option in options.chunks(3) {
        let [Symbol::Text(name), Symbol::Equals, Symbol::Text(value)] = option else { return Err(SYNTAX) };
        match name.as_str() {
            "username" => user = Some(value.clone()),
            "password" => password = Some(value.clone()),
            "tokenauth" if value.eq_ignore_ascii_case("true") => {
                return Err("cannot have tokenauth: delegation tokens are not supported");
            }
            // Java's modules ignore other options too.
            _ => {}
        }
    }
    user.zip(password).map(Some).ok_or(SYNTAX)
}

/// `None` if a quotation has no end.
fn symbols(text: &str) -> Option<Vec<Symbol>> {
    let mut chars = text.chars().peekable();
    let mut symbols = Vec::new();
    while let Some(first) = chars.next() {
        symbols.push(match first {
            '=' => Symbol::Equals,
            ';' => Symbol::End,
            '"' | '\'' => Symbol::Text(quoted(&mut chars, first)?),
            // A backslash continues a line in a file of properties.
            _ if first.is_whitespace() || first == '\\' => continue,
            _ => {
                let rest = iter::from_fn(|| chars.next_if(|it| !it.is_whitespace() && !"=;".contains(*it)));
                Symbol::Text(iter::once(first).chain(rest).collect())
            }
        });
    }
    Some(symbols)
}

fn quoted(chars: &mut impl Iterator<Item = char>, quote: char) -> Option<String> {
    let mut text = String::new();
    loop {
        text.push(match chars.next()? {
            '\\' => match chars.next()? {
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                escaped => escaped,
            },
            end if end == quote => return Some(text),
            other => other,
        });
    }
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
        ] {
            let parsed = parse(&format!("a.b.ScramLoginModule required {options}"));
            assert_eq!(parsed, Ok(Some(("me".into(), password.into()))));
        }
        for options in ["", "username=me;", "username=me password=\"tea;", "username=me password=a b;"] {
            assert_eq!(parse(&format!("PlainLoginModule required {options}")), Err(SYNTAX));
        }
    }
}
