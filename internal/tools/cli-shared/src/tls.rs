//! Gives the client what Java and kcat have beyond it: keystores and older encrypted keys.
//!
//! The client still reads the files, so a mirror or a gateway notices when they change.

use std::{collections::BTreeSet, fmt, sync::Mutex};

use ottla_client::tls_extension::TlsExtension;
use ottla_outbound::{Keystore, KeystoreError, Passwords};
use rustls::{
    pki_types::{CertificateDer, PrivateKeyDer},
    sign::SigningKey,
};

use crate::{client_properties::ClientProperties, terminal};

const KEYSTORE_PASSWORD: &str = "ssl.keystore.password";
const TRUSTSTORE_PASSWORD: &str = "ssl.truststore.password";

/// The properties that the client does not get. The types have no effect, because the content of a file shows its format.
pub(crate) const OF_STORES: [&str; 4] =
    [KEYSTORE_PASSWORD, TRUSTSTORE_PASSWORD, "ssl.keystore.type", "ssl.truststore.type"];

/// The passwords of the user's stores.
pub(crate) struct Stores {
    keystore_password: Option<String>,
    truststore_password: Option<String>,
    /// The certificate of the container's own broker, and then the authorities that it knows.
    of_own_broker: Vec<CertificateDer<'static>>,
}

impl Stores {
    pub(crate) fn of(given: &ClientProperties, of_own_broker: Vec<CertificateDer<'static>>) -> Self {
        // Java removes the spaces around these passwords too.
        let password =
            |name| given.property(name).map(str::trim).filter(|it| !it.is_empty()).map(String::from);
        Self {
            keystore_password: password(KEYSTORE_PASSWORD),
            truststore_password: password(TRUSTSTORE_PASSWORD),
            of_own_broker,
        }
    }
}

impl TlsExtension for Stores {
    fn authorities(&self, bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
        read(bytes, |store| store.trusted(self.truststore_password.as_deref()))
    }

    fn private_key(&self, bytes: &[u8], key: Option<&str>) -> Result<PrivateKeyDer<'static>, String> {
        read(bytes, |store| store.private_key(Passwords { store: self.keystore_password.as_deref(), key }))
    }

    fn chain(&self, bytes: &[u8], key: &dyn SigningKey) -> Result<Vec<CertificateDer<'static>>, String> {
        let password = self.keystore_password.as_deref();
        read(bytes, |store| {
            let chain = store.chain(key, password)?;
            if let Some(warning) = store.warning(&chain, password) {
                warn_once(&warning);
            }
            Ok(chain)
        })
    }

    fn own_broker(&self) -> &[CertificateDer<'static>] {
        &self.of_own_broker
    }
}

impl fmt::Debug for Stores {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stores").finish_non_exhaustive()
    }
}

/// A command can have several clients, and each of them reads the keystore.
fn warn_once(warning: &str) {
    static SHOWN: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    if SHOWN.lock().is_ok_and(|mut shown| shown.insert(warning.into())) {
        terminal::note(&format!("ottla: warning: {warning}"));
    }
}

fn read<T>(bytes: &[u8], part: impl FnOnce(&Keystore) -> Result<T, KeystoreError>) -> Result<T, String> {
    Keystore::from_bytes(bytes.to_vec()).and_then(|store| part(&store)).map_err(|error| error.to_string())
}
