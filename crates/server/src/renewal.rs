//! Renews the broker's certificate if it comes from the [authority](crate::authority) of `ottla init`.
//!
//! This module only replaces the file, in one rename. `listener_security.rs` notices the change, as it does for any certificate.
//! A certificate from another authority is never replaced.

use std::{
    collections::BTreeSet,
    fmt::Display,
    fs::{self, File},
    io::{self, Read, Write},
    os::unix::fs::{MetadataExt, OpenOptionsExt, fchown},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use ottla_storage::Clock;
use ottla_text::{Fallback, decode};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime, pem::PemObject};
use tokio::{task::spawn_blocking, time::sleep};
use webpki::{ALL_VERIFICATION_ALGS, EndEntityCert, KeyUsage, anchor_from_trusted_cert};

use crate::{
    authority::{Authority, BROKER_FILE, CERTIFICATE_FILE, DAY, KEY_FILE, NAMES_FILE, server_name},
    config::Config,
};

/// A certificate is renewed this many days before it expires, long before the broker would warn of it.
const DAYS_AHEAD: u32 = 90;
/// This is short, so that a new name or a corrected clock takes effect soon.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
const FILE_KIB_MAX: u64 = 64;

/// Renews the certificates that are due, and starts the tasks that do so later. A failure is only logged.
pub(crate) fn start(config: &Config, clock: &Arc<dyn Clock>) {
    let listeners = config.listeners.iter().chain(&config.mqtt.listeners).filter(|it| it.protocol.tls);
    let directories = listeners.filter_map(|listener| {
        let settings = config.settings_of(&listener.name).ok()?;
        let file = PathBuf::from(settings.given("ssl.keystore.location")?.to_string());
        let dir = file.parent().filter(|_| file.ends_with(BROKER_FILE))?;
        dir.join(NAMES_FILE).exists().then(|| dir.to_owned())
    });
    for dir in BTreeSet::from_iter(directories) {
        let mut renewal = Renewal { dir, clock: clock.clone(), failure: None };
        renewal.check();
        tokio::spawn(async move {
            loop {
                sleep(CHECK_INTERVAL).await;
                let checked = spawn_blocking(move || {
                    renewal.check();
                    renewal
                });
                let Ok(same) = checked.await else { return };
                renewal = same;
            }
        });
    }
}

/// The renewal of one directory's certificate.
struct Renewal {
    dir: PathBuf,
    clock: Arc<dyn Clock>,
    /// The failure of the last check. The log has each failure once.
    failure: Option<String>,
}

impl Renewal {
    fn check(&mut self) {
        let now = Duration::from_millis(self.clock.wall().0.try_into().unwrap_or(0));
        let (outcome, file) = (renew_if_due(&self.dir, now), self.dir.join(BROKER_FILE));
        match &outcome {
            Ok(true) => tracing::info!("renewed the certificate in {}", file.display()),
            Err(why) if self.failure.as_ref() != Some(why) => {
                tracing::warn!("cannot renew the certificate in {}: {why}", file.display());
            }
            _ => {}
        }
        self.failure = outcome.err();
    }
}

/// Renews the certificate in this directory if it is due. Returns whether it has replaced the certificate.
pub fn renew_if_due(dir: &Path, now: Duration) -> Result<bool, String> {
    let authority_pem = read(dir, CERTIFICATE_FILE)?;
    let authority = first_certificate(&authority_pem, CERTIFICATE_FILE)?;
    let current = first_certificate(&read(dir, BROKER_FILE)?, BROKER_FILE)?;
    let names = read(dir, NAMES_FILE)?;
    let names = names.lines().map(|line| line.split('#').next().unwrap_or_default().trim());
    let names = Vec::from_iter(names.filter(|name| !name.is_empty()).map(String::from));
    if names.is_empty() {
        return Err(format!("{NAMES_FILE} has no names"));
    }
    if judge(&current, &authority, &names, now)? != Verdict::Due {
        return Ok(false);
    }
    let key = PrivateKeyDer::from_pem_slice(read(dir, KEY_FILE)?.as_bytes())
        .map_err(|_| format!("{KEY_FILE} has no private key in PEM"))?;
    let renewed = Authority::new(&key, format!("{}\n", authority_pem.trim_end()))
        .and_then(|authority| authority.issue(&names, now))
        .map_err(about(KEY_FILE))?;
    if judge(&first_certificate(&renewed, BROKER_FILE)?, &authority, &names, now)? != Verdict::Good {
        return Err(format!("{KEY_FILE} and {CERTIFICATE_FILE} are not from the same run of `ottla init`"));
    }
    replace(&dir.join(BROKER_FILE), &renewed)
        .map_err(|error| format!("the broker cannot write in that directory: {error}"))?;
    Ok(true)
}

#[derive(PartialEq)]
enum Verdict {
    Good,
    /// The certificate is not valid now, expires soon, or lacks a name.
    Due,
    /// Another authority has issued the certificate.
    Foreign,
}

fn judge(
    certificate: &CertificateDer<'_>,
    authority: &CertificateDer<'_>,
    names: &[String],
    now: Duration,
) -> Result<Verdict, String> {
    let anchors = [anchor_from_trusted_cert(authority).map_err(about(CERTIFICATE_FILE))?];
    let certificate = EndEntityCert::try_from(certificate).map_err(about(BROKER_FILE))?;
    if certificate.issuer() != anchors[0].subject.as_ref() {
        return Ok(Verdict::Foreign);
    }
    let mut is_good = [now, now + DAY * DAYS_AHEAD].into_iter().all(|time| {
        let (time, usage) = (UnixTime::since_unix_epoch(time), KeyUsage::server_auth());
        certificate.verify_for_usage(ALL_VERIFICATION_ALGS, &anchors, &[], time, usage, None, None).is_ok()
    });
    for name in names {
        let name = server_name(name).map_err(about(NAMES_FILE))?;
        is_good &= certificate.verify_is_valid_for_subject_name(&name).is_ok();
    }
    Ok(if is_good { Verdict::Good } else { Verdict::Due })
}

fn about<E: Display>(file: &str) -> impl Fn(E) -> String {
    move |error| format!("{file}: {error}")
}

fn first_certificate(pem: &str, file: &str) -> Result<CertificateDer<'static>, String> {
    CertificateDer::from_pem_slice(pem.as_bytes()).map_err(|_| format!("{file} has no certificate in PEM"))
}

fn read(dir: &Path, name: &str) -> Result<String, String> {
    let mut bytes = Vec::new();
    File::open(dir.join(name))
        .and_then(|file| file.take((FILE_KIB_MAX << 10) + 1).read_to_end(&mut bytes))
        .map_err(about(name))?;
    if bytes.len() as u64 > FILE_KIB_MAX << 10 {
        return Err(format!("{name} is larger than {FILE_KIB_MAX} KiB"));
    }
    decode(bytes, Fallback::Latin1).map_err(about(name))
}

/// Replaces a file, so that a reader or a power cut finds either all of the old text or all of the new.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    let (old, staged) = (fs::metadata(path)?, path.with_extension("new"));
    // Several brokers may share the directory. The lock also makes it safe to remove the file that a crash has left.
    let dir = File::open(path.with_file_name("."))?;
    dir.try_lock()?;
    let _ = fs::remove_file(&staged);
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(&staged)?;
    // If root runs the broker once, the usual user must still be able to read the key. Only root can give a file away.
    let _ = fchown(&file, Some(old.uid()), Some(old.gid()));
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(&staged, path)?;
    dir.sync_all()
}
