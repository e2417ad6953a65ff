//! SCRAM (RFC 5802) as Kafka has it: without channel binding, and without normalising the password.

use std::{ops::RangeInclusive, sync::Arc};

use base64::{Engine, engine::general_purpose::STANDARD};
use hmac::{
    KeyInit, Mac, SimpleHmac,
    digest::{Digest, block_api::BlockSizeUser},
};
use ottla_protocol::ErrorCode;
use pbkdf2::pbkdf2_hmac_array;
use sha2::{Sha256, Sha512};
use tokio::{sync::Mutex, task::spawn_blocking};

use super::{Dialogue, challenge::Challenge, refused};
use crate::{
    config::{PasswordMechanism, security::Hidden},
    error::{Error, ErrorKind},
};

/// Fewer iterations would help a false broker guess the password, and more would let it waste the client's
/// time. Kafka itself allows up to 16,384.
const ITERATIONS: RangeInclusive<u32> = 4096..=100_000;

/// Remembers the last salted password, because all brokers of a cluster ask for the same one.
#[derive(Debug, Default)]
pub(super) struct Scram {
    /// The thread that salts holds the lock, so there is only one.
    last: Arc<Mutex<Option<Hidden<Salted>>>>,
}

struct Salted {
    /// The password, the salt and the iterations.
    input: (String, Vec<u8>, u32),
    output: Vec<u8>,
}

impl Scram {
    /// Proves that the client knows the password, and checks that the broker does.
    pub(super) async fn prove(
        &self,
        dialogue: &mut Dialogue<'_>,
        mechanism: PasswordMechanism,
        user: &str,
        password: String,
    ) -> Result<(), Error> {
        let mut random = [0; 24];
        getrandom::fill(&mut random).map_err(|error| {
            Error::new(ErrorKind::Retriable, format!("the system has no random numbers: {error}"))
        })?;
        let nonce = STANDARD.encode(random);
        let first = format!("n={},r={nonce}", user.replace('=', "=3D").replace(',', "=2C"));
        let challenge = dialogue.say(format!("n,,{first}")).await?;
        let challenge = Challenge::read(&challenge, &nonce)?;
        let salted = self.salt(mechanism, password, &challenge).await?;
        if mechanism == PasswordMechanism::ScramSha256 {
            let (proof, signature) = respond::<Sha256>(&salted, &first, &challenge);
            verify(&dialogue.say(proof).await?, signature)
        } else {
            let (proof, signature) = respond::<Sha512>(&salted, &first, &challenge);
            verify(&dialogue.say(proof).await?, signature)
        }
    }

    /// Salting takes milliseconds, so another thread does it.
    async fn salt(
        &self,
        mechanism: PasswordMechanism,
        password: String,
        challenge: &Challenge<'_>,
    ) -> Result<Vec<u8>, Error> {
        let input = (password, challenge.salt.clone(), challenge.iterations);
        let mut last = self.last.clone().lock_owned().await;
        if let Some(Hidden(salted)) = last.as_ref().filter(|last| last.0.input == input) {
            return Ok(salted.output.clone());
        }
        let salting = spawn_blocking(move || {
            let (password, salt, iterations) = &input;
            let output = if mechanism == PasswordMechanism::ScramSha256 {
                pbkdf2_hmac_array::<Sha256, 32>(password.as_bytes(), salt, *iterations).to_vec()
            } else {
                pbkdf2_hmac_array::<Sha512, 64>(password.as_bytes(), salt, *iterations).to_vec()
            };
            *last = Some(Hidden(Salted { input, output: output.clone() }));
            output
        });
        salting.await.map_err(|error| Error::because(ErrorKind::Closed, "the client was closed", error))
    }
}

impl<'a> Challenge<'a> {
    fn read(message: &'a [u8], own_nonce: &str) -> Result<Self, Error> {
        let challenge = Self::parse(message, own_nonce)
            .ok_or_else(|| refused("the broker sent an invalid SCRAM challenge"))?;
        if !ITERATIONS.contains(&challenge.iterations) {
            let asked = challenge.iterations;
            let least = ITERATIONS.start();
            let most = ITERATIONS.end();
            return Err(refused(format!(
                "the broker asks for {asked} SCRAM iterations; {least} to {most} are allowed"
            )));
        }
        Ok(challenge)
    }
}

/// The client's last message, and the signature that the broker must answer with.
fn respond<D: Digest + BlockSizeUser>(
    salted: &[u8],
    first: &str,
    challenge: &Challenge<'_>,
) -> (String, SimpleHmac<D>) {
    let mac = |key: &[u8], text: &str| {
        SimpleHmac::<D>::new_from_slice(key).expect("HMAC takes keys of any length").chain_update(text)
    };
    let sign = |key: &[u8], text: &str| mac(key, text).finalize().into_bytes();
    // "biws" is the header "n,," in Base64.
    let last = format!("c=biws,r={}", challenge.nonce);
    let transcript = format!("{first},{},{last}", challenge.text);
    let key = sign(salted, "Client Key");
    let proof: Vec<u8> = key.iter().zip(sign(&D::digest(&key), &transcript)).map(|(a, b)| a ^ b).collect();
    (format!("{last},p={}", STANDARD.encode(proof)), mac(&sign(salted, "Server Key"), &transcript))
}

fn verify(message: &[u8], expected: impl Mac) -> Result<(), Error> {
    if message.starts_with(b"e=") {
        let error = refused("the broker refused the credentials for SCRAM");
        return Err(error.with_code(ErrorCode::SASL_AUTHENTICATION_FAILED));
    }
    let field = message.split(|byte| *byte == b',').next().and_then(|field| field.strip_prefix(b"v="));
    let signature = field.and_then(|field| STANDARD.decode(field).ok()).unwrap_or_default();
    expected
        .verify_slice(&signature)
        .map_err(|_| refused("the broker's SCRAM signature is wrong: it does not know the password"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of RFC 7677.
    #[tokio::test]
    async fn the_proof_is_right_and_only_the_right_signature_is_accepted() {
        let own = "rOprNGfwEbeRWgbNEkqO";
        let nonce = format!("{own}%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0");
        let text = format!("r={nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096");
        let challenge = Challenge::read(text.as_bytes(), own).unwrap();
        let salted = Scram::default().salt(PasswordMechanism::ScramSha256, "pencil".into(), &challenge).await;
        let (proof, signature) = respond::<Sha256>(&salted.unwrap(), &format!("n=user,r={own}"), &challenge);
        assert_eq!(proof, format!("c=biws,r={nonce},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="));
        let right = "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";
        verify(right.as_bytes(), signature.clone()).unwrap();
        for wrong in ["", "v=", "v=6rri", "e=other-error", &right.replace('6', "7")] {
            assert!(verify(wrong.as_bytes(), signature.clone()).is_err(), "{wrong}");
        }
    }

    #[test]
    fn invalid_challenges_are_refused() {
        let is_valid = |text: &str| Challenge::read(text.as_bytes(), "a").is_ok();
        assert!(is_valid("r=ab,s=c2FsdA==,i=100000,x=y"));
        for iterations in ["4095", "100001", "-1", "99999999999", ""] {
            assert!(!is_valid(&format!("r=ab,s=c2FsdA==,i={iterations}")), "{iterations}");
        }
        for start in ["r=a,s=c2FsdA==", "r=xb,s=c2FsdA==", "r=ab,s=", "m=x,r=ab,s=c2FsdA==", ""] {
            assert!(!is_valid(&format!("{start},i=4096")), "{start}");
        }
    }
}
