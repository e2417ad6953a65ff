//! DescribeUserScramCredentials (50) and AlterUserScramCredentials (51), version 0: list, set and remove the passwords of
//! users.

use std::collections::{BTreeMap, HashMap};

use ottla_engine::{
    UserChange,
    rules::{Credential, ITERATIONS_MAX, ITERATIONS_MIN, Mechanism, Operation, check_user_name},
};
use ottla_protocol::{
    EncodeError, ErrorCode, Str,
    messages::{
        alter_user_scram_credentials::{
            AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
            AlterUserScramCredentialsResult, ScramCredentialUpsertion,
        },
        describe_user_scram_credentials::{
            CredentialInfo, DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
            DescribeUserScramCredentialsResult,
        },
    },
};

use super::{config_resource::Refusal, count, durable};
use crate::{
    context::{Call, Context},
    errors,
    permissions::DENIED,
    reply::{Frame, Reply, frame},
};

const TWICE: &str = "the user is named more than once for this mechanism";

pub(crate) fn describe(
    context: &Context,
    call: Call,
    request: DescribeUserScramCredentialsRequest,
) -> Result<Frame, EncodeError> {
    let mut response = DescribeUserScramCredentialsResponse {
        error_message: None,
        ..DescribeUserScramCredentialsResponse::default()
    };
    if !context.allows_on_cluster(Operation::Describe) {
        response.error_code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
        return frame(call.correlation_id, call.version, &response);
    }
    let mut users: BTreeMap<String, Vec<CredentialInfo>> = BTreeMap::new();
    for (name, mechanism, iterations) in context.broker().security().users() {
        users.entry(name).or_default().push(CredentialInfo {
            mechanism: mechanism.code(),
            iterations: i32::try_from(iterations).unwrap_or(i32::MAX),
            ..CredentialInfo::default()
        });
    }
    let result = |user: Str, found: Result<Vec<CredentialInfo>, Refusal>| {
        let (error, credential_infos) = match found {
            Ok(infos) => (None, infos),
            Err(refusal) => (Some(refusal), Vec::new()),
        };
        DescribeUserScramCredentialsResult {
            user,
            error_code: error.as_ref().map_or(ErrorCode::NONE, |(code, _)| *code),
            error_message: error.map(|(_, why)| why.into()),
            credential_infos,
            ..DescribeUserScramCredentialsResult::default()
        }
    };
    let wanted = request.users.filter(|users| !users.is_empty());
    response.results = match wanted {
        None => users.into_iter().map(|(name, infos)| result(name.into(), Ok(infos))).collect(),
        Some(wanted) => {
            let times: HashMap<Str, usize> = count(wanted.iter().map(|user| user.name.clone()));
            let named = times.into_iter().map(|(name, times)| {
                let found = match users.remove(&*name) {
                    _ if times > 1 => Err((ErrorCode::DUPLICATE_RESOURCE, TWICE.into())),
                    Some(infos) => Ok(infos),
                    None => {
                        Err((ErrorCode::RESOURCE_NOT_FOUND, "this user has no password for SCRAM".into()))
                    }
                };
                result(name, found)
            });
            named.collect()
        }
    };
    frame(call.correlation_id, call.version, &response)
}

pub(crate) fn alter(context: &Context, call: Call, request: AlterUserScramCredentialsRequest) -> Reply {
    Reply::Later(Box::pin(answer_alter(context.clone(), call, request)))
}

