//! Tells the failures of the database apart. Only this file reads their text.
//!
//! [`Lost`] cannot get a field for the cause, because it is a part of the released errors of `ottla-server`. `tokio-postgres` keeps the kind
//! of its own errors private.

use crate::meta::Lost;

const NO_TLS: &str = "server does not support TLS";

/// Whether each later attempt will fail too, until an operator acts.
pub fn is_permanent(lost: &Lost) -> bool {
    mentions(
        lost,
        &[
            "password authentication failed",
            "password missing",
            "does not exist",
            "permission denied for",
            "Ottla needs",
            NO_TLS,
        ],
    )
}

/// Whether the message already tells the operator where to look.
pub fn has_advice(lost: &Lost) -> bool {
    mentions(lost, &["pooler", "former primary", "a backup", "is full", "search_path", "to the URL"])
}

pub(crate) fn is_unreachable(lost: &Lost) -> bool {
    lost.0.starts_with("error connecting")
}

pub(crate) fn is_about_password(lost: &Lost) -> bool {
    lost.0.contains("password")
}

pub(crate) fn lacks_tls(lost: &Lost) -> bool {
    lost.0.contains(NO_TLS)
}

fn mentions(lost: &Lost, phrases: &[&str]) -> bool {
    phrases.iter().any(|it| lost.0.contains(it))
}
