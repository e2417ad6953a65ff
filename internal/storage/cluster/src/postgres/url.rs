//! The URL of a database: its hosts and its login.

use std::{env, fmt, net::IpAddr, sync::Once, time::Duration};

use ottla_names::Names;
use thiserror::Error;
use tokio::time::timeout;
use tokio_postgres::{
    Config,
    config::{Host, SslMode},
};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::{
    ambient::Ambient,
    parameters::{Parameters, Variables},
    password_file,
    search_path::SearchPath,
    tls::Tls,
};

const FORM: &str = "write it as postgres://USER:PASSWORD@HOST:PORT/DATABASE";
const PORT: u16 = 5432;
/// How long a login may take, unless the URL says otherwise: with one host, and with several. It takes up to eight round trips.
const CONNECT_MAX: Duration = Duration::from_secs(10);
const CONNECT_MAX_OF_SEVERAL: Duration = Duration::from_secs(5);
/// Firewalls and load balancers forget a silent connection long before the library's default of two hours.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(30);
/// The time for looking up a host whose addresses are not remembered.
const LOOKUP_MAX: Duration = Duration::from_secs(10);

/// A URL that cannot be used. The text never contains the password.
#[derive(Debug, Error)]
#[error("{0}")]
pub struct PostgresUrlError(String);

/// Where the database is, and how to log in.
pub(super) struct Target {
    servers: Vec<Server>,
    /// It has no hosts.
    config: Config,
    tls: Tls,
    /// Each new incarnation reads it again, because tokens rotate.
    password_file: Option<String>,
    pub(super) search_path: SearchPath,
    pub(super) ambient: Ambient,
    warnings: Vec<String>,
    names: Names,
}

struct Server {
    /// A host, or the directory of a Unix socket.
    name: String,
    port: u16,
    ip: Option<IpAddr>,
}

impl Server {
    fn needs_lookup(&self) -> bool {
        self.ip.is_none() && !self.name.starts_with('/')
    }

    fn is_local(&self) -> bool {
        match self.ip {
            Some(ip) => ip.to_canonical().is_loopback(),
            None => self.name.starts_with('/') || self.name.eq_ignore_ascii_case("localhost"),
        }
    }
}

/// One address of a host. All connections of an incarnation go to the same one.
#[derive(Clone)]
pub(super) struct Address {
    host: usize,
    ip: Option<IpAddr>,
    /// Whether `ip` comes from an earlier lookup.
    pub(super) is_remembered: bool,
    pub(super) config: Config,
    pub(super) tls: MakeRustlsConnect,
    /// The time for the TCP connection, TLS, the login and the first statements.
    pub(super) patience: Duration,
}

impl Target {
    pub(super) fn parse(url: &str, password: Option<&str>) -> Result<Self, PostgresUrlError> {
        let target = Self::with(url, password, &|name| env::var(name).ok()).map_err(PostgresUrlError)?;
        static WARNED: Once = Once::new();
        // No condition: the operator has chosen these parameters.
        WARNED.call_once(|| target.warnings.iter().for_each(|warning| tracing::warn!("{warning}")));
        Ok(target)
    }

