//! `ottla gateway`: checks the flags, opens the ports, and runs [`ottla_gateway`] until a signal ends it.

use std::{
    net::{SocketAddr, TcpListener, ToSocketAddrs},
    path::PathBuf,
    process::ExitCode,
    sync::{Arc, mpsc},
    thread,
    time::Duration,
};

use ottla_cli::{Context, Exit, Failure, Single};
use ottla_engine::{rules::exposes_passwords, settings::BrokerSettings};
use ottla_gateway::{Config, Gateway, Links, TlsSource};
use ottla_network::Tls;
use ottla_outbound::Expiry;
use ottla_server::{
    config::{self, HostPort},
    listen,
    listener_security::start_tls,
};
use ottla_storage::{SystemClock, conditions::Conditions};
use rustls::pki_types::UnixTime;
use tokio::{
    signal::unix::{SignalKind, signal},
    time::sleep,
};

use crate::{
    glibc, log,
    output::{self, STDERR, STDOUT},
    serve::raise_file_limit,
    service,
};

/// How long a slow peer may hold memory that others wait for.
const PATIENCE: Duration = Duration::from_secs(5);
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);

/// The flags of `ottla gateway` for the side of the clients.
#[derive(Debug, clap::Args)]
pub struct Flags {
    /// Address that clients bootstrap from. The brokers get the ports after it. Port 0 selects free ports
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:9492")]
    listen: HostPort,
    /// The same address as clients reach it [default: the address they connected to]
    #[arg(long, value_name = "HOST:PORT")]
    advertise: Option<HostPort>,
    /// Number of ports for brokers
    #[arg(long, value_name = "COUNT", default_value = "16", value_parser = clap::value_parser!(u16).range(1..=1000))]
    broker_ports: u16,
    /// File that keeps the port of each broker [default: ottla-gateway-PORT.ports]
    #[arg(long, value_name = "FILE")]
    state: Option<PathBuf>,
    /// Memory budget, at least 32MiB
    #[arg(long, value_name = "SIZE", default_value = "256MiB")]
    memory: String,
    /// TLS for clients, with a broker's settings, such as ssl.keystore.location=gateway.pem. Can be repeated
    #[arg(long, value_name = "NAME=VALUE")]
    set: Vec<String>,
    /// Let everyone who reaches the gateway over the network act with its credentials
    #[arg(long)]
    allow_anonymous: bool,
    /// Take passwords from the network without TLS, and also records for a cluster with TLS
    #[arg(long)]
    allow_clear_text: bool,
}

/// Runs the gateway until it gets SIGTERM or SIGINT.
pub fn run(args: &Single<Flags>) -> ExitCode {
    glibc::release_frames();
    service::ignore_hangup();
    log::start();
    // Each client needs two sockets.
    raise_file_limit();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let outcome = runtime.map_err(Failure::other).and_then(|runtime| {
        let outcome = ottla_network::runtime::block_on(&runtime, serve(args));
        // Name lookups and conversions cannot be cancelled, and must not delay the exit.
        runtime.shutdown_background();
        outcome
    });
    ExitCode::from(outcome.map_or_else(report, |()| Exit::Success) as u8)
}

/// Prints a failure as the other commands do, but on a thread that may stall without holding up the exit.
fn report(failure: Failure) -> Exit {
    STDERR.flush(output::PATIENCE);
    let exit = failure.exit;
    let (printing, printed) = mpsc::channel();
    let _ = thread::Builder::new().spawn(move || printing.send(failure.report()));
    printed.recv_timeout(output::EXIT_PATIENCE).unwrap_or(exit)
}

async fn serve(args: &Single<Flags>) -> Result<(), Failure> {
    service::reload_at_hangup().map_err(Failure::other)?;
    let gateway = Gateway::new(configure(args)?).map_err(Failure::other)?;
    gateway.check_cluster().await?;
    let mut terminate = signal(SignalKind::terminate()).map_err(Failure::other)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(Failure::other)?;
    STDOUT.say(&format!("ottla gateway {}\n{gateway}", env!("CARGO_PKG_VERSION")));
    gateway.spawn();
    service::report_ready();
    tokio::select! {
        _ = terminate.recv() => Ok(()),
        _ = interrupt.recv() => Ok(()),
    }
}

