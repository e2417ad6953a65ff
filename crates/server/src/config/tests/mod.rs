//! A fake machine and helpers for the tests of the configuration.

mod errors;
mod secrets;
mod shown;
mod sources;

use std::{
    ffi::OsStr,
    fs,
    net::{Ipv4Addr, Ipv6Addr},
    os::unix::ffi::OsStrExt,
};

use ottla_engine::settings::describe_broker;

use super::*;

/// A machine with one file, variables, and one host name, `both`, which has two addresses.
#[derive(Default)]
struct Fake {
    file: Option<Vec<u8>>,
    variables: Vec<(OsString, OsString)>,
}

impl Fake {
    fn with_file(content: impl AsRef<[u8]>) -> Self {
        Self { file: Some(content.as_ref().to_vec()), ..Self::default() }
    }

    fn with_variables(variables: &[(&str, &str)]) -> Self {
        let variables = variables.iter().map(|(name, value)| (name.into(), value.into()));
        Self { variables: variables.collect(), ..Self::default() }
    }
}

impl Host for Fake {
    fn read(&self, _: &Path, most: usize) -> io::Result<Vec<u8>> {
        let file = self.file.as_ref().ok_or(io::ErrorKind::NotFound)?;
        Ok(file[..most.min(file.len())].to_vec())
    }

    fn variables(&self) -> Vec<(OsString, OsString)> {
        self.variables.clone()
    }

    fn addresses(&self, host: &HostPort) -> io::Result<Vec<SocketAddr>> {
        if host.host == "both" {
            return Ok(vec![
                (Ipv4Addr::LOCALHOST, host.port).into(),
                (Ipv6Addr::LOCALHOST, host.port).into(),
                (Ipv4Addr::LOCALHOST, host.port).into(),
            ]);
        }
        let address = host.host.parse().map_err(|_| io::Error::other("no such host"))?;
        Ok(vec![SocketAddr::new(address, host.port)])
    }
}

fn flags(change: impl FnOnce(&mut Flags)) -> Flags {
    let mut args = Flags::default();
    change(&mut args);
    args
}

/// Loads `file` together with flags.
fn load_file(file: &str, change: impl FnOnce(&mut Flags)) -> Result<Config, ConfigError> {
    let mut args = flags(change);
    args.config = Some("ottla.toml".into());
    load(&args, &Fake::with_file(file))
}

fn fault_of_file(file: &str) -> String {
    load_file(file, |_| {}).unwrap_err().to_string()
}

fn fault_of_flags(change: impl FnOnce(&mut Flags)) -> String {
    load(&flags(change), &Fake::default()).unwrap_err().to_string()
}

fn addresses(config: &Config) -> Vec<String> {
    config.listeners.iter().map(|listener| listener.address.to_string()).collect()
}

fn shown(config: &Config) -> String {
    let mut out = Vec::new();
    show(config, &mut out).unwrap();
    String::from_utf8(out).unwrap()
}