async fn answer_alter(
    context: Context,
    call: Call,
    request: AlterUserScramCredentialsRequest,
) -> Result<Frame, EncodeError> {
    let deletions = request.deletions.iter().map(|it| (it.name.clone(), it.mechanism));
    let upsertions = request.upsertions.iter().map(|it| (it.name.clone(), it.mechanism));
    let times: HashMap<(Str, i8), usize> = count(deletions.chain(upsertions));
    let is_allowed = context.allows_on_cluster(Operation::Alter);
    let check = |name: &Str, mechanism: i8| {
        if !is_allowed {
            Err((ErrorCode::CLUSTER_AUTHORIZATION_FAILED, DENIED.into()))
        } else if times.get(&(name.clone(), mechanism)).is_some_and(|times| *times > 1) {
            Err((ErrorCode::DUPLICATE_RESOURCE, TWICE.into()))
        } else if name.is_empty() {
            Err((ErrorCode::UNACCEPTABLE_CREDENTIAL, "the name of the user is empty".into()))
        } else {
            Ok(())
        }
    };
    let mut outcomes: BTreeMap<Str, Result<(), Refusal>> = BTreeMap::new();
    let mut changes = Vec::new();
    for deletion in &request.deletions {
        let change = check(&deletion.name, deletion.mechanism).and_then(|()| {
            let mechanism = mechanism(deletion.mechanism)?;
            let exists = context.broker().security().has_password(&deletion.name, mechanism);
            let missing = (ErrorCode::RESOURCE_NOT_FOUND, "this user has no such password".to_owned());
            if exists { Ok(UserChange::Remove(mechanism)) } else { Err(missing) }
        });
        let outcome = change.map(|change| changes.push((deletion.name.to_string(), change)));
        add(&mut outcomes, &deletion.name, outcome);
    }
    for upsertion in &request.upsertions {
        let credential = check(&upsertion.name, upsertion.mechanism).and_then(|()| credential(upsertion));
        let outcome = credential
            .map(|credential| changes.push((upsertion.name.to_string(), UserChange::Set(credential))));
        add(&mut outcomes, &upsertion.name, outcome);
    }
    // One invalid change refuses all changes of its user.
    changes.retain(|(user, _)| outcomes.get(user.as_str()).is_none_or(Result::is_ok));
    let altered =
        context.broker().controller().alter_users(changes).await.map_err(|error| errors::security(&error));
    let warning = ottla_engine::revocation_warning(context.broker().controller());
    let results = outcomes.into_iter().map(|(user, outcome)| match outcome.and_then(|()| altered.clone()) {
        Ok(()) => {
            context.audit_change("changed or removed the password of a user", &user);
            AlterUserScramCredentialsResult {
                user,
                error_message: warning.map(|it| it.to_owned().into()),
                ..AlterUserScramCredentialsResult::default()
            }
        }
        Err((error_code, why)) => AlterUserScramCredentialsResult {
            user,
            error_code,
            error_message: Some(why.into()),
            ..AlterUserScramCredentialsResult::default()
        },
    });
    let mut response = AlterUserScramCredentialsResponse {
        results: results.collect(),
        ..AlterUserScramCredentialsResponse::default()
    };
    durable::confirm(
        &context,
        response.results.iter_mut().map(|it| (&mut it.error_code, &mut it.error_message)),
    )
    .await;
    frame(call.correlation_id, call.version, &response)
}

/// Adds the outcome of a change. A user has one outcome, which is the first error.
fn add(outcomes: &mut BTreeMap<Str, Result<(), Refusal>>, user: &Str, outcome: Result<(), Refusal>) {
    let of_user = outcomes.entry(user.clone()).or_insert(Ok(()));
    if of_user.is_ok() {
        *of_user = outcome;
    }
}

fn mechanism(code: i8) -> Result<Mechanism, Refusal> {
    Mechanism::from_code(code)
        .ok_or_else(|| (ErrorCode::UNSUPPORTED_SASL_MECHANISM, "the mechanism is unknown".into()))
}

fn credential(upsertion: &ScramCredentialUpsertion) -> Result<Credential, Refusal> {
    let refuse = |why: String| Err((ErrorCode::UNACCEPTABLE_CREDENTIAL, why));
    if let Err(why) = check_user_name(&upsertion.name) {
        return refuse(why.into());
    }
    let mechanism = mechanism(upsertion.mechanism)?;
    let iterations = u32::try_from(upsertion.iterations).unwrap_or_default();
    if !(ITERATIONS_MIN..=ITERATIONS_MAX).contains(&iterations) {
        return refuse(format!("the number of iterations must be from {ITERATIONS_MIN} to {ITERATIONS_MAX}"));
    }
    if upsertion.salt.is_empty() || upsertion.salt.len() > 1000 || upsertion.salted_password.is_empty() {
        return refuse("the salt or the password is empty or too long".into());
    }
    Ok(Credential::from_salted(mechanism, &upsertion.salted_password, upsertion.salt.to_vec(), iterations))
}
