//! The message of SASL PLAIN (RFC 4616).

use std::fmt;

use thiserror::Error;

/// A user with a password.
#[derive(Clone, Copy, Eq, PartialEq)]
pub struct PlainMessage<'a> {
    pub user: &'a str,
    pub password: &'a str,
}

#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[error("the message of SASL PLAIN must have the form [user] NUL user NUL password")]
pub struct InvalidPlain;

impl<'a> PlainMessage<'a> {
    /// Reads a message. As in Kafka, a user can only authorize as itself.
    ///
    /// # Errors
    /// [`InvalidPlain`] if the message has another form, or if the user or the password is empty.
    pub fn parse(message: &'a [u8]) -> Result<Self, InvalidPlain> {
        let text = str::from_utf8(message).map_err(|_| InvalidPlain)?;
        let mut parts = text.split('\0');
        let (Some(authorized), Some(user), Some(password), None) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(InvalidPlain);
        };
        let is_valid = !user.is_empty() && !password.is_empty() && ["", user].contains(&authorized);
        if is_valid { Ok(Self { user, password }) } else { Err(InvalidPlain) }
    }
}

impl fmt::Debug for PlainMessage<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PlainMessage").field("user", &self.user).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_messages_are_accepted() {
        let expected = PlainMessage { user: "a", password: "b c" };
        for valid in ["\0a\0b c", "a\0a\0b c"] {
            assert_eq!(PlainMessage::parse(valid.as_bytes()), Ok(expected));
        }
        for invalid in ["", "a\0b", "\0a\0", "\0\0b", "x\0a\0b", "\0a\0b\0"] {
            assert_eq!(PlainMessage::parse(invalid.as_bytes()), Err(InvalidPlain), "{invalid:?}");
        }
        assert_eq!(PlainMessage::parse(b"\0a\0\xff"), Err(InvalidPlain));
        assert!(!format!("{expected:?}").contains("b c"));
    }
}
