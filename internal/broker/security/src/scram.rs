//! SCRAM (RFC 5802): stored credentials, and the server's side of an exchange.
//!
//! The server stores no passwords, but two keys that follow from each. A client proves that it knows the password,
//! and the server proves that it knows the keys.

use std::{fmt, num::NonZeroU32};

use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::{Engine, engine::general_purpose::STANDARD};
use subtle::ConstantTimeEq;
use thiserror::Error;

/// The fewest iterations of a credential, as in Kafka.
pub const ITERATIONS_MIN: u32 = 4096;
/// The most iterations of a credential, as in Kafka.
pub const ITERATIONS_MAX: u32 = 16_384;
/// The number of iterations for new credentials. Checking a password in PLAIN takes as many.
pub const ITERATIONS_DEFAULT: u32 = 4096;
/// The maximum length of a message and of a user's name, in bytes.
const MESSAGE_BYTES_MAX: usize = 4096;

#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Mechanism {
    Sha256,
    Sha512,
}

impl Mechanism {
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    pub fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// Kafka's number.
    pub fn code(self) -> i8 {
        self as i8 + 1
    }

    pub fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| mechanism.code() == code)
    }

    fn digest(self) -> &'static digest::Algorithm {
        match self {
            Self::Sha256 => &digest::SHA256,
            Self::Sha512 => &digest::SHA512,
        }
    }

    pub(crate) fn hmac(self, key: &[u8], text: &[u8]) -> Vec<u8> {
        let algorithm = match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        };
        hmac::sign(&hmac::Key::new(algorithm, key), text).as_ref().to_vec()
    }

    fn salted_password(self, password: &str, salt: &[u8], iterations: u32) -> Vec<u8> {
        let algorithm = match self {
            Self::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            Self::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        };
        let mut salted = vec![0; self.digest().output_len()];
        let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
        pbkdf2::derive(algorithm, iterations, salt, password.as_bytes(), &mut salted);
        salted
    }
}

/// The keys that the server stores instead of a password.
#[derive(Clone, Eq, PartialEq)]
pub struct Credential {
    pub mechanism: Mechanism,
    pub salt: Vec<u8>,
    pub iterations: u32,
    /// The key with which clients are checked.
    pub stored_key: Vec<u8>,
    /// The key with which the server proves itself.
    pub server_key: Vec<u8>,
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credential").field("mechanism", &self.mechanism).finish_non_exhaustive()
    }
}

impl Credential {
    /// The credential for a password.
    pub fn new(mechanism: Mechanism, password: &str, salt: Vec<u8>, iterations: u32) -> Self {
        let salted = mechanism.salted_password(password, &salt, iterations);
        Self::from_salted(mechanism, &salted, salt, iterations)
    }

    /// The credential for a password that the client has already salted, as in AlterUserScramCredentials.
    pub fn from_salted(mechanism: Mechanism, salted: &[u8], salt: Vec<u8>, iterations: u32) -> Self {
        let client_key = mechanism.hmac(salted, b"Client Key");
        let stored_key = digest::digest(mechanism.digest(), &client_key).as_ref().to_vec();
        let server_key = mechanism.hmac(salted, b"Server Key");
        Self { mechanism, salt, iterations, stored_key, server_key }
    }

    /// Whether this is the password. Takes as long for a wrong one.
    pub fn has_password(&self, password: &str) -> bool {
        let given = Self::new(self.mechanism, password, self.salt.clone(), self.iterations);
        given.stored_key.ct_eq(&self.stored_key).into()
    }

    /// A credential that no password fits, for a user who does not exist. An exchange with it looks like one with a
    /// user's, and it is always the same for a name. `secret` is known to the server only.
    pub fn decoy(mechanism: Mechanism, user: &str, secret: &[u8]) -> Self {
        let salt = text_salt(&mechanism.hmac(secret, user.as_bytes()));
        let key = mechanism.hmac(secret, &salt);
        Self { mechanism, salt, iterations: ITERATIONS_DEFAULT, stored_key: key.clone(), server_key: key }
    }
}

