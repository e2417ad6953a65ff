//! Backslash escapes in separators and templates.

/// Bytes that divide records or their parts. Never empty.
#[derive(Clone, Debug)]
pub struct Separator(pub Vec<u8>);

impl std::str::FromStr for Separator {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.is_empty() { Err("a separator cannot be empty") } else { unescaped(text).map(Self) }
    }
}

/// Replaces each escape with its byte.
pub fn unescaped(text: &str) -> Result<Vec<u8>, &'static str> {
    const KNOWN: &str = r"the escapes are \n, \r, \t, \0, \\ and \xNN";
    let digit = |byte: Option<u8>| byte.and_then(|it| char::from(it).to_digit(16)).ok_or(KNOWN);
    let mut rest = text.bytes();
    let mut bytes = Vec::new();
    while let Some(byte) = rest.next() {
        bytes.push(match byte {
            b'\\' => match rest.next() {
                Some(b'n') => b'\n',
                Some(b'r') => b'\r',
                Some(b't') => b'\t',
                Some(b'0') => 0,
                Some(b'\\') => b'\\',
                Some(b'x') => (digit(rest.next())? * 16 + digit(rest.next())?) as u8,
                _ => return Err(KNOWN),
            },
            _ => byte,
        });
    }
    Ok(bytes)
}
