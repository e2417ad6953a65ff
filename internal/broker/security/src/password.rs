//! The names and passwords that a user may have.

/// The maximum length of a password in bytes. Clients send it in one message of at most 4 KiB.
pub const PASSWORD_BYTES_MAX: usize = 1000;

/// Checks the name of a new user.
///
/// # Errors
/// The broken rule, as a sentence.
pub fn check_user_name(name: &str) -> Result<(), &'static str> {
    match name {
        "*" => Err("no user can have the name *, because it stands for all users in permissions"),
        "." | ".." => Err("no user can have the name . or .., because a URL cannot contain it"),
        crate::ANONYMOUS => {
            Err("no user can have the name ANONYMOUS, because it stands for clients without a login")
        }
        _ => Ok(()),
    }
}

/// Checks that clients can send this password.
///
/// # Errors
/// The broken rule, as the end of a sentence that begins with "the password".
pub fn check_password(password: &str) -> Result<(), &'static str> {
    if password.is_empty() {
        Err("is empty")
    } else if password.len() > PASSWORD_BYTES_MAX {
        Err("must have at most 1000 bytes")
    } else if password.chars().any(char::is_control) {
        Err("must not contain control characters")
    } else {
        Ok(())
    }
}
