//! The file of passwords: in the format of libpq's `.pgpass`, or with only a password.

/// The password for a host, a port, a database and a user.
pub fn find(text: &str, login: [&str; 4]) -> Option<String> {
    let lines = Vec::from_iter(text.lines().filter(|line| !line.is_empty()));
    if let [line] = lines[..]
        && fields(line).len() < 5
    {
        return Some(line.into());
    }
    let matches = |fields: &Vec<String>| {
        fields.len() >= 5 && fields.iter().zip(login).all(|(field, wanted)| field == "*" || field == wanted)
    };
    lines
        .into_iter()
        .filter(|line| !line.starts_with('#'))
        .map(fields)
        .find(matches)
        .map(|fields| fields[4..].join(":"))
}

/// Splits at colons. A backslash makes the next character plain.
fn fields(line: &str) -> Vec<String> {
    let mut fields = Vec::new();
    let mut field = String::new();
    let mut chars = line.chars();
    while let Some(char) = chars.next() {
        match char {
            ':' => fields.push(std::mem::take(&mut field)),
            '\\' => field.push(chars.next().unwrap_or(char)),
            _ => field.push(char),
        }
    }
    fields.push(field);
    fields
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_matching_line_counts() {
        let login = ["db", "5432", "ottla", "me"];
        for (text, expected) in [
            ("token:5432/?a\\b\r\n", Some("token:5432/?a\\b")),
            ("#*:*:*:*:no\r\nother:*:*:*:no\r\ndb:5432:*:me:a\\:b\\\\\r\n*:*:*:*:no", Some("a:b\\")),
            ("db:*:*:you:no\n", None),
            ("", None),
        ] {
            assert_eq!(find(text, login).as_deref(), expected);
        }
    }
}
