//! Renews the broker's certificate if it comes from the [authority](crate::authority) of `ottla init`.
//!
//! This module only replaces the file, in one rename. `listener_security.rs` notices the change, as it does for any certificate.
//! A certificate from another authority is never replaced. A missing file is written again.

use std::{
    fmt::Display,
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::{MetadataExt, OpenOptionsExt, fchown},
    path::{Path, PathBuf},
    slice,
    sync::Arc,
    time::Duration,
};

use ottla_lean::{
    SortedSet,
    task::{spawn, spawn_blocking},
};
use ottla_outbound::{Pem, PemError, RENEWAL_DAYS, read_file, to_pem};
use ottla_storage::Clock;
use ottla_text::{Fallback, decode};
use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use tokio::time::sleep;
use webpki::{ALL_VERIFICATION_ALGS, EndEntityCert, KeyUsage, anchor_from_trusted_cert};

use crate::{
    authority::{Authority, BROKER_FILE, CERTIFICATE_FILE, DAY, KEY_FILE, NAMES_FILE, server_name},
    config::Config,
};

/// This is short, so that a new name or a corrected clock takes effect soon.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Renews the certificates that are due, and starts the tasks that do so later. A failure is only logged.
pub(crate) fn start(config: &Config, clock: &Arc<dyn Clock>) {
    let listeners = config.listeners.iter().chain(&config.mqtt.listeners).filter(|it| it.protocol.tls);
    let directories = listeners.filter_map(|listener| {
        let settings = config.settings_of(&listener.name).ok()?;
        let file = PathBuf::from(settings.given("ssl.keystore.location")?.to_string());
        let dir = file.parent().filter(|_| file.ends_with(BROKER_FILE))?;
        dir.join(NAMES_FILE).exists().then(|| dir.to_owned())
    });
    for dir in SortedSet::from_iter(directories) {
        let mut renewal = Renewal { dir, clock: clock.clone(), failure: None };
        renewal.check();
        spawn(async move {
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
///
/// A fault in the other files is an error even before that time, so that the operator hears of it early.
pub fn renew_if_due(dir: &Path, now: Duration) -> Result<bool, String> {
    let certificates = |name| Pem::read(&dir.join(name)).and_then(|it| it.certificates());
    let authorities = certificates(CERTIFICATE_FILE).map_err(about(CERTIFICATE_FILE))?;
    let anchor = anchor_from_trusted_cert(&authorities[0])
        .map_err(|_| format!("{CERTIFICATE_FILE} has no valid certificate"))?;
    let current = match certificates(BROKER_FILE) {
        Ok(chain) if !is_issued_by(&chain[0], &anchor) => return Ok(false),
        Ok(chain) => Some(chain),
        Err(PemError::Unreadable(error)) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error @ PemError::Unreadable(_)) => return Err(about(BROKER_FILE)(error)),
        Err(error) => {
            return Err(format!("{BROKER_FILE}: {error}. If you delete it, the broker issues a new one"));
        }
    };
    let names = read_names(dir)?;
    let key = Pem::read(&dir.join(KEY_FILE)).and_then(|it| it.private_key()).map_err(|error| {
        format!(
            "{KEY_FILE}: {error}. Restore that file, or run `ottla init --secure HOST` in an empty directory, copy its \
             tls/ here, and give all clients the new {CERTIFICATE_FILE}"
        )
    })?;
    if current.is_some_and(|chain| is_good(&chain[0], &anchor, &names, now)) {
        return Ok(false);
    }
    let renewed = Authority::new(&key, to_pem(&authorities))
        .and_then(|authority| authority.issue(&names, now))
        .map_err(about(KEY_FILE))?;
    if !Pem::new(&renewed).certificates().is_ok_and(|chain| is_good(&chain[0], &anchor, &names, now)) {
        return Err(format!("{KEY_FILE} and {CERTIFICATE_FILE} are not from the same run of `ottla init`"));
    }
    replace(&dir.join(BROKER_FILE), &renewed)
        .map_err(|error| format!("the broker cannot write in that directory: {error}"))?;
    Ok(true)
}

/// webpki reads every certificate that our authority issues. So one that it cannot read, such as one of version 1, is foreign.
fn is_issued_by(certificate: &CertificateDer<'_>, authority: &TrustAnchor<'_>) -> bool {
    EndEntityCert::try_from(certificate).is_ok_and(|it| it.issuer() == authority.subject.as_ref())
}

/// Whether the certificate is valid now, does not expire soon, and has all names.
fn is_good(
    certificate: &CertificateDer<'_>,
    authority: &TrustAnchor<'_>,
    names: &[String],
    now: Duration,
) -> bool {
    let Ok(certificate) = EndEntityCert::try_from(certificate) else { return false };
    let is_valid = |time| {
        let (anchors, time) = (slice::from_ref(authority), UnixTime::since_unix_epoch(time));
        let usage = KeyUsage::server_auth();
        certificate.verify_for_usage(ALL_VERIFICATION_ALGS, anchors, &[], time, usage, None, None).is_ok()
    };
    let has_name = |name: &String| {
        server_name(name).is_ok_and(|it| certificate.verify_is_valid_for_subject_name(&it).is_ok())
    };
    is_valid(now) && is_valid(now + DAY * RENEWAL_DAYS) && names.iter().all(has_name)
}

fn read_names(dir: &Path) -> Result<Vec<String>, String> {
    let bytes = read_file(&dir.join(NAMES_FILE)).map_err(about(NAMES_FILE))?;
    let text = decode(bytes, Fallback::Latin1).map_err(about(NAMES_FILE))?;
    let mut names = Vec::new();
    for (line, number) in text.lines().zip(1..) {
        let name = line.split('#').next().unwrap_or_default().trim();
        if !name.is_empty() {
            server_name(name).map_err(|why| format!("{NAMES_FILE}:{number}: {why}"))?;
            names.push(name.to_owned());
        }
    }
    if names.is_empty() { Err(format!("{NAMES_FILE} has no names")) } else { Ok(names) }
}

fn about<E: Display>(file: &str) -> impl Fn(E) -> String {
    move |error| format!("{file}: {error}")
}

/// Replaces a file, so that a reader or a power cut finds either all of the old text or all of the new.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    let old = fs::metadata(path).or_else(|_| fs::metadata(path.with_file_name(KEY_FILE)))?;
    let staged = path.with_extension("new");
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
