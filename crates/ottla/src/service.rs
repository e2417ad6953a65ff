//! The process as a service: SIGHUP, and the reports to systemd.

use std::{
    env,
    ffi::OsStr,
    io,
    os::unix::net::{SocketAddr, UnixDatagram},
    time::Duration,
};

use ottla_server::{Error, exit, listener_security::reload_certificates};
use tokio::signal::unix::{SignalKind, signal};

/// The unit sets this variable, because systemd decides about a restart only by the exit code.
const RESTART_CODES: &str = "OTTLA_RESTART_CODES";
/// How long a message waits while systemd's queue is full, as it can be during a boot.
const NOTIFY_TIMEOUT: Duration = Duration::from_secs(30);

/// Keeps SIGHUP from ending the process before [`reload_at_hangup`]. No certificate is read until then.
pub fn ignore_hangup() {
    // SAFETY: the call installs no handler.
    unsafe { libc::signal(libc::SIGHUP, libc::SIG_IGN) };
}

/// Lets the kernel remove children that have ended. The first process of a container inherits those of scripts and health checks.
pub fn ignore_children() {
    // SAFETY: the call installs no handler.
    unsafe { libc::signal(libc::SIGCHLD, libc::SIG_IGN) };
}

/// Starts the task that reloads the certificates at each SIGHUP.
pub fn reload_at_hangup() -> io::Result<()> {
    let mut hangup = signal(SignalKind::hangup())?;
    tokio::spawn(async move {
        while hangup.recv().await.is_some() {
            tracing::info!("SIGHUP: reading the certificates again. Other changes of files need a restart");
            reload_certificates();
        }
    });
    Ok(())
}

/// Tells systemd that clients can connect, if it has asked for that.
pub fn report_ready() {
    let Some(name) = env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty()) else { return };
    let sent = UnixDatagram::unbound().and_then(|socket| {
        socket.set_write_timeout(Some(NOTIFY_TIMEOUT))?;
        socket.send_to_addr(b"READY=1\n", &socket_address(&name)?)
    });
    if let Err(error) = sent {
        // No condition: clients are served, and the variable may be meant for the parent process.
        tracing::warn!("cannot report the start to NOTIFY_SOCKET: {error}");
    }
}

/// With [`RESTART_CODES`], the codes 3 and 4 mean that another start may succeed, and 2, 5 and 7 need an operator.
pub fn exit_code(error: &Error, is_in_cluster: bool) -> u8 {
    match (error.exit_code(), error.may_pass(is_in_cluster)) {
        (code, _) if env::var_os(RESTART_CODES).is_none_or(|value| value != "1") => code,
        (exit::USAGE, true) => exit::NO_LISTENER,
        (exit::NO_LISTENER | exit::UNUSABLE, false) => exit::NEEDS_OPERATOR,
        (code, _) => code,
    }
}

fn socket_address(name: &OsStr) -> io::Result<SocketAddr> {
    #[cfg(target_os = "linux")]
    if let Some(name) = name.as_encoded_bytes().strip_prefix(b"@") {
        use std::os::linux::net::SocketAddrExt;
        return SocketAddr::from_abstract_name(name);
    }
    SocketAddr::from_pathname(name)
}
