//! The flags that name this broker in the commands that it suggests.

use hyper::http::uri::Authority;
use ottla_engine::diagnostics::suggested_commands::quoted;

/// The address at which a Kafka client reaches this broker.
#[derive(Clone, Debug)]
pub struct Bootstrap {
    /// `None` if the broker listens on all interfaces and advertises no name.
    pub host: Option<String>,
    pub port: u16,
    /// Whether a client needs settings for TLS or a login.
    pub is_secured: bool,
}

impl Bootstrap {
    /// The flags that select this broker. `http_host` is the header `Host` of an admitted request, so it is an IP address
    /// or a configured name, and it reaches this machine from where the user is.
    pub fn flags(&self, http_host: &str) -> String {
        let authority = http_host.parse::<Authority>().ok();
        let host = self.host.as_deref().or(authority.as_ref().map(Authority::host)).unwrap_or("localhost");
        let address = match host.trim_matches(['[', ']']) {
            host if host.contains(':') => format!("[{host}]:{}", self.port),
            host => format!("{host}:{}", self.port),
        };
        format!("-b {}{}", quoted(&address), if self.is_secured { " --profile PROFILE" } else { "" })
    }
}