    fn with(url: &str, password: Option<&str>, variables: Variables<'_>) -> Result<Self, String> {
        if !url.starts_with("postgres://") && !url.starts_with("postgresql://") {
            return Err(FORM.into());
        }
        let (place, query) = url.split_once('?').unwrap_or((url, ""));
        // The rest of such a password would count as the host or the database, which messages show.
        if place.matches('@').count() > 1 || query.contains('@') {
            return Err(
                "write each ? in the password as %3F, and each @ but the one before the host as %40".into()
            );
        }
        let place = to_config(place)?;
        let mut parameters = Parameters::parse(query, variables)?;
        let mut config = to_config(&parameters.for_library())?;
        let user =
            parameters.in_url("user").or(place.get_user()).filter(|it| !it.is_empty()).map(String::from);
        let user = user.or_else(|| parameters.get("user")).ok_or(FORM)?;
        let (servers, database) = locate(&place, &user, &mut parameters)?;
        // All hosts have the same mode, so a broker beside a primary without TLS fails at its start, and not after a failover.
        let tls = Tls::of(&mut parameters, servers.iter().all(Server::is_local))?;
        config.user(user).dbname(database).ssl_mode(tls.mode);
        let password = password.filter(|it| !it.is_empty()).map(str::as_bytes);
        if let (None, Some(password)) = (config.get_password(), place.get_password().or(password)) {
            config.password(password);
        }
        if config.get_application_name().is_none() {
            config.application_name(parameters.in_url("fallback_application_name").unwrap_or("ottla"));
        }
        if config.get_keepalives_idle() == Config::new().get_keepalives_idle() {
            config.keepalives_idle(KEEPALIVE_AFTER);
        }
        if let Some(count) = parameters.get("keepalives_count").filter(|it| it != "0") {
            config.keepalives_retries(count.parse().map_err(|_| "keepalives_count must be a number")?);
        }
        let password_file = match config.get_password() {
            Some(_) => None,
            None => parameters.file("passfile").or_else(|| default_passwords(&mut parameters)),
        };
        if let Some(file) = &password_file {
            parameters.note_file("passfile", file);
        }
        let search_path =
            SearchPath::new(parameters.in_url("search_path"), config.get_options().unwrap_or_default());
        let Parameters { ambient, warnings, .. } = parameters;
        Ok(Self {
            servers,
            config,
            tls,
            password_file,
            search_path,
            ambient,
            warnings,
            names: Names::default(),
        })
    }

    pub(super) fn files(&self) -> impl Iterator<Item = &String> {
        self.password_file.iter().chain(self.tls.files())
    }

    /// The number of hosts.
    pub(super) fn hosts(&self) -> usize {
        self.servers.len()
    }

    /// The name and the port of a host.
    pub(super) fn place(&self, host: usize) -> (String, u16) {
        (self.servers[host].name.clone(), self.servers[host].port)
    }

    pub(super) fn database(&self) -> &str {
        self.config.get_dbname().unwrap_or_default()
    }

    /// Looks a host up. tokio-postgres would try all hosts and addresses itself, but limits only the time for the TCP connection.
    pub(super) async fn addresses(&self, host: usize) -> Result<Vec<Address>, String> {
        let server = &self.servers[host];
        let mut ips = vec![server.ip];
        let mut is_remembered = false;
        if server.needs_lookup() {
            let name = &server.name;
            let found = timeout(LOOKUP_MAX, self.names.look_up(name, server.port)).await;
            let found = found.map_err(|_| format!("the name {name} was not resolved in time"))?;
            let found = found.map_err(|error| format!("{name}: {error}"))?;
            ips = found.all.iter().map(|it| Some(it.ip())).collect();
            is_remembered = found.are_remembered;
        }
        let patience = if self.hosts() > 1 { CONNECT_MAX_OF_SEVERAL } else { CONNECT_MAX };
        ips.into_iter().map(|ip| Ok(Address { is_remembered, ..self.address(host, ip, patience)? })).collect()
    }

    /// The same address without a lookup, but with the current password and certificates.
    pub(super) fn renew(&self, address: &Address) -> Result<Address, String> {
        self.address(address.host, address.ip, CONNECT_MAX)
    }

    /// Looks all hosts up in the background, so that a failover finds them while DNS is down.
    pub(super) fn refresh_names(&self) {
        self.servers
            .iter()
            .filter(|server| server.needs_lookup())
            .for_each(|server| self.names.refresh(&server.name));
    }

