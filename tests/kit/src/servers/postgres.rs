//! A Postgres server.

use std::{
    fs,
    net::{SocketAddr, TcpStream},
    os::unix::{
        fs::{PermissionsExt, chown},
        process::CommandExt,
    },
    path::{Path, PathBuf},
    process::Command,
    sync::atomic::{AtomicU32, Ordering},
};

use rustix::process::{Signal, geteuid};

use super::server::{ServerProcess, on_path};
use crate::eventually;

/// Without `fsync`, the data still survives a kill, because the machine keeps running.
const SETTINGS: &str = "
listen_addresses = '127.0.0.1'
unix_socket_directories = ''
shared_buffers = 16MB
max_connections = 200
fsync = off
wal_retrieve_retry_interval = 100ms
";
const LOGINS: &str = "
host all postgres 127.0.0.1/32 trust
host replication postgres 127.0.0.1/32 trust
host all all 127.0.0.1/32 scram-sha-256
";

/// A Postgres server with the user `ottla`, who has no special rights.
#[derive(Debug)]
pub struct PostgresServer {
    process: ServerProcess,
    programs: PathBuf,
    /// The user and group `postgres`, if we are root. Postgres refuses to run as root.
    account: Option<(u32, u32)>,
}

/// PgBouncer.
#[derive(Debug)]
pub struct Pooler(PostgresServer);

impl Pooler {
    /// The URL of a database behind it.
    pub fn url(&self, database: &str) -> String {
        self.0.url(database)
    }
}

impl PostgresServer {
    /// The password of the user `ottla`.
    pub const PASSWORD: &str = "password-for-tests";

    /// Starts an empty server without TLS.
    pub fn start() -> Self {
        Self::empty().first_start()
    }

    /// Starts an empty server that also offers TLS, with a certificate for `localhost`. A user `certified` must show a certificate.
    #[cfg(feature = "broker")]
    pub fn start_with_tls(authority: &crate::Authority) -> Self {
        let server = Self::empty();
        server.write("data/server.pem", &authority.sign("postgres"));
        server.write("data/pg_hba.conf", &format!("hostssl all certified 127.0.0.1/32 cert{LOGINS}"));
        server.write("data/authority.pem", &authority.pem());
        server.configure("ssl = on\nssl_ca_file = 'authority.pem'\nssl_cert_file = 'server.pem'\nssl_key_file = 'server.pem'\n");
        server.first_start()
    }

    /// Where it listens. A restart does not change that.
    pub fn address(&self) -> SocketAddr {
        self.process.address
    }

    /// Creates an empty database that `ottla` owns, and returns its name.
    pub fn create_database(&self) -> String {
        static CREATED: AtomicU32 = AtomicU32::new(0);
        let name = format!("test_{}", CREATED.fetch_add(1, Ordering::Relaxed));
        self.sql("postgres", &format!("CREATE DATABASE {name} OWNER ottla"));
        name
    }

    /// The URL of a database, with user and password.
    pub fn url(&self, database: &str) -> String {
        Self::url_at(&[self.address()], database)
    }

    /// The same for other addresses: a proxy, or a primary and its standby.
    pub fn url_at(addresses: &[SocketAddr], database: &str) -> String {
        let hosts = Vec::from_iter(addresses.iter().map(ToString::to_string)).join(",");
        format!("postgres://ottla:{}@{hosts}/{database}", Self::PASSWORD)
    }

    /// Runs SQL as the superuser, in the schema `ottla`. Returns a line for each row, with `|` between the columns.
    pub fn sql(&self, database: &str, sql: &str) -> String {
        let mut psql = self.client("psql");
        psql.env("PGOPTIONS", "-c search_path=ottla,public");
        run(psql.args(["-XAtq", "-v", "ON_ERROR_STOP=1", "-d", database, "-c", sql]))
    }

    /// The server's log so far.
    pub fn log(&self) -> String {
        self.process.log()
    }

    /// Shuts down cleanly, and ends all sessions.
    pub fn stop(&mut self) {
        self.process.end(Signal::INT);
    }

    /// Ends all processes of the server at once. The next start recovers as after a crash.
    pub fn kill(&mut self) {
        self.process.end(Signal::QUIT);
    }

    /// Starts the server after [`stop`](Self::stop) or [`kill`](Self::kill).
    pub fn start_again(&mut self) {
        let mut postgres = self.command("postgres");
        postgres.args(["-D", "data", "-p", &self.address().port().to_string()]);
        let status = self.process.path().join("data/postmaster.pid");
        self.process.start(&mut postgres, |id| {
            let status = fs::read_to_string(&status).unwrap_or_default();
            status.starts_with(&format!("{id}\n")) && status.trim_end().ends_with("ready")
        });
    }

    /// Starts a copy of this server. From now on, each commit here waits until the copy has it.
    pub fn start_standby(&self) -> Self {
        let mut standby = self.copy(&["--write-recovery-conf"]);
        standby.start_again();
        self.set("synchronous_standby_names", "*");
        let is_synchronous = || self.sql("postgres", "SELECT sync_state FROM pg_stat_replication") == "sync";
        assert!(eventually(is_synchronous), "the standby does not follow:\n{}", standby.log());
        standby
    }

    /// Starts a copy of this server as a primary of its own, as from a snapshot.
    pub fn start_copy(&self) -> Self {
        let mut copy = self.copy(&[]);
        copy.start_again();
        copy
    }

