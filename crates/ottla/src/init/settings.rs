//! The text that `ottla init` writes to `ottla.toml`.
//!
//! Names with dots have quotes, so that they cannot collide with a table of an existing file.

use std::{
    ffi::OsString,
    io,
    net::{IpAddr, SocketAddr},
    path::Path,
};

use ottla_cli::{Failure, profile_file::toml_string};
use ottla_server::config::{self, Config, Flags, Host, HostPort, Machine};

pub const DATA_DIR: &str = "ottla-data";
/// A file with one of these settings would contradict the new ones.
const CONFLICTING: [&str; 8] = [
    "listen",
    "advertise",
    "ssl.keystore.location",
    "ssl.keystore.key",
    "ssl.keystore.certificate.chain",
    "ssl.key.location",
    "super.users",
    "admin.password",
];

/// A whole file, around the settings for its listeners.
pub fn general(dir: &Path, listeners: &str) -> String {
    let data = path_string(&dir.join(DATA_DIR));
    format!(
        r#"# Start the broker with `ottla serve --config ottla.toml`. Add --show-config to see every setting.

# The directory for records, groups and users.
data = {data}

{listeners}
# The broker keeps its memory within this budget.
#memory = "256MiB"

# The broker deletes older records, unless their topic has a retention of its own.
#"log.retention.hours" = 168

# The broker creates these topics when it starts. Keep them below all other settings.
#[topics.orders]
#partitions = 6
"#
    )
}

/// The listeners of a broker without authentication.
pub fn open(has_mqtt: bool) -> String {
    let off = if has_mqtt { "" } else { "#" };
    format!(
        r#"# By default, only clients on this machine can connect. They need no password, and may read, write and delete
# every topic. For other machines, use `ottla init --secure HOST` instead.
#listen = "127.0.0.1:9092"

# The address for MQTT clients.
{off}"mqtt.listen" = "127.0.0.1:1883"
"#
    )
}

/// The listeners, the certificate and the administrator of a secured broker.
pub fn secure(address: &HostPort, has_mqtt: bool, keystore: &Path, password: &str) -> String {
    // Other machines cannot use a loopback address, so the broker need not listen for them.
    let (host, reach) = match address.host.parse::<IpAddr>() {
        Ok(IpAddr::V6(ip)) if ip.is_loopback() => ("[::1]", "on this machine only"),
        Ok(ip) if ip.is_loopback() => (&*address.host, "on this machine only"),
        Err(_) if address.host == "localhost" => ("127.0.0.1", "on this machine only"),
        _ => ("", "on all interfaces"),
    };
    let port = address.port;
    let keystore = path_string(keystore);
    let off = if has_mqtt { "" } else { "#" };
    format!(
        r#"# Clients need TLS and a password. The broker listens {reach}.
listen = "SASL_SSL://{host}:{port}"
# The address that clients are told to connect to. The broker adds its host to the certificate.
advertise = "SASL_SSL://{address}"
# The address for MQTT clients, which have the same users and permissions.
{off}"mqtt.listen" = "SASL_SSL://{host}:8883"

# The broker's key and certificate. The broker renews them with the authority in the same directory.
"ssl.keystore.location" = {keystore}

# These users may do everything. Other users need permissions: see `ottla acl add --help`.
"super.users" = "User:admin"
# The broker creates the user admin with this password, unless that user exists. You can then delete the line.
"admin.password" = "{password}"
"#
    )
}

/// Puts new settings above the text of an existing file, where they belong to no table.
pub fn add_to(path: &Path, old: &str, added: &str) -> Result<String, Failure> {
    let config = parse(path, old)?;
    let mqtt = added.contains("\n\"mqtt.listen\"").then_some("mqtt.listen");
    let mut names = CONFLICTING.into_iter().chain(mqtt);
    if let Some((name, place)) = names.find_map(|name| Some((name, config.place(name)?))) {
        return Err(Failure::other(format!("{place}: {name} is already set; nothing was changed"))
            .hint("`ottla init` overwrites nothing. Put a # before that line, and run the command again."));
    }
    let added = format!(
        "# These settings come from `ottla init`.\n\n{added}\n# The earlier content of this file follows.\n\n"
    );
    Ok(if old.contains("\r\n") { added.replace('\n', "\r\n") } else { added } + old)
}

/// Reads the text of the service's file.
pub fn parse(path: &Path, text: &str) -> Result<Config, Failure> {
    let flags = Flags { config: Some(path.into()), ..Flags::default() };
    config::load(&flags, &OnlyFile(text)).map_err(Failure::usage)
}

fn path_string(path: &Path) -> String {
    toml_string(&path.to_string_lossy())
}

/// A machine with this configuration file and no variables, because the service does not get those of this process.
struct OnlyFile<'a>(&'a str);

impl Host for OnlyFile<'_> {
    fn read(&self, _: &Path, _: usize) -> io::Result<Vec<u8>> {
        Ok(self.0.into())
    }

    fn variables(&self) -> Vec<(OsString, OsString)> {
        Vec::new()
    }

    fn addresses(&self, host: &HostPort) -> io::Result<Vec<SocketAddr>> {
        Machine.addresses(host)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PACKAGED: &str = include_str!("../../../../packaging/debian/ottla.toml");

    fn add(old: &str) -> Result<String, String> {
        let added = secure(&"a.example:9093".parse().unwrap(), true, Path::new("/tls/broker.pem"), "secret");
        add_to(Path::new("o.toml"), old, &added).map_err(|failure| failure.message)
    }

    #[test]
    fn the_service_keeps_its_settings() {
        let old = format!("{PACKAGED}[mqtt]\ntopic = 'devices'\n");
        let new = add(&old).unwrap();
        assert!(new.ends_with(&old));
        let flags = Flags { config: Some("o.toml".into()), ..Flags::default() };
        let config = config::load(&flags, &OnlyFile(&new)).unwrap();
        assert_eq!(config.data, Path::new("/var/lib/ottla"));
        assert_eq!(config.listeners[0].address.to_string(), "0.0.0.0:9093");
        assert_eq!(config.mqtt.listeners[0].address.port(), 8883);
    }

    #[test]
    fn a_setting_of_the_operator_is_not_overridden() {
        let error = add("memory = '64MiB'\nlisten = '127.0.0.1:1'").unwrap_err();
        assert_eq!(error, "o.toml:2: listen is already set; nothing was changed");
    }
}
