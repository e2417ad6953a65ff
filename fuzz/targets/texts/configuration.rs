//! Settings and their files. No check opens a file or resolves a name that its input gives.

use std::{ffi::OsString, io, net::SocketAddr, path::Path};

use ottla_engine::{
    groups::pattern_syntax,
    settings::{BROKER, BrokerSettings, CLIENT_METRICS, GROUP, Setting, TOPIC, TopicSettings},
};
use ottla_fuzz_checks::parsers::{parts, texts};
use ottla_server::config::{self, Flags, Host, HostPort};
use ottla_storage_cluster::{Postgres, fuzzing::find_password};
use ottla_text::{Fallback, properties, units};

pub fn properties(input: &[u8]) -> bool {
    let Some(all) = pairs(input) else { return false };
    let escaped = |text: &str| String::from_iter(text.encode_utf16().map(|unit| format!("\\u{unit:04x}")));
    let lines = all.iter().map(|(name, value)| format!("{}={}\r\n", escaped(name), escaped(value)));
    assert_eq!(pairs(String::from_iter(lines).as_bytes()), Some(all));
    true
}

/// The input names the setting, or its first bytes choose one.
pub fn setting(input: &[u8]) -> bool {
    let [name, text] = texts(input);
    let tables = [BROKER, TOPIC, GROUP, CLIENT_METRICS];
    let number = name.bytes().take(2).fold(0, |sum, byte| sum * 31 + usize::from(byte));
    let named = tables.iter().find_map(|table| Setting::find(table, &name));
    let setting = named.or_else(|| tables.into_iter().flatten().cycle().nth(number)).unwrap();
    let Ok(text) = units::plain(setting.name, &text) else { return false };
    let Ok(value) = setting.parse(&text) else { return false };
    assert_eq!(setting.parse(&value.to_string()).ok(), Some(value));
    let mut broker = BrokerSettings::default();
    let _any_verdict = broker.apply(setting.name, &text);
    TopicSettings::validate([(setting.name, Some(text))]).unwrap_or_default().resolve(&broker);
    true
}

/// The input has the file, the variables, and the content of any other file.
pub fn broker(file: &str, input: &[u8]) -> bool {
    let flags = Flags { config: Some(file.into()), ..Flags::default() };
    let [config, variables, other] = parts(input);
    let Ok(config) = config::load(&flags, &Machine { file, config, variables, other }) else { return false };
    config::show(&config, &mut Vec::new()).unwrap();
    config.notes().for_each(drop);
    config.listeners.iter().all(|it| config.settings_of(&it.name).is_ok())
}

pub fn client(input: &[u8]) -> bool {
    pairs(input).is_some_and(|all| ottla_client::config::Config::from_properties(all).is_ok())
}

pub fn postgres_url(input: &[u8]) -> bool {
    let [url] = texts(input);
    let needs_files = ["cert=", "=verify"].iter().any(|it| url.contains(it));
    !needs_files && Postgres::new(&url, None, 1).is_ok()
}

pub fn password_file(input: &[u8]) -> bool {
    find_password(&String::from_utf8_lossy(input), ["db", "5432", "ottla", "ann"]).is_some()
}

pub fn topic_pattern(input: &[u8]) -> bool {
    pattern_syntax::translate(&String::from_utf8_lossy(input)).is_ok()
}

fn pairs(input: &[u8]) -> Option<Vec<(String, String)>> {
    let all = properties::parse(&ottla_text::decode(input.into(), Fallback::Latin1).ok()?).ok()?;
    Some(all.into_iter().map(|it| (it.name, it.value)).collect())
}

struct Machine<'a> {
    file: &'a str,
    config: &'a [u8],
    variables: &'a [u8],
    other: &'a [u8],
}

impl Host for Machine<'_> {
    fn read(&self, path: &Path, _: usize) -> io::Result<Vec<u8>> {
        Ok(if path == self.file { self.config } else { self.other }.into())
    }

    fn variables(&self) -> Vec<(OsString, OsString)> {
        let text = String::from_utf8_lossy(self.variables);
        text.lines()
            .filter_map(|it| it.split_once('='))
            .map(|(name, value)| (name.into(), value.into()))
            .collect()
    }

    fn addresses(&self, host: &HostPort) -> io::Result<Vec<SocketAddr>> {
        Ok(Vec::from_iter(host.host.parse().map(|ip| SocketAddr::new(ip, host.port))))
    }
}