    /// The same with a recovery to this point in time, which begins a new timeline.
    pub fn start_recovered_copy(&self) -> Self {
        let mut copy = self.copy(&[]);
        copy.configure("restore_command = 'false'\nrecovery_target = immediate\nrecovery_target_action = promote\nhot_standby = off\n");
        copy.write("data/recovery.signal", "");
        copy.start_again();
        copy
    }

    /// Copies the schema `ottla` with `pg_dump` into a new database, and returns its name.
    pub fn dump_and_restore(&self, database: &str) -> String {
        self.restore_dump_of(self, database, &[])
    }

    /// The same from any server, with these options of `pg_dump`.
    pub fn restore_dump_of(&self, source: &Self, database: &str, options: &[&str]) -> String {
        let copy = self.create_database();
        let mut dump = source.client("pg_dump");
        dump.args(["--schema=ottla", "--format=directory", "--compress=0", "--no-sync", "--file", &copy]);
        run(dump.current_dir(self.process.path()).args(options).arg(database));
        run(self.client("pg_restore").args(["--exit-on-error", "-d", &copy, &copy]));
        copy
    }

    /// Starts PgBouncer before this server, with these settings.
    pub fn start_pooler(&self, settings: &str) -> Pooler {
        // A background job of a shell ignores SIGQUIT, and PgBouncer keeps that.
        let mut pooler = Self::without_data(Signal::KILL);
        let own = pooler.address().port();
        let server = self.address().port();
        pooler.write("users", &format!("\"ottla\" \"{}\"\n", Self::PASSWORD));
        let head = format!(
            "[databases]\n* = host=127.0.0.1 port={server}\n[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {own}"
        );
        pooler.write(
            "pgbouncer.ini",
            &format!("{head}\nunix_socket_dir =\nauth_type = trust\nauth_file = users\n{settings}\n"),
        );
        let program = on_path("pgbouncer").unwrap_or("/usr/sbin/pgbouncer".into());
        let mut command = pooler.command(program.to_str().expect("a path in UTF-8"));
        let address = pooler.address();
        pooler.process.start(command.arg("pgbouncer.ini"), |_| TcpStream::connect(address).is_ok());
        Pooler(pooler)
    }

    fn copy(&self, options: &[&str]) -> Self {
        let copy = Self::without_data(Signal::QUIT);
        let mut command = self.client("pg_basebackup");
        run(command
            .current_dir(copy.process.path())
            .args(["-D", "data", "--checkpoint=fast", "--no-sync"])
            .args(options));
        copy
    }

    /// Makes this standby a primary, which has no standby of its own.
    pub fn promote(&self) {
        self.set("synchronous_standby_names", "");
        assert_eq!(self.sql("postgres", "SELECT pg_promote()"), "t", "{}", self.log());
    }

    /// Changes a setting that needs no restart. Sessions see it a moment later.
    pub fn set(&self, name: &str, value: &str) {
        self.sql("postgres", &format!("ALTER SYSTEM SET {name} = '{value}'"));
        self.sql("postgres", "SELECT pg_reload_conf()");
    }

    fn without_data(fatal: Signal) -> Self {
        let id = |which| run(Command::new("id").args([which, "postgres"])).parse().expect("a number");
        let account = geteuid().is_root().then(|| (id("-u"), id("-g")));
        let server = Self { process: ServerProcess::new("postgres", fatal), programs: programs(), account };
        server.give_away(server.process.path());
        server
    }

    fn empty() -> Self {
        let server = Self::without_data(Signal::QUIT);
        let options =
            ["-D", "data", "-U", "postgres", "-A", "trust", "-E", "UTF8", "--no-locale", "--no-sync"];
        run(server.command("initdb").args(options));
        server.configure(SETTINGS);
        server.write("data/pg_hba.conf", LOGINS);
        server
    }

    fn first_start(mut self) -> Self {
        self.start_again();
        self.sql("postgres", &format!("CREATE USER ottla PASSWORD '{}'", Self::PASSWORD));
        self
    }

    fn configure(&self, settings: &str) {
        let before = fs::read_to_string(self.process.path().join("data/postgresql.conf")).expect("settings");
        self.write("data/postgresql.conf", &(before + settings));
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.process.path().join(name);
        fs::write(&path, text).expect("a writable directory");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("our own file");
        self.give_away(&path);
    }

    fn give_away(&self, path: &Path) {
        if let Some((user, group)) = self.account {
            chown(path, Some(user), Some(group)).expect("root may change owners");
        }
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(self.programs.join(program));
        command.env_clear().env("LC_ALL", "C").current_dir(self.process.path());
        if let Some((user, group)) = self.account {
            command.uid(user).gid(group);
        }
        command
    }

    fn client(&self, program: &str) -> Command {
        let mut command = self.command(program);
        command.env("PGSSLMODE", "disable").env("PGCLIENTENCODING", "UTF8");
        command.args(["-h", "127.0.0.1", "-U", "postgres", "-p", &self.address().port().to_string()]);
        command
    }
}

/// The directory of Debian's newest Postgres, or else of the one on `PATH`.
fn programs() -> PathBuf {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let newest = versions.map(|version| version.path().join("bin/initdb")).filter(|it| it.is_file()).max();
    let initdb = newest.or_else(|| on_path("initdb")?.canonicalize().ok());
    initdb.expect("Postgres is missing: run .ci/check-cluster").with_file_name("")
}

/// The output of a command that must succeed.
fn run(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).trim_end().into()
}
