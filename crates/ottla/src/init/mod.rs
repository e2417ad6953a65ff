//! `ottla init`: writes a configuration, and with `--secure` also certificates, an administrator and a profile.
//!
//! The command replaces only the data's access mark: the service's configuration and the file of profiles only get more lines. If a step
//! fails, the command removes the files that it has created.

mod account;
mod files;
mod settings;

use std::{
    env,
    io::{self, ErrorKind},
    net::IpAddr,
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use ottla_cli::{
    Failure, password,
    profile_file::{self, ProfileFile},
    terminal::{self, quoted},
    text::{self, Fallback},
};
use ottla_server::{
    authority::{self, Authority},
    config::HostPort,
};
use ottla_storage::{AccessMark, Clock, SystemClock};
use ottla_storage_files::data_dir::ACCESS_FILE;
use ottla_storage_local::STATE_FILE;

use account::Account;
use files::NewFiles;

const CONFIG_FILE: &str = "ottla.toml";
const TLS_DIR: &str = "tls";
/// The directory and the user of the Debian package.
const SERVICE_DIR: &str = "/etc/ottla";
const SERVICE_USER: &str = "ottla";
/// Every certificate has these names too, for the console and for Prometheus on the same machine.
const LOCAL_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
const NAMES_HEADING: &str = "# The names and IP addresses in the broker's certificate. If you add one, the broker issues a new\n\
                             # certificate within a minute.\n";

/// The flags of `ottla init`.
#[derive(Clone, Debug, clap::Args)]
pub struct Flags {
    /// Require TLS and passwords. HOST is the name or IP address under which clients reach this machine. Further
    /// names for the certificate can follow after commas
    #[arg(long, value_name = "HOST[:PORT]", value_delimiter = ',', value_parser = address)]
    secure: Vec<HostPort>,
    /// Secure the service of the Debian package, in /etc/ottla. Needs sudo
    #[arg(long, requires = "secure")]
    service: bool,
    /// Also take MQTT clients: on port 8883 with --secure, and otherwise on port 1883
    #[arg(long)]
    mqtt: bool,
}

/// Runs the command and returns the exit code.
pub fn run(flags: &Flags) -> ExitCode {
    let report = match flags.secure.first() {
        Some(address) => secure(flags, address),
        None => open(flags),
    };
    match report.and_then(|lines| terminal::print(&(lines.join("\n") + "\n"))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => ExitCode::from(failure.report() as u8),
    }
}

/// Writes the configuration of a broker for this machine alone. Returns the lines to print.
fn open(flags: &Flags) -> Result<Vec<String>, Failure> {
    let dir = working_directory()?;
    let mut files = NewFiles::default();
    let text = settings::general(&dir, &settings::open(flags.mqtt));
    files.write(Path::new(CONFIG_FILE), &text, 0o644)?;
    files.keep();
    let mut lines = vec![
        format!("Wrote {CONFIG_FILE}. Only clients on this machine can connect, and they need no password."),
        format!("\nStart the broker:\n  ottla serve --config {CONFIG_FILE}"),
    ];
    if let Ok(Some(name)) = profile_file::current() {
        let name = terminal::escaped(&name);
        lines.push(format!("\nCommands use the profile {name}. To reach this broker instead:"));
        lines.push("  ottla profile use --none".into());
    }
    Ok(lines)
}

/// Writes everything for a broker with TLS and passwords. Returns the lines to print.
fn secure(flags: &Flags, address: &HostPort) -> Result<Vec<String>, Failure> {
    let service = flags.service.then(service_account).transpose()?;
    let dir = if flags.service { SERVICE_DIR.into() } else { working_directory()? };
    let config = dir.join(CONFIG_FILE);
    let tls = dir.join(TLS_DIR);
    let password = password::generate().map_err(Failure::other)?;
    let added = settings::secure(address, flags.mqtt, &tls.join(authority::BROKER_FILE), &password);

    let mut files = NewFiles::default();
    // The service's configuration changes last, in one step.
    let staged = config.with_added_extension("new");
    let data = if let Some(service) = &service {
        files::check_absent(&tls)?;
        let old = text::read_file(&config, Fallback::Refuse)?;
        files.write(&staged, &settings::add_to(&config, &old, &added)?, 0o640)?;
        files::set_owner(&staged, 0, service.gid)?;
        Some(settings::parse(&config, &old)?.data).filter(|it| it.is_absolute() && it.is_dir())
    } else {
        files.write(&config, &settings::general(&dir, &added), 0o600)?;
        let data = dir.join(settings::DATA_DIR);
        if !data.is_dir() {
            files.create_dir(&data)?;
        }
        Some(data)
    };
    let mark = data.as_ref().map(|data| stage_mark(&mut files, data, &config)).transpose()?;
    let certificate = write_certificates(&mut files, &tls, &flags.secure, service.as_ref())?;
    // After sudo, the profile belongs to the person who will type the next commands.
    let person = service.as_ref().and_then(|_| Account::behind_sudo());
    let profiles =
        profile_file::path_at_home(person.as_ref().map(|it| it.home.clone()).or_else(env::home_dir))?;
    let add = || add_profile(&profiles, address, &certificate, &password);
    let (profile, earlier) = match &person {
        Some(person) => person.act(add).map_err(Failure::other)??,
        None => add()?,
    };
    if let Some(mark) = mark {
        files::rename(&mark, &mark.with_file_name(ACCESS_FILE))?;
    }
    if flags.service {
        files::rename(&staged, &config)?;
    }
    files.keep();

    let shown =
        |path: &Path| path.strip_prefix(&dir).ok().filter(|_| !flags.service).unwrap_or(path).to_owned();
    let mut lines = vec![
        format!("The broker at {address} will require TLS and passwords."),
        format!("  settings      {}", shown(&config).display()),
        format!("  certificates  {} (the broker renews its own)", shown(&tls).display()),
        format!("  user          admin, with the password in {}", shown(&config).display()),
        format!("  profile       {profile} in {}", profiles.display()),
    ];
    if let Some(data) = data.filter(|_| !flags.service) {
        let advice = if data.join(STATE_FILE).exists() {
            ""
        } else {
            " (empty; if a broker has its data elsewhere, change `data` in the settings)"
        };
        lines.push(format!("  data          {}{advice}", shown(&data).display()));
    }
    lines.extend(earlier.map(|earlier| {
        let earlier = terminal::escaped(&earlier);
        format!("\nCommands now use this profile. To go back: ottla profile use {}", quoted(&earlier))
    }));
    lines.push(match flags.service {
        true => "\nRestart the broker:\n  sudo systemctl restart ottla".into(),
        false => format!("\nStart the broker:\n  ottla serve --config {CONFIG_FILE}"),
    });
    let how = if person.is_some() { ", without sudo" } else { "" };
    lines.push(format!("Then add a user for each program{how}:"));
    lines.push("  ottla user add shop --topic orders --client-config java --save shop.properties".into());
    if !flags.service && Path::new(SERVICE_DIR).exists() {
        lines.push(
            "\nThe service ottla is unchanged. To secure it, run this command with sudo and --service."
                .into(),
        );
    }
    Ok(lines)
}

/// Writes the mark that keeps a start without `config` from opening the data. Returns its temporary path.
fn stage_mark(files: &mut NewFiles, data: &Path, config: &Path) -> Result<PathBuf, Failure> {
    let staged = data.join(ACCESS_FILE).with_added_extension("init");
    files.write(&staged, &AccessMark::Secured { config: config.display().to_string() }.encode(), 0o644)?;
    Ok(staged)
}

/// Creates the directory with the authority and the broker's certificate. Returns the authority's certificate.
fn write_certificates(
    files: &mut NewFiles,
    dir: &Path,
    addresses: &[HostPort],
    owner: Option<&Account>,
) -> Result<String, Failure> {
    let mut names = Vec::from_iter(addresses.iter().map(|it| it.host.clone()));
    let local = Vec::from_iter(LOCAL_NAMES.map(String::from).into_iter().filter(|it| !names.contains(it)));
    names.extend(local);
    let now = Duration::from_millis(SystemClock::new().wall().0.try_into().unwrap_or(0));
    let failed = |error| Failure::other(format!("cannot create a certificate: {error}"));
    let authority = Authority::generate(now).map_err(failed)?;
    let contents = [
        (authority::CERTIFICATE_FILE, authority.certificate_pem().into(), 0o644),
        (authority::KEY_FILE, authority.key_pem(), 0o600),
        (authority::BROKER_FILE, authority.issue(&names, now).map_err(failed)?, 0o600),
        (authority::NAMES_FILE, format!("{NAMES_HEADING}{}\n", names.join("\n")), 0o644),
    ];
    let give = |path: &Path| owner.map_or(Ok(()), |owner| files::set_owner(path, owner.uid, owner.gid));
    files.create_dir(dir)?;
    for (name, text, mode) in contents {
        files.write(&dir.join(name), &text, mode)?;
        give(&dir.join(name))?;
    }
    // The directory comes last, so that its new owner cannot swap a file while root works in it.
    give(dir)?;
    Ok(authority.certificate_pem().into())
}

/// Adds the administrator's profile under a free name, and selects it. Returns that name, and the profile that was selected before.
fn add_profile(
    path: &Path,
    address: &HostPort,
    certificate: &str,
    password: &str,
) -> Result<(String, Option<String>), Failure> {
    let mut files = NewFiles::default();
    let names = ProfileFile::edit(path, |file| {
        let taken = file.names()?;
        let earlier = file.current()?;
        // The profile has its own copy, because only root and the service can read /etc/ottla.
        let copy = |name: &str| format!("{name}-ca.crt");
        let mut name = address.host.clone();
        let mut number = 1;
        while taken.contains(&name) || path.with_file_name(copy(&name)).exists() {
            number += 1;
            name = format!("{}-{number}", address.host);
        }
        files.write(&path.with_file_name(copy(&name)), certificate, 0o644)?;
        let properties = [
            ("bootstrap.servers", &*address.to_string()),
            ("security.protocol", "SASL_SSL"),
            ("ssl.ca.location", &copy(&name)),
            ("sasl.mechanism", "SCRAM-SHA-512"),
            ("sasl.username", "admin"),
            ("sasl.password", password),
        ]
        .map(|(name, value)| (name.to_owned(), value.to_owned()));
        file.add(&name, &properties)?;
        file.set_current(Some(&name))?;
        Ok((name, earlier))
    })?;
    files.keep();
    Ok(names)
}

fn service_account() -> Result<Account, Failure> {
    let account =
        Account::named(SERVICE_USER).filter(|_| Path::new(SERVICE_DIR).exists()).ok_or_else(|| {
            Failure::usage(format!(
                "the service is not installed: it has a user {SERVICE_USER} and {SERVICE_DIR}"
            ))
            .hint("Install the Debian package, or leave out --service to use the current directory.")
        })?;
    match rustix::process::geteuid().is_root() {
        true => Ok(account),
        false => Err(Failure::usage("only root can change the service").hint("Run the command with sudo.")),
    }
}

/// The configuration has absolute paths, so that a start from another directory finds the same data.
fn working_directory() -> Result<PathBuf, Failure> {
    let not_text = || io::Error::new(ErrorKind::InvalidData, "its path is not UTF-8");
    let dir =
        env::current_dir().and_then(|dir| if dir.to_str().is_some() { Ok(dir) } else { Err(not_text()) });
    dir.map_err(|error| Failure::other(format!("cannot use the current directory: {error}")))
}

/// Parses `HOST` or `HOST:PORT`.
fn address(text: &str) -> Result<HostPort, String> {
    let text = text.trim().to_lowercase();
    if text.contains('/') {
        return Err("write only the host, as in broker.example.com".into());
    }
    let bare = text.trim_matches(['[', ']']);
    let address = match bare.contains(':') && bare.parse::<IpAddr>().is_err() {
        true => text.parse::<HostPort>().map_err(|error| error.to_string())?,
        false => HostPort { host: bare.into(), port: 9092 },
    };
    authority::server_name(&address.host)?;
    address
        .check_reachable()
        .map_err(|_| "clients cannot connect to it: give this machine's name or address")?;
    Ok(address)
}
