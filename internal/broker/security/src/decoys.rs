//! Credentials for users who do not exist.
//!
//! Anybody can request the salt and the iterations of a name. So a decoy takes the parameters of one of the stored users.
//! A name keeps its decoy on every broker, as long as the stored users have the same kinds of parameters.

use std::collections::BTreeSet;

use crate::{Credential, Mechanism};

/// Each login of an unknown user looks at all profiles.
const PROFILES_MAX: usize = 64;
/// The characters of salts that are text. Each alphabet includes the one before it.
const ALPHABETS: [&[u8]; 3] = [
    b"0123456789abcdef",
    b"0123456789abcdefghijklmnopqrstuvwxyz",
    b"0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ+/",
];

/// The different parameters that the stored users have.
#[derive(Debug, Default)]
pub struct Decoys(BTreeSet<Profile>);

/// The parameters of one user.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
struct Profile {
    /// The iterations and the salt, in the order of [`Mechanism::ALL`].
    parameters: [(u32, SaltForm); 2],
    /// The mechanism of the newest password. It decides how long the check of a password in clear text takes.
    newest: Mechanism,
}

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum SaltForm {
    /// See [`text_salt`](crate::text_salt).
    Kafka,
    /// `alphabet` is an index of [`ALPHABETS`]. Any other salt counts as binary.
    Other { len: usize, alphabet: Option<usize> },
}

impl Decoys {
    /// Takes the credentials of each user, the newest last.
    pub fn like<'a>(users: impl Iterator<Item = &'a [Credential]>) -> Self {
        let mut profiles = BTreeSet::new();
        for profile in users.filter_map(Profile::of) {
            profiles.insert(profile);
        }
        Self(profiles.into_iter().take(PROFILES_MAX).collect())
    }

    /// A credential that no password fits. Without a mechanism, it stands for the newest one. `own` are the credentials
    /// that the user has for other mechanisms, and `secret` is known to the server only.
    pub fn credential(
        &self,
        user: &str,
        mechanism: Option<Mechanism>,
        own: &[Credential],
        secret: &[u8],
    ) -> Credential {
        let rank = |it: &&Profile| Mechanism::Sha256.hmac(secret, format!("{it:?}\0{user}").as_bytes());
        let Some(profile) = Profile::of(own).or_else(|| self.0.iter().max_by_key(rank).copied()) else {
            return Credential::decoy(mechanism.unwrap_or(Mechanism::Sha512), user, secret);
        };
        let mechanism = mechanism.unwrap_or(profile.newest);
        let (iterations, form) = profile.parameters[mechanism as usize];
        let decoy = Credential { iterations, ..Credential::decoy(mechanism, user, secret) };
        let SaltForm::Other { len, alphabet } = form else { return decoy };
        let random = (0u32..).flat_map(|block| mechanism.hmac(&decoy.stored_key, &block.to_be_bytes()));
        let character =
            |byte: u8| alphabet.map_or(byte, |at| ALPHABETS[at][usize::from(byte) % ALPHABETS[at].len()]);
        let salt = random.take(len).map(character).collect();
        Credential { salt, ..decoy }
    }
}

impl Profile {
    fn of(credentials: &[Credential]) -> Option<Self> {
        let newest = credentials.last()?;
        let parameters = Mechanism::ALL.map(|mechanism| {
            let credential = credentials.iter().find(|it| it.mechanism == mechanism).unwrap_or(newest);
            (credential.iterations, SaltForm::of(&credential.salt))
        });
        Some(Self { parameters, newest: newest.mechanism })
    }
}

impl SaltForm {
    fn of(salt: &[u8]) -> Self {
        let alphabet_of = |byte: &u8| match byte {
            b'0'..=b'9' | b'a'..=b'f' => 0,
            b'g'..=b'z' => 1,
            b'A'..=b'Z' | b'+' | b'/' => 2,
            _ => ALPHABETS.len(),
        };
        match (salt.len(), salt.iter().map(alphabet_of).max().filter(|at| *at < ALPHABETS.len())) {
            (21..=26, Some(1)) => Self::Kafka,
            (len, alphabet) => Self::Other { len, alphabet },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text_salt;

    fn user(salt: &[u8], iterations: u32) -> Vec<Credential> {
        Mechanism::ALL.map(|it| Credential::from_salted(it, b"password", salt.into(), iterations)).into()
    }

    fn like(users: &[Vec<Credential>]) -> Decoys {
        Decoys::like(users.iter().map(Vec::as_slice))
    }

    #[test]
    fn unknown_users_have_the_parameters_of_stored_ones() {
        let users = [user(&text_salt(&[9; 17]), 4096), user(&[200; 100], 8192), user(b"00ff00ff", 16_384)];
        let decoys = like(&users);
        let mut seen = BTreeSet::new();
        for name in (0..100).map(|number| format!("user-{number}")) {
            let both = Mechanism::ALL.map(|it| decoys.credential(&name, Some(it), &[], b"key"));
            assert_eq!(both[1], decoys.credential(&name, None, &[], b"key"));
            assert_ne!(both[0].salt, both[1].salt);
            seen.insert(Profile::of(&both).unwrap());
        }
        assert!(seen.iter().eq(decoys.0.iter()) && seen.len() == 3, "{seen:?}");
    }

    #[test]
    fn a_missing_mechanism_has_the_parameters_of_the_users_other_one() {
        let own = user(&[200; 32], 8192);
        let decoys = like(&[user(b"salt", 4096)]);
        let decoy = decoys.credential("ann", Some(Mechanism::Sha512), &own[..1], b"key");
        assert_eq!((decoy.mechanism, decoy.iterations, decoy.salt.len()), (Mechanism::Sha512, 8192, 32));
    }

    #[test]
    fn the_usual_parameters_give_the_decoys_of_earlier_versions() {
        for decoys in [like(&[]), like(&[user(&text_salt(&[9; 17]), 4096)])] {
            let earlier = Credential::decoy(Mechanism::Sha512, "nobody", b"key");
            assert_eq!(decoys.credential("nobody", None, &[], b"key"), earlier);
        }
    }
}