fn configure(Single { flags, options }: &Single<Flags>) -> Result<Config, Failure> {
    let context = Context::without_own_broker(options)?;
    let settings = flags.settings()?;
    let logs_in =
        context.property("security.protocol").is_some_and(|it| it.to_uppercase().starts_with("SASL"));
    let links = context.config(&[("client.id", "ottla-gateway")], &[]).and_then(|it| Ok(Links::new(&it)?));
    let links = links.map_err(|failure| match logs_in {
        true => failure.hint("If clients log in themselves, set security.protocol to SSL or PLAINTEXT."),
        false => failure,
    })?;
    let address = flags.address()?;
    let is_open = !address.ip().is_loopback() && settings.client_certificates != "required";
    if is_open && (links.logs_in || links.has_certificate) && !flags.allow_anonymous {
        let what =
            format!("everyone who reaches {address} could use the cluster with the gateway's credentials");
        return Err(Failure::usage(what).hint(
            "Listen on 127.0.0.1, or --set ssl.client.auth=required. Behind a firewall, add --allow-anonymous.",
        ));
    }
    let has_tls = !flags.set.is_empty();
    let allows_clear_text = flags.allow_clear_text;
    let takes_login_from = move |address| allows_clear_text || !exposes_passwords(address, has_tls);
    // Without TLS in the cluster, only a client's first login shows that there are passwords.
    if links.encrypts && !links.logs_in && !takes_login_from(address.ip()) {
        let what =
            format!("the cluster has TLS, but clients would send their passwords to {address} in clear text");
        return Err(Failure::usage(what)
            .hint("Add --set ssl.keystore.location=FILE for TLS, or --allow-clear-text to do without it."));
    }
    if context.seeds.is_empty() || context.seeds.iter().any(|seed| flags.is_own(seed, address)) {
        return Err(Failure::usage("--bootstrap must name the cluster, not a port of the gateway"));
    }
    // Only the log shows the conditions of a gateway.
    let conditions = Conditions::new(Arc::new(SystemClock::new()));
    let tls = has_tls.then(|| start_tls("gateway", &settings, &conditions)).transpose();
    let tls = tls.map_err(|fault| Failure::usage(format!("{}: {}", fault.setting, fault.why)))?;
    if let Some(tls) = &tls {
        tokio::spawn(warn_of_expiry(tls.clone()));
    }
    let default_state =
        (address.port() != 0).then(|| format!("ottla-gateway-{}.ports", address.port()).into());
    Ok(Config {
        listeners: (0..=flags.broker_ports).map(|index| bind(address, index)).collect::<Result<_, _>>()?,
        advertise: flags.advertise.clone().map(|it| (it.host, it.port)),
        tls: tls.map(|tls| Box::new(move || tls.config()) as TlsSource),
        takes_login_from: Box::new(takes_login_from),
        seeds: context.seeds,
        links,
        state: flags.state.clone().or(default_state),
        memory_bytes: usize::try_from(settings.memory_budget).unwrap_or(usize::MAX),
        patience: PATIENCE,
    })
}

async fn warn_of_expiry(tls: Arc<Tls>) {
    loop {
        let now = UnixTime::now().as_secs().cast_signed();
        if let Some(certificate) =
            tls.certificate().filter(|it| ottla_health::certificate::judge(it.expiry_seconds, now).is_some())
        {
            let subject = certificate.subject;
            let expires = Expiry(certificate.expiry_seconds).describe(now);
            // No condition: a gateway has only its log.
            tracing::warn!("the certificate {subject} {expires}: replace the file of ssl.keystore.location");
        }
        sleep(EXPIRY_CHECK_INTERVAL).await;
    }
}

