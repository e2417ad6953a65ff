//! Renews the broker's certificate if it comes from the [authority](crate::authority) of `ottla init`.
//!
//! This module only replaces the file, in one rename, and adds the broker's advertised hosts to the names.
//! `listener_security.rs` notices the change, as it does for any certificate.
//! A certificate from another authority is never replaced. A missing file is written again.

use std::{
    collections::BTreeSet,
    fmt::Display,
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::{MetadataExt, OpenOptionsExt, fchown},
    path::{Path, PathBuf},
    slice,
    sync::{Arc, OnceLock},
    time::Duration,
};

use ottla_health::catalogue::CERTIFICATE_NOT_RENEWED;
use ottla_outbound::{Pem, PemError, RENEWAL_DAYS, read_file, to_pem};
use ottla_storage::{
    Clock, IMPLAUSIBLE_JUMP, TimeJudge,
    conditions::{Case, Conditions},
};
use ottla_text::{Fallback, decode};
use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use tokio::{task::spawn_blocking, time::sleep};
use webpki::{ALL_VERIFICATION_ALGS, EndEntityCert, KeyUsage, anchor_from_trusted_cert};

use crate::{
    authority::{Authority, BROKER_FILE, CERTIFICATE_FILE, DAY, KEY_FILE, NAMES_FILE, server_name},
    config::{Config, Listener},
};

/// This is short, so that a new name or a corrected clock takes effect soon.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Renews the certificates that are due, and starts the tasks that do so later. The caller fills the result when the storage
/// is open.
pub(crate) fn start(
    config: &Config,
    clock: &Arc<dyn Clock>,
    conditions: &Conditions,
) -> Arc<OnceLock<Arc<TimeJudge>>> {
    let time = Arc::new(OnceLock::new());
    let listeners = config.listeners.iter().chain(&config.mqtt.listeners).filter(|it| it.protocol.tls);
    let directories = listeners.filter_map(|listener| own_directory(config, listener));
    for dir in BTreeSet::from_iter(directories) {
        let mut renewal =
            Renewal { dir, clock: clock.clone(), time: time.clone(), conditions: conditions.clone() };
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
    time
}

/// The directory of `ottla init`, if the listener's certificate is there.
pub fn own_directory(config: &Config, listener: &Listener) -> Option<PathBuf> {
    let settings = config.settings_of(&listener.name).ok()?;
    let file = PathBuf::from(settings.given("ssl.keystore.location")?.to_string());
    let dir = file.parent().filter(|_| file.ends_with(BROKER_FILE))?;
    dir.join(NAMES_FILE).exists().then(|| dir.to_owned())
}

/// Adds a name to the list in this directory, and renews the certificate.
pub(crate) fn add_name(dir: &Path, name: &str, clock: &dyn Clock) -> Result<(), String> {
    let mut list = File::options().append(true).open(dir.join(NAMES_FILE)).map_err(about(NAMES_FILE))?;
    // Brokers that share the directory may start together.
    list.lock().map_err(about(NAMES_FILE))?;
    if !read_names(dir)?.iter().any(|it| it == name) {
        list.write_all(format!("\n{name}\n").as_bytes()).map_err(about(NAMES_FILE))?;
    }
    renew_if_due(dir, since_1970(clock), &|| clock.is_synchronized()).map(drop)
}

fn since_1970(clock: &dyn Clock) -> Duration {
    Duration::from_millis(clock.wall().0.try_into().unwrap_or(0))
}

/// The renewal of one directory's certificate.
struct Renewal {
    dir: PathBuf,
    clock: Arc<dyn Clock>,
    time: Arc<OnceLock<Arc<TimeJudge>>>,
    conditions: Conditions,
}

impl Renewal {
    fn check(&self) {
        let now = since_1970(&*self.clock);
        let is_confirmed =
            || self.time.get().map_or_else(|| self.clock.is_synchronized(), |it| it.is_confirmed());
        let file = self.dir.join(BROKER_FILE).display().to_string();
        match renew_if_due(&self.dir, now, &is_confirmed) {
            Ok(true) => tracing::info!("renewed the certificate in {file}"),
            Ok(false) => {}
            Err(why) => return self.conditions.raise(&CERTIFICATE_NOT_RENEWED, Case::new(&file, &why)),
        }
        self.conditions.clear(&CERTIFICATE_NOT_RENEWED, &file);
    }
}

/// Renews the certificate in this directory if it is due. Returns whether it has replaced the certificate.
///
/// A fault in the other files is an error even before that time, so that the operator hears of it early. `is_confirmed` tells
/// whether the clock is known to be right.
pub fn renew_if_due(dir: &Path, now: Duration, is_confirmed: &dyn Fn() -> bool) -> Result<bool, String> {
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
    if let Some(chain) = current {
        if is_good(&chain[0], &anchor, &names, now) {
            return Ok(false);
        }
        if let Some(doubt) = doubt_about_clock(&chain[0], &anchor, now).filter(|_| !is_confirmed()) {
            return Err(format!("{doubt}. If the clock is right, delete {BROKER_FILE}"));
        }
    }
    // The renewal may be due only because the clock is ahead. Apple's systems refuse a validity of more than 825 days.
    let renewed = Authority::new(&key, to_pem(&authorities))
        .and_then(|authority| authority.issue_backdated(&names, now, IMPLAUSIBLE_JUMP))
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
    let is_valid = |time| verify(&certificate, authority, time).is_ok();
    let has_name = |name: &String| {
        server_name(name).is_ok_and(|it| certificate.verify_is_valid_for_subject_name(&it).is_ok())
    };
    is_valid(now) && is_valid(now + DAY * RENEWAL_DAYS) && names.iter().all(has_name)
}

/// If the clock is wrong, clients accept this certificate, and would refuse a new one.
fn doubt_about_clock(
    certificate: &CertificateDer<'_>,
    authority: &TrustAnchor<'_>,
    now: Duration,
) -> Option<&'static str> {
    let certificate = EndEntityCert::try_from(certificate).ok()?;
    match [now, now.saturating_sub(IMPLAUSIBLE_JUMP)].map(|time| verify(&certificate, authority, time)) {
        [Err(webpki::Error::CertNotValidYet { .. }), _] => {
            Some("it is not valid yet, so the clock may be behind")
        }
        [_, Err(webpki::Error::CertExpired { .. })] => Some("it expired long ago, so the clock may be ahead"),
        _ => None,
    }
}

