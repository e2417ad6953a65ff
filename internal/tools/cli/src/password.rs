//! Generates a new password, or reads it: twice from a terminal, which does not show it, or once from another standard input.

use std::{
    fs::File,
    io::{self, BufRead, ErrorKind, IsTerminal, Read, Write},
    os::fd::{AsFd, BorrowedFd},
};

use ottla_security::{PASSWORD_BYTES_MAX, check_password};
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcsetattr};
use thiserror::Error;

const TOO_LONG: PasswordError = PasswordError::Invalid("must have at most 1000 bytes");
const NOT_UTF_8: PasswordError = PasswordError::Invalid("must be text in UTF-8");
/// The key Control-C.
const INTERRUPT: u8 = 3;

/// Why there is no password.
#[derive(Debug, Error)]
pub enum PasswordError {
    /// The input ended.
    #[error("no password was given: type it, or give it as the first line of the standard input")]
    None,
    /// The two inputs differ.
    #[error("the two passwords differ; nothing was changed")]
    Differ,
    /// Clients cannot send it.
    #[error("the password {0}")]
    Invalid(&'static str),
    /// The user pressed Control-C.
    #[error("interrupted; nothing was changed")]
    Interrupted,
    /// The system gives no random numbers.
    #[error("cannot generate a password from /dev/urandom: {0}")]
    Random(io::Error),
    /// The input cannot be read.
    #[error("cannot read the password: {0}")]
    Io(#[from] io::Error),
}

/// A password of 128 random bits. It has only digits and letters, so no file or shell needs to escape it.
pub fn generate() -> Result<String, PasswordError> {
    let mut bytes = [0; 16];
    File::open("/dev/urandom").and_then(|mut it| it.read_exact(&mut bytes)).map_err(PasswordError::Random)?;
    Ok(format!("{:032x}", u128::from_le_bytes(bytes)))
}

/// Reads the password of a user from the standard input.
pub fn read(user: &str) -> Result<String, PasswordError> {
    let input = io::stdin();
    if !input.is_terminal() {
        return first_line(&mut input.lock());
    }
    let hidden = Hidden::new(input.as_fd())?;
    let ask = |question: String| {
        write!(io::stderr(), "{question}: ")?;
        let answer = first_line(&mut input.lock());
        // The terminal has not shown the end of the line either.
        writeln!(io::stderr())?;
        answer
    };
    let password = ask(format!("Password of {user}"))?;
    let again = ask("The same password again".into())?;
    drop(hidden);
    if again == password { Ok(password) } else { Err(PasswordError::Differ) }
}

/// Reads a password up to the end of its line.
fn first_line(input: &mut impl BufRead) -> Result<String, PasswordError> {
    let mut line = Vec::new();
    loop {
        let bytes = match input.fill_buf() {
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            bytes => bytes?,
        };
        let end = bytes.iter().position(|byte| [b'\n', INTERRUPT].contains(byte));
        let read = end.map_or(bytes.len(), |end| end + 1);
        line.extend_from_slice(&bytes[..read]);
        input.consume(read);
        if line.last() == Some(&INTERRUPT) {
            return Err(PasswordError::Interrupted);
        }
        // A line may also have a byte-order mark and two bytes at its end.
        if line.len() > PASSWORD_BYTES_MAX + 5 {
            return Err(TOO_LONG);
        }
        if end.is_some() || read == 0 {
            return check(&line);
        }
    }
}

/// The password in a line.
pub(crate) fn check(line: &[u8]) -> Result<String, PasswordError> {
    let text = str::from_utf8(line).map_err(|_| NOT_UTF_8)?;
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let password = text.strip_suffix('\n').map_or(text, |text| text.strip_suffix('\r').unwrap_or(text));
    validate(password)?;
    Ok(password.into())
}

/// Refuses a password that clients could not use.
///
/// # Errors
/// [`PasswordError::None`] if it is empty, and [`PasswordError::Invalid`].
fn validate(password: &str) -> Result<(), PasswordError> {
    if password.is_empty() {
        return Err(PasswordError::None);
    }
    check_password(password).map_err(PasswordError::Invalid)
}

/// A terminal that does not show what is typed, until this is dropped.
struct Hidden<'a> {
    terminal: BorrowedFd<'a>,
    before: Termios,
}

impl<'a> Hidden<'a> {
    fn new(terminal: BorrowedFd<'a>) -> io::Result<Self> {
        let before = tcgetattr(terminal)?;
        let mut hidden = before.clone();
        // Control-C must not end the process while the terminal hides the input. It ends the line instead.
        hidden.local_modes.remove(LocalModes::ECHO | LocalModes::ISIG);
        hidden.special_codes[SpecialCodeIndex::VEOL] = INTERRUPT;
        tcsetattr(terminal, OptionalActions::Now, &hidden)?;
        Ok(Self { terminal, before })
    }
}

impl Drop for Hidden<'_> {
    fn drop(&mut self) {
        // Nothing can be done if the terminal is gone.
        let _ = tcsetattr(self.terminal, OptionalActions::Now, &self.before);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_line_is_the_password() {
        for (input, expected) in [
            ("secret", "secret"),
            ("secret\n", "secret"),
            ("secret\r\nmore\r\n", "secret"),
            ("\u{feff}secret\r\n", "secret"),
            (" a b \n", " a b "),
            ("pässwörd\n", "pässwörd"),
        ] {
            assert_eq!(first_line(&mut input.as_bytes()).unwrap(), expected, "{input:?}");
        }
        let longest = "x".repeat(PASSWORD_BYTES_MAX);
        assert_eq!(first_line(&mut format!("\u{feff}{longest}\r\n").as_bytes()).unwrap(), longest);
    }

    #[test]
    fn unusable_passwords_are_refused() {
        let refused = |input: &[u8]| first_line(&mut &*input).unwrap_err().to_string();
        for input in ["", "\n", "\r\n", "\u{feff}\n", "\nsecret\n"] {
            assert!(refused(input.as_bytes()).starts_with("no password was given"), "{input:?}");
        }
        assert_eq!(refused(b"a\0b\n"), "the password must not contain control characters");
        assert_eq!(refused(b"\xff\xfea\0\n"), "the password must be text in UTF-8");
        assert_eq!(refused(&[b'x'; 100_000]), "the password must have at most 1000 bytes");
        assert_eq!(refused(b"sec\x03"), "interrupted; nothing was changed");
    }
}