/// A salt in the form that Kafka's tools use: a number of 130 bits, as text in base 36. Anybody can request a user's
/// salt, so real and invented ones must look alike. `random` are at least 17 random bytes.
pub fn text_salt(random: &[u8]) -> Vec<u8> {
    let mut number: Vec<u8> = random.iter().copied().take(17).collect();
    if let Some(highest) = number.first_mut() {
        *highest &= 0b11;
    }
    let mut digits = Vec::new();
    while digits.is_empty() || number.iter().any(|byte| *byte != 0) {
        let mut rest = 0;
        for byte in &mut number {
            let part = rest * 256 + usize::from(*byte);
            *byte = (part / 36) as u8;
            rest = part % 36;
        }
        digits.push(b"0123456789abcdefghijklmnopqrstuvwxyz"[rest]);
    }
    digits.reverse();
    digits
}

#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum ScramError {
    /// A message does not follow RFC 5802.
    #[error("a message of SCRAM is invalid")]
    Invalid,
    /// The client wants an extension that the server does not have.
    #[error("the server has no extensions of SCRAM, such as delegation tokens")]
    Extension,
    #[error("the user or the password is wrong")]
    Refused,
}

/// The first message of a client.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ClientFirst {
    pub user: String,
    nonce: String,
    /// The message without its header for channel binding.
    bare: String,
    /// That header, as the last message repeats it.
    header: String,
}

impl ClientFirst {
    /// Reads the message.
    ///
    /// # Errors
    /// [`ScramError::Invalid`] and [`ScramError::Extension`].
    pub fn parse(message: &[u8]) -> Result<Self, ScramError> {
        if message.len() > MESSAGE_BYTES_MAX {
            return Err(ScramError::Invalid);
        }
        let text = str::from_utf8(message).map_err(|_| ScramError::Invalid)?;
        // The header says whether the client binds the exchange to a TLS channel, and as whom it authorizes.
        let (binding, rest) = text.split_once(',').ok_or(ScramError::Invalid)?;
        let (authorized, bare) = rest.split_once(',').ok_or(ScramError::Invalid)?;
        if !matches!(binding, "n" | "y") || !(authorized.is_empty() || authorized.starts_with("a=")) {
            return Err(ScramError::Invalid);
        }
        let mut parts = bare.split(',');
        let user = parts.next().and_then(|part| part.strip_prefix("n=")).ok_or(ScramError::Invalid)?;
        let nonce = parts.next().and_then(|part| part.strip_prefix("r=")).ok_or(ScramError::Invalid)?;
        // RFC 5802 lets a server ignore what else follows. Only `tokenauth` changes what the name means.
        if parts.any(|extension| extension == "tokenauth=true") {
            return Err(ScramError::Extension);
        }
        let user = unescape(user).filter(|user| !user.is_empty()).ok_or(ScramError::Invalid)?;
        let own = authorized.strip_prefix("a=").is_none_or(|name| unescape(name).as_ref() == Some(&user));
        if nonce.is_empty() || !own {
            return Err(ScramError::Invalid);
        }
        let header = format!("{binding},{authorized},");
        Ok(Self { user, nonce: nonce.into(), bare: bare.into(), header })
    }
}

/// Decodes a name, in which `=2C` stands for a comma and `=3D` for an equals sign.
fn unescape(name: &str) -> Option<String> {
    let mut parts = name.split('=');
    let mut text = parts.next()?.to_owned();
    for part in parts {
        let (escaped, rest) = part.split_at_checked(2)?;
        text.push(match escaped {
            "2C" => ',',
            "3D" => '=',
            _ => return None,
        });
        text.push_str(rest);
    }
    Some(text)
}

/// An exchange that waits for the client's last message.
#[derive(Debug)]
pub struct Exchange {
    credential: Credential,
    first: ClientFirst,
    nonce: String,
    server_first: String,
}