    fn address(&self, host: usize, ip: Option<IpAddr>, patience: Duration) -> Result<Address, String> {
        let Server { name, port, .. } = &self.servers[host];
        let mut config = self.config.clone();
        config.host(name).port(*port);
        if name.starts_with('/') {
            // Postgres offers no TLS on a Unix socket, and libpq asks for none.
            config.ssl_mode(SslMode::Disable);
        } else if let Some(ip) = ip {
            config.hostaddr(ip);
        }
        if let Some(file) = &self.password_file {
            let user = self.config.get_user().unwrap_or_default();
            let port = port.to_string();
            let login = [name.as_str(), &port, self.database(), user];
            if let Some(password) = password_file::find(&read_passwords(file)?, login) {
                config.password(password);
            }
        }
        let patience = self.config.get_connect_timeout().copied().unwrap_or(patience);
        Ok(Address { host, ip, is_remembered: false, config, tls: self.tls.connector()?, patience })
    }
}

fn to_config(text: &str) -> Result<Config, String> {
    text.parse().map_err(|error: tokio_postgres::Error| {
        std::error::Error::source(&error).map_or(FORM.into(), ToString::to_string)
    })
}

/// The servers and the name of the database. Variables count only for a URL without a host: earlier versions ignored them, and
/// a cluster must not find itself in another, empty database after an upgrade.
fn locate(
    place: &Config,
    user: &str,
    parameters: &mut Parameters<'_>,
) -> Result<(Vec<Server>, String), String> {
    let name = |host: &Host| match host {
        Host::Tcp(name) => name.clone(),
        Host::Unix(path) => path.display().to_string(),
    };
    let mut names = Vec::from_iter(place.get_hosts().iter().map(name).filter(|it| !it.is_empty()));
    let has_host = !names.is_empty() || parameters.in_url("host").is_some();
    let value = |name: &str| parameters.get(name).filter(|_| !has_host || parameters.in_url(name).is_some());
    let list = |name| Vec::from_iter(value(name).iter().flat_map(|it| it.split(',')).map(String::from));
    let further = list("host");
    let ips = list("hostaddr");
    let mut ports = place.get_ports().to_vec();
    if ports.is_empty() || parameters.in_url("port").is_some() {
        ports.truncate(if further.is_empty() { 0 } else { names.len() });
        for port in list("port") {
            ports.push(if port.is_empty() {
                PORT
            } else {
                port.parse().map_err(|_| "a port is not a number")?
            });
        }
    }
    names.extend(further);
    if names.is_empty() {
        names.clone_from(&ips);
    }
    if names.is_empty() {
        return Err(FORM.into());
    }
    if (ports.len() > 1 && ports.len() != names.len()) || (!ips.is_empty() && ips.len() != names.len()) {
        return Err("it has different numbers of hosts, ports and values of hostaddr".into());
    }
    let mut servers = Vec::new();
    for (at, name) in names.into_iter().enumerate() {
        let ip = ips.get(at).map(|it| it.parse()).transpose().map_err(|_| "hostaddr is not an IP address")?;
        let ip: Option<IpAddr> = ip.or_else(|| name.parse().ok());
        servers.push(Server { name, port: ports.get(at).or(ports.first()).copied().unwrap_or(PORT), ip });
    }
    let named =
        parameters.in_url("dbname").or(place.get_dbname()).map(String::from).or_else(|| value("dbname"));
    let defaults = [
        ("hostaddr", ips.is_empty(), String::new()),
        ("port", servers[0].port == PORT, PORT.to_string()),
        ("dbname", named.is_none(), user.into()),
    ];
    for (name, applies, default) in defaults {
        if has_host
            && applies
            && parameters.in_url(name).is_none()
            && parameters.get(name).is_some_and(|it| it != default)
        {
            parameters.ignore(parameters.source(name), "the URL names a host; write the value into the URL");
        }
    }
    Ok((servers, named.unwrap_or_else(|| user.into())))
}

fn default_passwords(parameters: &mut Parameters<'_>) -> Option<String> {
    let file = parameters.default_file("passfile", ".pgpass")?;
    let Err(why) = read_passwords(&file) else { return Some(file) };
    parameters.ignore(&file, &format!("it is unusable: {why}"));
    None
}

