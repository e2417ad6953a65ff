//! Salting a new password.

use std::ops::RangeInclusive;

use ottla_protocol::messages::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, ScramCredentialUpsertion,
};
use pbkdf2::pbkdf2_hmac_array;
use sha2::{Sha256, Sha512};

use super::{ScramMechanism, UserChange};
use crate::error::{Error, ErrorKind};

/// The iterations that Kafka accepts.
const ITERATIONS: RangeInclusive<i32> = 4096..=16_384;
const SALT_BYTES: usize = 32;

impl UserChange {
    /// Sets a password, and creates the user if necessary. Requires the feature `scram`.
    ///
    /// This hashes the password `iterations` times, which blocks for some milliseconds. Kafka's tools use 4096.
    ///
    /// # Errors
    /// `Config`: the password is empty, or `iterations` is not from 4096 to 16,384. `Retriable`: the system
    /// has no random numbers.
    pub fn set_password(
        user: &str,
        mechanism: ScramMechanism,
        password: &str,
        iterations: i32,
    ) -> Result<Self, Error> {
        if password.is_empty() {
            return Err(Error::new(ErrorKind::Config, format!("the password of user {user} is empty")));
        }
        if !ITERATIONS.contains(&iterations) {
            let (least, most) = ITERATIONS.into_inner();
            let what = format!("SCRAM needs {least} to {most} iterations, not {iterations}");
            return Err(Error::new(ErrorKind::Config, what));
        }
        let mut salt = vec![0; SALT_BYTES];
        getrandom::fill(&mut salt).map_err(|error| {
            Error::new(ErrorKind::Retriable, format!("the system has no random numbers: {error}"))
        })?;
        let password = password.as_bytes();
        let rounds = iterations.unsigned_abs();
        let salted = match mechanism {
            ScramMechanism::Sha256 => pbkdf2_hmac_array::<Sha256, 32>(password, &salt, rounds).to_vec(),
            ScramMechanism::Sha512 => pbkdf2_hmac_array::<Sha512, 64>(password, &salt, rounds).to_vec(),
        };
        let upsertion = ScramCredentialUpsertion {
            name: user.into(),
            mechanism: mechanism as i8,
            iterations,
            salt: salt.into(),
            salted_password: salted.into(),
            ..Default::default()
        };
        let request = AlterUserScramCredentialsRequest { upsertions: vec![upsertion], ..Default::default() };
        Ok(Self { key: (user.into(), mechanism), request })
    }
}
