//! Rewrites the subject of a certificate, as keytool prints it, into the name that the broker gives its owner.

/// keytool's keyword for an address of e-mail. Kafka writes its identifier, and the value as DER.
const EMAIL: (&str, &str) = ("EMAILADDRESS", "1.2.840.113549.1.9.1");

/// Whether a user's name has the form of a certificate's subject. Base64 has not, although it can end with `=`.
pub fn is_certificate_subject(name: &str) -> bool {
    !name.ends_with('=') && as_user_name(name).is_some()
}

/// The subject without spaces around its separators, and with backslashes instead of quotes. `None` if the text is no subject.
pub(crate) fn as_user_name(subject: &str) -> Option<String> {
    let is_keyword =
        |it: &str| !it.is_empty() && it.chars().all(|it| it.is_ascii_alphanumeric() || it == '.');
    let mut name = String::new();
    for part in parts(subject) {
        let Some((keyword, value)) = part.split_once('=').filter(|it| is_keyword(it.0.trim())) else {
            if name.is_empty() {
                return None;
            }
            // The comma was a part of the previous value.
            name.extend(["\\,", &part]);
            continue;
        };
        let keyword = keyword.trim();
        let comma = if name.is_empty() { "" } else { "," };
        let value = if value.ends_with("\\ ") { value.trim_start() } else { value.trim() };
        name += &if keyword == EMAIL.0 && value.len() < 0x80 {
            let digits = value.bytes().fold(String::new(), |text, byte| text + &format!("{byte:02x}"));
            format!("{comma}{}=#16{:02x}{digits}", EMAIL.1, value.len())
        } else {
            format!("{comma}{keyword}={value}")
        };
    }
    Some(name)
}

/// Splits at the commas that have neither quotes nor a backslash.
fn parts(subject: &str) -> Vec<String> {
    let mut parts = Vec::new();
    let mut part = String::new();
    let mut is_quoted = false;
    let mut chars = subject.chars();
    while let Some(char) = chars.next() {
        match char {
            '\\' => part.extend([char].into_iter().chain(chars.next())),
            '"' => is_quoted = !is_quoted,
            ',' | '=' | '+' | '<' | '>' | '#' if is_quoted => part.extend(['\\', char]),
            ',' => parts.push(std::mem::take(&mut part)),
            _ => part.push(char),
        }
    }
    parts.push(part);
    parts
}
