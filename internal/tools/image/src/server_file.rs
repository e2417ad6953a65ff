//! Checks the settings as the broker does, and writes them into the file in which `ottla health` and other commands find them.

use std::{
    ffi::OsString,
    fs::{self, File},
    io::{self, Write},
    net::SocketAddr,
    path::Path,
};

use ottla_engine::settings::generated_file::FALLBACK_PATH;
pub use ottla_engine::settings::generated_file::USUAL_PATH;
use ottla_server::config::{self, Config, ConfigError, Flags, Host, HostPort, Machine, MemoryLimit, Place};

use crate::{container::Container, findings::Findings, settings::Settings};

const HEADER: &str = "# Ottla writes this file at each start, from the sources that its comments name.\n";
const FOOTER: &str = "# The generated part ends here.\n";
/// Each refused setting costs one more check of all the others.
const REFUSALS_MAX: usize = 100;

pub fn path(container: &Container) -> &'static str {
    if may_replace(container, USUAL_PATH) { USUAL_PATH } else { FALLBACK_PATH }
}

/// Whether a file can be replaced, and has nothing that the user wrote.
pub fn may_replace(container: &Container, path: &str) -> bool {
    is_generated(container, path)
        && !container.is_mount(path)
        && Path::new(path).parent().is_some_and(|dir| container.can_write(dir))
}

fn is_generated(container: &Container, path: &str) -> bool {
    !container.has(path) || container.read(path).is_ok_and(|it| without_generated_part(&it).trim().is_empty())
}

/// Blanks the lines that an earlier start has generated. Scripts may have appended others.
pub fn without_generated_part(text: &str) -> String {
    match text.split_once(FOOTER).filter(|_| text.starts_with(HEADER)) {
        Some((generated, rest)) => "\n".repeat(generated.lines().count() + 1) + rest,
        None => text.into(),
    }
}

/// Loads the configuration. After a refused setting, it tries again without that one, to find the others.
pub fn load(
    container: &Container,
    settings: &Settings,
    data: &Path,
    findings: &mut Findings,
) -> Option<Config> {
    let path = Path::new(path(container));
    let flags = Flags { config: Some(path.into()), data: Some(data.into()), ..Flags::default() };
    let mut settings = settings.clone();
    for _ in 0..REFUSALS_MAX {
        let error = match load_once(&flags, &WithFile { container, path, text: render(&settings) }) {
            Ok(config) => return Some(config),
            Err(error) => error,
        };
        let refused = match error.place() {
            // After the header, each setting has two lines.
            Place::File { line, .. } => settings.iter().nth(line.saturating_sub(2) / 2),
            _ => None,
        };
        let Some((name, origin)) = refused.map(|(name, given)| (name.to_owned(), &given.origin)) else {
            findings.refuse(error.to_string());
            break;
        };
        findings.refuse(format!("{origin}: {}", error.fault()));
        // Without the listeners, each setting that names one would fail too.
        let names_listener =
            |other: &str| other == "advertised.listeners" || other.starts_with("listener.name.");
        settings.remove_if(|other| other == name || (name == "listeners" && names_listener(other)));
    }
    None
}

fn load_once(flags: &Flags, host: &impl Host) -> Result<Config, ConfigError> {
    let config = config::load(flags, host)?;
    config.listeners.iter().try_for_each(|listener| config.settings_of(&listener.name).map(drop))?;
    Ok(config)
}

/// Replaces a file in one step, because a health check may be reading it.
pub fn write(container: &Container, path: &str, settings: &Settings) -> io::Result<()> {
    let path = container.locate(path);
    let new = path.with_added_extension("new");
    path.parent().map(fs::create_dir_all).transpose()?;
    // If a leftover stays, the next call reports it.
    let _ = fs::remove_file(&new);
    File::create_new(&new)?.write_all(render(settings).as_bytes())?;
    fs::rename(new, path)
}

fn render(settings: &Settings) -> String {
    let lines = settings.iter().map(|(name, given)| {
        let keeps_blanks = if given.value.starts_with(' ') { "\\" } else { "" };
        format!(
            "# {}\n{}={keeps_blanks}{}\n",
            given.origin,
            escaped(name, " =:#!"),
            escaped(&given.value, "")
        )
    });
    format!("{HEADER}{}{FOOTER}", String::from_iter(lines))
}

fn escaped(text: &str, separators: &str) -> String {
    let escape = |char: char| match char {
        _ if char.is_control() => format!("\\u{:04x}", u32::from(char)),
        _ if char == '\\' || separators.contains(char) => format!("\\{char}"),
        _ => char.into(),
    };
    text.chars().map(escape).collect()
}

/// The container, as if the file had been written.
struct WithFile<'a> {
    container: &'a Container,
    path: &'a Path,
    text: String,
}

impl Host for WithFile<'_> {
    fn read(&self, path: &Path, most: usize) -> io::Result<Vec<u8>> {
        match path == self.path {
            true => Ok(self.text.bytes().take(most).collect()),
            false => Machine.read(&self.container.locate(path), most),
        }
    }

    fn variables(&self) -> Vec<(OsString, OsString)> {
        self.container.variables().map(|(name, value)| (name.into(), value.into())).collect()
    }

    fn addresses(&self, host: &HostPort) -> io::Result<Vec<SocketAddr>> {
        Machine.addresses(host)
    }

    fn memory_limits(&self) -> Vec<MemoryLimit> {
        Machine.memory_limits()
    }
}
