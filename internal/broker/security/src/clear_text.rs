//! The rule for every listener: no password crosses a network in clear text, unless the operator has asked for that by name.
//!
//! | listener | the operator asks with |
//! |---|---|
//! | Kafka | the protocol `SASL_PLAINTEXT` |
//! | MQTT | a protocol before the address |
//! | HTTP | `http.security=password`, or that value in the setting for the metrics or the registry |
//! | the gateway | `--allow-clear-text` |

use std::net::IpAddr;

/// Whether a network could read the passwords of clients. `address` is that of one client, or that of their listener.
pub fn exposes_passwords(address: IpAddr, has_tls: bool) -> bool {
    !has_tls && !address.to_canonical().is_loopback()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tls_and_loopback_hide_a_password() {
        for (address, has_tls, expected) in [
            ("127.0.0.2", false, false),
            ("::1", false, false),
            ("::ffff:127.0.0.1", false, false),
            ("0.0.0.0", false, true),
            ("192.0.2.1", false, true),
            ("192.0.2.1", true, false),
        ] {
            assert_eq!(exposes_passwords(address.parse().unwrap(), has_tls), expected, "{address}");
        }
    }
}
