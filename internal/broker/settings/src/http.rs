//! The settings of the HTTP server.

use crate::value::Values;

/// The settings that begin with `http.`, and the address of the schema registry.
#[derive(Clone, Debug, PartialEq)]
pub struct HttpSettings {
    /// `http.listen`.
    pub listen: String,
    /// `http.hosts`.
    pub hosts: Vec<String>,
    /// `http.security`.
    pub security: String,
    /// `registry.listen`.
    pub registry_listen: String,
}

impl HttpSettings {
    pub(crate) fn of(values: &impl Values) -> Self {
        let text = |name| values.value(name).map(|value| value.to_string()).unwrap_or_default();
        Self {
            listen: text("http.listen"),
            hosts: text("http.hosts").split_terminator(',').map(Into::into).collect(),
            security: text("http.security"),
            registry_listen: text("registry.listen"),
        }
    }
}