fn read_passwords(file: &str) -> Result<String, String> {
    let bytes =
        ottla_outbound::read_file(file.as_ref()).map_err(|error| format!("passfile {file}: {error}"))?;
    if bytes.contains(&0) {
        return Err(format!("passfile {file} is binary or in UTF-16; save it as text in UTF-8"));
    }
    Ok(String::from_utf8_lossy(&bytes).trim_start_matches('\u{feff}').into())
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hosts = (0..self.hosts()).map(|host| match self.place(host) {
            (path, _) if path.starts_with('/') => path,
            (name, port) => format!("{name}:{port}"),
        });
        let database = self.database();
        write!(f, "postgres://{}/{database}", Vec::from_iter(hosts).join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_the_description_nor_an_error_has_the_password() {
        let target =
            Target::with("postgres://me:secret@a:1,b:2/db?sslmode=require", Some("other"), &|_| None)
                .unwrap();
        assert_eq!(target.to_string(), "postgres://a:1,b:2/db");
        assert_eq!(target.config.get_password(), Some(&b"secret"[..]));
        for (url, advice) in [
            ("host=a password=secret", "write it as"),
            ("postgres://a/db", "write it as"),
            ("postgres://me:a@secret@a/db", "%40"),
            ("postgres://me:a@b?secret=c@a/db", "%3F"),
            ("postgres://me:secret@a:x/db", "port"),
            ("postgres://me:secret@a/db?sslmode=yes", "sslmode must"),
            ("postgres://me:secret@a/db?sslrootcert=/no/file", "/no/file"),
            ("postgres://me:secret@a/db?sslcert=/no/file", "sslcert /no/file"),
            ("postgres://me:secret@a/db?sslcert=Cargo.toml", "no certificate"),
            ("postgres://me:secret@a/db?sslkey=key.pem", "needs sslcert"),
            ("postgres://me@a/db?scram_client_key=secret", "does not support"),
            ("postgres://me@a/db?sslmode=", "sslmode must"),
            ("postgres://me@a/db?ssl_max_protocol_version=TLSv1.1", "must allow"),
            ("postgres://me:secret@a/db?colour=red", "colour"),
        ] {
            let error = parse(url, "").err().unwrap();
            assert!(error.contains(advice) && !error.contains("secret"), "{url}: {error}");
        }
    }

    fn parse(url: &str, variables: &str) -> Result<Target, String> {
        let find = |name: &str| {
            variables.split(' ').find_map(|it| it.strip_prefix(name)?.strip_prefix('=')).map(String::from)
        };
        Target::with(url, None, &find)
    }

    #[test]
    fn variables_complete_a_url_but_do_not_move_a_cluster() {
        for (url, expected, warnings) in [
            ("", "v:7/other", 0),
            (":8/db", "v:8/db", 0),
            ("me@a", "a:5432/me", 2),
            ("me@a/db?port=8", "a:8/db", 0),
            ("/db?host=a,b&port=8,9", "a:8,b:9/db", 0),
            ("me@a:1/db?host=b&port=2&host=c&port=3", "a:1,b:2,c:3/db", 0),
            ("me@a:1/db?target_session_attrs=primary&load_balance_hosts=random", "a:1/db", 1),
        ] {
            let target =
                parse(&format!("postgres://{url}"), "PGHOST=v PGPORT=7 PGDATABASE=other PGUSER=you").unwrap();
            assert_eq!(
                (target.to_string(), target.warnings.len()),
                (format!("postgres://{expected}"), warnings)
            );
        }
        let config =
            parse(r"postgres://me@a?password=a'\%20b&keepalives_count=4", "PGAPPNAME=shop").unwrap().config;
        assert_eq!(config.get_password(), Some(&br"a'\ b"[..]));
        assert_eq!((config.get_application_name(), config.get_keepalives_retries()), (Some("shop"), Some(4)));
    }

    #[test]
    fn an_unsupported_variable_causes_a_warning() {
        for name in ["PGSSLCRL", "PGSERVICE", "PGGSSENCMODE"] {
            let warnings = parse("postgres://me@a/db", &format!("{name}=require")).unwrap().warnings;
            assert!(matches!(&warnings[..], [only] if only.contains(name)), "{warnings:?}");
        }
        assert!(parse("postgres://me@a/db?service=", "PGSERVICE=shop").unwrap().warnings.is_empty());
    }

    #[test]
    fn an_unusable_default_file_causes_a_warning_unless_the_url_hides_it() {
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir(home.path().join(".postgresql")).unwrap();
        let files = [".postgresql/root.crt", ".postgresql/postgresql.crt", ".pgpass"];
        files.iter().for_each(|file| std::fs::write(home.path().join(file), [0]).unwrap());
        let url = "postgres://me@a/db?sslmode=require";
        let variables = format!("HOME={}", home.path().display());
        let warnings = parse(url, &variables).unwrap().warnings.concat();
        assert!(files.iter().all(|file| warnings.contains(file)), "{warnings}");
        assert!(
            parse(&format!("{url}&sslrootcert=&sslcert=&passfile="), &variables).unwrap().warnings.is_empty()
        );
    }

    #[test]
    fn the_advice_names_only_variables_that_are_in_use() {
        let ambient = |url| parse(url, "PGOPTIONS=-cjit=off PGSSLCERT=/no/file").unwrap().ambient;
        let expected = ". Ottla uses PGOPTIONS; to connect without it, add `options=` to the URL";
        assert_eq!(ambient("postgres://me@a").advice(false), expected);
        assert_eq!(ambient("postgres://me@a").advice(true), "");
        assert_eq!(ambient("postgres://me@a?options=").advice(false), "");
    }

    #[test]
    fn another_host_needs_tls_unless_a_mode_is_given() {
        for (url, variables, expected) in [
            ("a/db", "", SslMode::Require),
            ("192.0.2.1/db", "", SslMode::Require),
            ("localhost,a/db", "", SslMode::Require),
            ("localhost/db?hostaddr=192.0.2.1", "", SslMode::Require),
            ("/db", "PGHOST=a", SslMode::Require),
            ("a/db?sslmode=disable", "", SslMode::Disable),
            ("a/db", "PGSSLMODE=prefer", SslMode::Prefer),
            ("localhost,127.0.0.2,[::1]/db", "", SslMode::Prefer),
            ("a/db?hostaddr=127.0.0.1", "", SslMode::Prefer),
            ("/db?host=/run/postgresql", "", SslMode::Prefer),
        ] {
            let target = parse(&format!("postgres://me@{url}"), variables).unwrap();
            assert_eq!(target.config.get_ssl_mode(), expected, "{url} {variables}");
        }
    }

    #[test]
    fn a_demand_for_security_takes_effect_or_is_refused() {
        for (query, variables, expected) in [
            ("", "PGSSLMODE=require", Ok(SslMode::Require)),
            ("", "PGREQUIRESSL=1", Ok(SslMode::Require)),
            ("ssl=true", "", Ok(SslMode::Require)),
            ("sslmode=disable", "PGSSLMODE=verify-full", Ok(SslMode::Disable)),
            ("", "PGSSLMODE=verify-full PGSSLROOTCERT=/no/file", Err("/no/file")),
            ("sslrootcert=/no/file", "PGSSLMODE=disable", Err("/no/file")),
            ("", "PGSSLMODE=on", Err("PGSSLMODE must")),
            ("sslcrl=list", "", Err("sslcrl")),
            ("gssencmode=require", "", Err("gssencmode")),
            ("require_auth=scram-sha-256", "", Err("require_auth")),
        ] {
            let mode = parse(&format!("postgres://me@localhost/db?{query}"), variables)
                .map(|it| it.config.get_ssl_mode());
            match expected {
                Ok(expected) => assert_eq!(mode, Ok(expected), "{query} {variables}"),
                Err(advice) => assert!(mode.unwrap_err().contains(advice), "{query} {variables}"),
            }
        }
    }
}