fn verify(
    certificate: &EndEntityCert<'_>,
    authority: &TrustAnchor<'_>,
    time: Duration,
) -> Result<(), webpki::Error> {
    let anchors = slice::from_ref(authority);
    let time = UnixTime::since_unix_epoch(time);
    let usage = KeyUsage::server_auth();
    certificate.verify_for_usage(ALL_VERIFICATION_ALGS, anchors, &[], time, usage, None, None).map(drop)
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
    dir.lock()?;
    let _ = fs::remove_file(&staged);
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(&staged)?;
    // If root runs the broker once, the usual user must still be able to read the key. Only root can give a file away.
    let _ = fchown(&file, Some(old.uid()), Some(old.gid()));
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(&staged, path)?;
    dir.sync_all()
}

#[cfg(test)]
mod tests {
    use ottla_storage::ManualClock;

    use super::*;

    #[test]
    fn a_wrong_clock_is_a_condition_until_it_is_corrected() {
        let dir = tempfile::tempdir().unwrap();
        let now = Duration::from_secs(1_800_000_000);
        let authority = Authority::generate(now).unwrap();
        for (name, text) in [
            (CERTIFICATE_FILE, authority.certificate_pem()),
            (KEY_FILE, &authority.key_pem()),
            (NAMES_FILE, "a.example"),
        ] {
            fs::write(dir.path().join(name), text).unwrap();
        }
        let clock = Arc::new(ManualClock::at(now.as_millis() as i64));
        let conditions = Conditions::new(clock.clone());
        let renewal =
            Renewal { dir: dir.path().into(), clock: clock.clone(), time: Arc::default(), conditions };
        for (days, cases) in [(0, 0), (-402, 1), (402, 0)] {
            clock.set_wall_by(days * 86_400_000);
            renewal.check();
            assert_eq!(renewal.conditions.cases("certificate-not-renewed").len(), cases);
        }
    }
}