impl Flags {
    fn settings(&self) -> Result<BrokerSettings, Failure> {
        let mut settings = BrokerSettings::default();
        config::apply(&mut settings, "memory.budget", &self.memory).map_err(Failure::usage)?;
        for setting in &self.set {
            let Some((name, value)) = setting.split_once('=').filter(|(name, _)| name.starts_with("ssl."))
            else {
                return Err(Failure::usage("--set needs NAME=VALUE, with a name that starts with ssl.")
                    .hint("Use -X for the connections to the cluster."));
            };
            config::apply(&mut settings, name, value).map_err(Failure::usage)?;
        }
        Ok(settings)
    }

    /// Checks both addresses, and resolves the one to listen on.
    fn address(&self) -> Result<SocketAddr, Failure> {
        let Self { listen, advertise, broker_ports, .. } = self;
        if let Some(high) = advertise.iter().chain([listen]).find(|it| it.port > u16::MAX - broker_ports) {
            return Err(Failure::usage(format!(
                "there are no {broker_ports} ports for brokers after {high}"
            )));
        }
        if let Some(advertise) = advertise {
            advertise.check_reachable().map_err(Failure::usage)?;
            if listen.port == 0 {
                return Err(Failure::usage("--advertise needs a fixed port in --listen"));
            }
        }
        // Many old clients know only IPv4.
        let found = (&*listen.host, listen.port).to_socket_addrs().ok().and_then(|all| all.min());
        found.ok_or_else(|| Failure::usage(format!("cannot find the address of {}", listen.host)))
    }

    /// Whether the gateway would connect to itself at `seed`.
    fn is_own(&self, seed: &str, own: SocketAddr) -> bool {
        let ports = own.port()..=own.port() + self.broker_ports;
        own.port() != 0
            && seed.to_socket_addrs().into_iter().flatten().any(|seed| {
                ports.contains(&seed.port())
                    && (seed.ip() == own.ip() || (own.ip().is_unspecified() && seed.ip().is_loopback()))
            })
    }
}

fn bind(mut address: SocketAddr, index: u16) -> Result<TcpListener, Failure> {
    if address.port() != 0 {
        address.set_port(address.port() + index);
    }
    TcpListener::bind(address).map_err(|error| {
        Failure::other(format!("cannot listen on {address}: {error}; {}", listen::advice(&error)))
    })
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::args::{Args, Command};

    #[test]
    fn dangerous_and_wrong_flags_are_refused() {
        const LOGIN: &str = "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=PLAIN -X sasl.username=a -X sasl.password=b";
        // Each case fails before a port is opened, at the latest because the gateway would be its own cluster.
        const ALLOWED: &str = "not a port of the gateway";
        for (flags, expected) in [
            ("--listen 0.0.0.0:9492 LOGIN", "everyone who reaches"),
            ("--listen 0.0.0.0:9492 LOGIN --set ssl.client.auth=requested", "everyone who reaches"),
            ("--listen 0.0.0.0:9492 LOGIN --set ssl.client.auth=required", ALLOWED),
            ("--listen 0.0.0.0:9492 LOGIN --allow-anonymous", ALLOWED),
            ("--listen 0.0.0.0:9492", ALLOWED),
            ("--listen 0.0.0.0:9492 -X security.protocol=SSL", "in clear text"),
            ("--listen 0.0.0.0:9492 -X security.protocol=SSL --allow-anonymous", "in clear text"),
            ("--listen 0.0.0.0:9492 -X security.protocol=SSL --allow-clear-text", ALLOWED),
            ("--listen 0.0.0.0:9492 -X security.protocol=SSL --set ssl.keystore.location=own.pem", ALLOWED),
            ("-X security.protocol=SSL", ALLOWED),
            ("LOGIN", ALLOWED),
            ("--advertise gateway:65530", "no 16 ports"),
            ("--set sasl.enabled.mechanisms=PLAIN", "starts with ssl."),
            ("--memory 1MiB", "memory.budget"),
        ] {
            let line = format!("ottla gateway -b 127.0.0.1:9493 {}", flags.replace("LOGIN", LOGIN));
            let Command::Gateway(args) = Args::parse_from(line.split(' ')).command else { panic!("{line}") };
            let Failure { exit, message, .. } = configure(&args).err().unwrap();
            assert!(exit == Exit::Usage && message.contains(expected), "{flags}: {message}");
        }
    }
}