impl Exchange {
    /// Begins an exchange. Returns the server's first message too. `random` are new random bytes.
    pub fn begin(first: ClientFirst, credential: Credential, random: &[u8]) -> (Self, Vec<u8>) {
        let nonce = format!("{}{}", first.nonce, STANDARD.encode(random));
        let salt = STANDARD.encode(&credential.salt);
        let server_first = format!("r={nonce},s={salt},i={}", credential.iterations);
        let message = server_first.clone().into_bytes();
        (Self { credential, first, nonce, server_first }, message)
    }

    /// The user that the client claims to be.
    pub fn user(&self) -> &str {
        &self.first.user
    }

    /// Checks the client's last message. Returns the name of the user and the server's last message.
    ///
    /// # Errors
    /// [`ScramError::Invalid`] and [`ScramError::Refused`].
    pub fn finish(self, message: &[u8]) -> Result<(String, Vec<u8>), ScramError> {
        if message.len() > MESSAGE_BYTES_MAX {
            return Err(ScramError::Invalid);
        }
        let text = str::from_utf8(message).map_err(|_| ScramError::Invalid)?;
        let (without_proof, proof) = text.rsplit_once(",p=").ok_or(ScramError::Invalid)?;
        let header = STANDARD.encode(&self.first.header);
        let expected = format!("c={header},r={}", self.nonce);
        // librdkafka before 2.6 repeats its own nonce, which the server's nonce already begins with.
        let repeated = format!("c={header},r={}{}", self.first.nonce, self.nonce);
        if without_proof != expected && without_proof != repeated {
            return Err(ScramError::Invalid);
        }
        let proof = STANDARD.decode(proof).map_err(|_| ScramError::Invalid)?;
        let Credential { mechanism, stored_key, server_key, .. } = &self.credential;
        let signed = format!("{},{},{without_proof}", self.first.bare, self.server_first);
        let signature = mechanism.hmac(stored_key, signed.as_bytes());
        if proof.len() != signature.len() {
            return Err(ScramError::Invalid);
        }
        let client_key: Vec<u8> =
            proof.iter().zip(&signature).map(|(proof, signed)| proof ^ signed).collect();
        let given = digest::digest(mechanism.digest(), &client_key);
        if !bool::from(given.as_ref().ct_eq(stored_key)) {
            return Err(ScramError::Refused);
        }
        let proof = STANDARD.encode(mechanism.hmac(server_key, signed.as_bytes()));
        Ok((self.first.user, format!("v={proof}").into_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of RFC 7677, section 3.
    #[test]
    fn the_exchange_of_the_rfc_succeeds() {
        let salt = STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
        let credential = Credential::new(Mechanism::Sha256, "pencil", salt, 4096);
        let first = ClientFirst::parse(b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO").unwrap();
        assert_eq!(first.user, "user");
        let nonce = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        let server_first = format!("r={nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096");
        let exchange = Exchange { credential, first, nonce: nonce.into(), server_first };
        let last = format!("c=biws,r={nonce},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=");
        let (user, answer) = exchange.finish(last.as_bytes()).unwrap();
        assert_eq!(user, "user");
        assert_eq!(answer, b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
    }

    /// The client's side, for tests.
    fn authenticate(
        mechanism: Mechanism,
        credential: Credential,
        user: &str,
        password: &str,
    ) -> Result<String, ScramError> {
        authenticate_with(mechanism, credential, user, password, "")
    }

    /// The same, with a text before the server's nonce in the last message.
    fn authenticate_with(
        mechanism: Mechanism,
        credential: Credential,
        user: &str,
        password: &str,
        before_nonce: &str,
    ) -> Result<String, ScramError> {
        let name = user.replace('=', "=3D").replace(',', "=2C");
        let first = ClientFirst::parse(format!("n,,n={name},r=abc").as_bytes())?;
        let bare = first.bare.clone();
        let (exchange, server_first) = Exchange::begin(first, credential, &[7; 18]);
        let server_first = String::from_utf8(server_first).unwrap();
        let mut parts = server_first.split(',');
        let nonce = parts.next().unwrap().strip_prefix("r=").unwrap();
        let salt = STANDARD.decode(parts.next().unwrap().strip_prefix("s=").unwrap()).unwrap();
        let iterations = parts.next().unwrap().strip_prefix("i=").unwrap().parse().unwrap();
        let salted = mechanism.salted_password(password, &salt, iterations);
        let client_key = mechanism.hmac(&salted, b"Client Key");
        let stored_key = digest::digest(mechanism.digest(), &client_key);
        let without_proof = format!("c=biws,r={before_nonce}{nonce}");
        let signature =
            mechanism.hmac(stored_key.as_ref(), format!("{bare},{server_first},{without_proof}").as_bytes());
        let proof: Vec<u8> = client_key.iter().zip(signature).map(|(key, signed)| key ^ signed).collect();
        let last = format!("{without_proof},p={}", STANDARD.encode(proof));
        exchange.finish(last.as_bytes()).map(|(user, _)| user)
    }

    #[test]
    fn only_the_right_password_is_accepted() {
        for mechanism in Mechanism::ALL {
            let credential = Credential::new(mechanism, "secret", b"salt".to_vec(), ITERATIONS_MIN);
            assert!(credential.has_password("secret") && !credential.has_password("Secret"));
            assert_eq!(authenticate(mechanism, credential.clone(), "a,b=c", "secret"), Ok("a,b=c".into()));
            assert_eq!(authenticate(mechanism, credential.clone(), "a", "wrong"), Err(ScramError::Refused));
            let decoy = Credential::decoy(mechanism, "nobody", b"key");
            assert_eq!(decoy, Credential::decoy(mechanism, "nobody", b"key"));
            assert_eq!(authenticate(mechanism, decoy, "nobody", "secret"), Err(ScramError::Refused));
            assert_eq!(format!("{credential:?}"), format!("Credential {{ mechanism: {mechanism:?}, .. }}"));
        }
    }

    #[test]
    fn the_repeated_nonce_of_old_librdkafka_is_accepted() {
        let mechanism = Mechanism::Sha512;
        let credential = Credential::new(mechanism, "secret", b"salt".to_vec(), ITERATIONS_MIN);
        let with = |before| authenticate_with(mechanism, credential.clone(), "a", "secret", before);
        assert_eq!(with("abc"), Ok("a".into()));
        assert_eq!(with("abd"), Err(ScramError::Invalid));
        assert_eq!(with("abcabc"), Err(ScramError::Invalid));
    }

    #[test]
    fn invalid_messages_are_refused() {
        use ScramError::{Extension, Invalid};
        for (message, error) in [
            ("", Invalid),
            ("n,,n=a", Invalid),
            ("n,,n=,r=x", Invalid),
            ("n,,n=a,r=", Invalid),
            ("p=tls-unique,,n=a,r=x", Invalid),
            ("n,a=b,n=a,r=x", Invalid),
            ("n,,n=a=2D,r=x", Invalid),
            ("n,,n=a=,r=x", Invalid),
            ("n,,m=x,n=a,r=x", Invalid),
            ("n,,n=a,r=x,tokenauth=true", Extension),
            ("n,,n=a,r=x,b=c,tokenauth=true", Extension),
        ] {
            assert_eq!(ClientFirst::parse(message.as_bytes()), Err(error), "{message}");
        }
        assert!(ClientFirst::parse(b"n,,n=a,r=x,b=c").is_ok());
        assert!(ClientFirst::parse(&[b'a'; MESSAGE_BYTES_MAX + 1]).is_err());
        let begin = || {
            let first = ClientFirst::parse(b"n,a=a,n=a,r=x").unwrap();
            Exchange::begin(first, Credential::decoy(Mechanism::Sha256, "a", b""), b"").0
        };
        for message in
            ["", "c=biws,r=x,p=", "c=bixhPWEs,r=y,p=AA==", "c=bixhPWEs,r=x,p=AA==", "c=bixhPWEs,r=x"]
        {
            assert_eq!(begin().finish(message.as_bytes()), Err(Invalid), "{message}");
        }
    }

    #[test]
    fn salts_have_130_bits_in_base_36() {
        assert_eq!(text_salt(&[255; 32]), b"1omfro7zwmumr3umxudzyj6scf");
        assert_eq!(text_salt(&[0; 32]), b"0");
    }
}
