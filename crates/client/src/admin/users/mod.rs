//! The users that authenticate with SCRAM (KIP-554).

#[cfg(feature = "scram")]
mod password;

use std::collections::BTreeMap;

use ottla_protocol::messages::{
    alter_user_scram_credentials::{
        AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, ScramCredentialDeletion,
    },
    describe_user_scram_credentials::{
        CredentialInfo, DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
        DescribeUserScramCredentialsResult,
    },
};

use super::{
    Admin, check,
    split_request::{Answers, SplitRequest, ask_all},
};
use crate::{error::Error, kafka::Whom, metadata::cluster::Cluster};

/// A variant of SCRAM. A user has a separate password for each.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
#[non_exhaustive]
pub enum ScramMechanism {
    /// SCRAM-SHA-256.
    Sha256 = 1,
    /// SCRAM-SHA-512.
    Sha512 = 2,
}

/// A user.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct UserDescription {
    /// The name, without `User:`.
    pub name: String,
    /// The user's passwords, sorted by mechanism.
    pub credentials: Vec<ScramCredential>,
}

/// The public facts about a password.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct ScramCredential {
    /// The mechanism. `None` if this client does not know it.
    pub mechanism: Option<ScramMechanism>,
    /// The number of rounds in which the password was hashed.
    pub iterations: i32,
}

/// A change to one password of a user.
#[derive(Clone, Debug)]
#[must_use = "pass it to Admin::alter_users"]
pub struct UserChange {
    key: Credential,
    request: AlterUserScramCredentialsRequest,
}

/// Identifies a password by user and mechanism.
type Credential = (String, ScramMechanism);

impl UserChange {
    /// Deletes a password. A user without passwords no longer exists.
    pub fn delete_password(user: &str, mechanism: ScramMechanism) -> Self {
        let deletion =
            ScramCredentialDeletion { name: user.into(), mechanism: mechanism as i8, ..Default::default() };
        let request = AlterUserScramCredentialsRequest { deletions: vec![deletion], ..Default::default() };
        Self { key: (user.into(), mechanism), request }
    }
}

impl Admin {
    /// Lists all SCRAM users, sorted by name. Requires Kafka 2.7.
    ///
    /// # Errors
    /// No broker responds in time, or the request is refused.
    pub async fn list_users(&self) -> Result<Vec<UserDescription>, Error> {
        // Null also means all, but then Kafka 4.3 never answers a client without the permission.
        let request = DescribeUserScramCredentialsRequest { users: Some(Vec::new()), ..Default::default() };
        let judge = |told: &DescribeUserScramCredentialsResponse| {
            check(told.error_code, told.error_message.as_deref(), || "listing users".into())
        };
        let told = self.kafka.call(Whom::Any, 0, &request, self.kafka.deadline(), judge).await?;
        let mut users = told.results.into_iter().map(user).collect::<Result<Vec<_>, _>>()?;
        users.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(users)
    }

    /// Changes the passwords of users. Returns the results in the given order. If a user is named more than
    /// once with the same mechanism, the last change counts. Requires Kafka 2.7.
    ///
    /// New passwords are set first. If that fails, the same user's other password is not deleted.
    ///
    /// # Errors
    /// No broker responds in time. Each change has its own result: `Broker` with RESOURCE_NOT_FOUND if there
    /// is no password to delete.
    pub async fn alter_users(
        &self,
        changes: impl IntoIterator<Item = UserChange>,
    ) -> Result<Vec<(String, Result<(), Error>)>, Error> {
        let changes: Vec<_> = changes.into_iter().map(|change| (change.key, change.request)).collect();
        let order: Vec<Credential> = changes.iter().map(|(key, _)| key.clone()).collect();
        let (new, mut deletions): (Vec<_>, Vec<_>) =
            BTreeMap::from_iter(changes).into_iter().partition(|(_, request)| request.deletions.is_empty());
        let mut results =
            BTreeMap::from_iter(ask_all::<AlterUserScramCredentials>(&self.kafka, &[], new).await?);
        let failed: BTreeMap<_, _> = results
            .iter()
            .filter_map(|((user, _), result)| Some((user.clone(), result.clone().err()?)))
            .collect();
        deletions.retain(|((user, _), _)| !failed.contains_key(user));
        results.extend(ask_all::<AlterUserScramCredentials>(&self.kafka, &[], deletions).await?);
        let result =
            |key: &Credential| results.get(key).cloned().unwrap_or_else(|| Err(failed[&key.0].clone()));
        Ok(order.iter().map(|key| (key.0.clone(), result(key))).collect())
    }
}

fn user(told: DescribeUserScramCredentialsResult) -> Result<UserDescription, Error> {
    check(told.error_code, told.error_message.as_deref(), || format!("describing user {}", told.user))?;
    let mechanisms = [ScramMechanism::Sha256, ScramMechanism::Sha512];
    let credential = |told: &CredentialInfo| ScramCredential {
        mechanism: mechanisms.into_iter().find(|it| *it as i8 == told.mechanism),
        iterations: told.iterations,
    };
    let mut credentials: Vec<_> = told.credential_infos.iter().map(credential).collect();
    credentials.sort_by_key(|it| it.mechanism);
    Ok(UserDescription { name: told.user.into(), credentials })
}

struct AlterUserScramCredentials;

impl SplitRequest for AlterUserScramCredentials {
    type Key = Credential;
    type Question = AlterUserScramCredentialsRequest;
    type Request = AlterUserScramCredentialsRequest;
    type Answer = ();

    const VERSION_MIN: i16 = 0;
    // Kafka refuses a request that names a user twice, even with different mechanisms.
    const PART_MAX: usize = 1;

    fn name(key: &Credential) -> String {
        format!("user {}", key.0)
    }

    fn broker(cluster: &Cluster, _: &Credential, failures: u32) -> Result<i32, Error> {
        Whom::Controller.find(cluster, failures)
    }

    fn request(
        part: &[(&Credential, &AlterUserScramCredentialsRequest)],
    ) -> AlterUserScramCredentialsRequest {
        part[0].1.clone()
    }

    fn answers(
        response: AlterUserScramCredentialsResponse,
        part: &[(&Credential, &AlterUserScramCredentialsRequest)],
    ) -> Result<Answers<Self>, Error> {
        let answers = part.iter().zip(response.results).map(|(&(key, _), told)| {
            let doing = || format!("changing {}", Self::name(key));
            (key.clone(), check(told.error_code, told.error_message.as_deref(), doing))
        });
        Ok(answers.collect())
    }
}
