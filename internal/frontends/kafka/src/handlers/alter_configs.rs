//! AlterConfigs (33), versions 0 to 2, and IncrementalAlterConfigs (44), versions 0 and 1: change the settings of
//! topics, brokers, groups and client metrics, and the levels of the log. AlterConfigs replaces all settings of a
//! resource, and cannot change the log.

use std::collections::{HashMap, HashSet};

use ottla_engine::{
    AlterError, LogLevel, alter_topic,
    rules::{Operation, ResourceKind},
    settings::{SettingChange, SettingChanges, SettingError},
};
use ottla_protocol::{
    EncodeError, ErrorCode, Str,
    messages::{
        alter_configs::{self, AlterConfigsRequest, AlterConfigsResponse},
        incremental_alter_configs::{self, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse},
    },
};

use super::{
    config_resource::{ConfigResource, Refusal},
    count,
};
use crate::{
    context::{Call, Context},
    errors,
    permissions::{MAY_NOT_CLAIM, MAY_NOT_SCHEDULE},
    reply::{Frame, Reply, frame},
};

/// The operations of IncrementalAlterConfigs.
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// The changes to one resource.
struct Alteration {
    kind: i8,
    name: Str,
    changes: Result<SettingChanges, Refusal>,
}

/// The outcome of the changes to one resource.
struct Outcome {
    kind: i8,
    name: Str,
    error_code: ErrorCode,
    error_message: Option<Str>,
}

pub(crate) fn replace(context: &Context, call: Call, request: AlterConfigsRequest) -> Reply {
    let alterations = request.resources.into_iter().map(|resource| {
        let settings = resource.configs.iter();
        let settings = settings.map(|it| (it.name.to_string(), it.value.as_ref().map(Str::to_string)));
        let changes = check_names(resource.configs.iter().map(|config| &config.name))
            .and_then(|()| match resource.configs.iter().find(|config| config.value.is_none()) {
                Some(config) => {
                    Err((ErrorCode::INVALID_REQUEST, format!("{}: a value is missing", config.name)))
                }
                None => Ok(()),
            })
            .map(|()| SettingChanges::All(settings.collect()));
        Alteration { kind: resource.resource_type, name: resource.resource_name, changes }
    });
    let context = context.clone();
    let alterations = alterations.collect();
    Reply::Later(Box::pin(async move {
        let outcomes = alter_all(&context, alterations, request.validate_only).await;
        let responses = outcomes.into_iter().map(|outcome| alter_configs::AlterConfigsResourceResponse {
            error_code: outcome.error_code,
            error_message: outcome.error_message,
            resource_type: outcome.kind,
            resource_name: outcome.name,
            ..alter_configs::AlterConfigsResourceResponse::default()
        });
        respond(
            call,
            &AlterConfigsResponse { responses: responses.collect(), ..AlterConfigsResponse::default() },
        )
    }))
}

pub(crate) fn change(context: &Context, call: Call, request: IncrementalAlterConfigsRequest) -> Reply {
    let alterations = request.resources.into_iter().map(|resource| {
        let changes = check_names(resource.configs.iter().map(|config| &config.name))
            .and_then(|()| resource.configs.iter().map(setting_change).collect::<Result<_, _>>())
            .map(SettingChanges::Some);
        Alteration { kind: resource.resource_type, name: resource.resource_name, changes }
    });
    let context = context.clone();
    let alterations = alterations.collect();
    Reply::Later(Box::pin(async move {
        let outcomes = alter_all(&context, alterations, request.validate_only).await;
        let responses =
            outcomes.into_iter().map(|outcome| incremental_alter_configs::AlterConfigsResourceResponse {
                error_code: outcome.error_code,
                error_message: outcome.error_message,
                resource_type: outcome.kind,
                resource_name: outcome.name,
                ..incremental_alter_configs::AlterConfigsResourceResponse::default()
            });
        let responses = responses.collect();
        respond(
            call,
            &IncrementalAlterConfigsResponse { responses, ..IncrementalAlterConfigsResponse::default() },
        )
    }))
}

fn respond<T: ottla_protocol::Response>(call: Call, response: &T) -> Result<Frame, EncodeError> {
    frame(call.correlation_id, call.version, response)
}

fn check_names<'a>(names: impl Iterator<Item = &'a Str>) -> Result<(), Refusal> {
    let mut seen = HashSet::new();
    for name in names {
        if !seen.insert(name) {
            return Err((ErrorCode::INVALID_REQUEST, format!("{name} is given more than once")));
        }
    }
    Ok(())
}

fn setting_change(
    config: &incremental_alter_configs::AlterableConfig,
) -> Result<(String, SettingChange), Refusal> {
    let invalid = |why: &str| (ErrorCode::INVALID_REQUEST, format!("{}: {why}", config.name));
    let value = || config.value.as_ref().map(Str::to_string).ok_or_else(|| invalid("a value is missing"));
    let change = match config.config_operation {
        SET => SettingChange::Set(value()?),
        DELETE => SettingChange::Reset,
        APPEND => SettingChange::Append(value()?),
        SUBTRACT => SettingChange::Subtract(value()?),
        _ => return Err(invalid("the operation is unknown")),
    };
    Ok((config.name.to_string(), change))
}

/// Changes the resources one after another. One that is named several times is refused each time.
async fn alter_all(context: &Context, alterations: Vec<Alteration>, validate_only: bool) -> Vec<Outcome> {
    let times: HashMap<(i8, Str), usize> = count(alterations.iter().map(|it| (it.kind, it.name.clone())));
    let mut outcomes = Vec::with_capacity(alterations.len());
    for Alteration { kind, name, changes } in alterations {
        let altered = async {
            if times.get(&(kind, name.clone())).is_some_and(|times| *times > 1) {
                return Err((ErrorCode::INVALID_REQUEST, "the resource is named more than once".to_owned()));
            }
            let resource = ConfigResource::of(context, Operation::AlterConfigs, kind, &name)?;
            let changes = changes?;
            let settings = names(&changes);
            alter(context, resource, changes, validate_only).await?;
            if !validate_only && resource != ConfigResource::LogLevels {
                context.audit_change("changed settings", &(resource, settings));
            }
            Ok(())
        };
        let (error_code, error_message) = match altered.await {
            Ok(()) => (ErrorCode::NONE, None),
            Err((code, why)) => (code, Some(why.into())),
        };
        outcomes.push(Outcome { kind, name, error_code, error_message });
    }
    outcomes
}

fn names(changes: &SettingChanges) -> Vec<String> {
    match changes {
        SettingChanges::Some(settings) => settings.iter().map(|(name, _)| name.clone()).collect(),
        SettingChanges::All(settings) => settings.iter().map(|(name, _)| name.clone()).collect(),
    }
}

async fn alter(
    context: &Context,
    resource: ConfigResource<'_>,
    changes: SettingChanges,
    validate_only: bool,
) -> Result<(), Refusal> {
    let broker = context.broker();
    let (altered, invalid) = match resource {
        ConfigResource::Topic(name) if !context.may_schedule(name, changes.schedule_target()) => {
            return Err((ErrorCode::TOPIC_AUTHORIZATION_FAILED, MAY_NOT_SCHEDULE.into()));
        }
        ConfigResource::Topic(name) if !context.may_claim_letters(name, changes.letter_group()) => {
            return Err((ErrorCode::TOPIC_AUTHORIZATION_FAILED, MAY_NOT_CLAIM.into()));
        }
        ConfigResource::Topic(name) => (
            alter_topic(
                broker.controller(),
                context.requester(),
                context.route_owner(),
                name,
                changes,
                validate_only,
            )
            .await,
            ErrorCode::INVALID_CONFIG,
        ),
        ConfigResource::Group(id) => {
            let target = broker.live_settings().dead_letter_target(id, &changes);
            if target.is_some_and(|it| !context.allows(Operation::Write, ResourceKind::Topic, &it)) {
                let why = "authorization failed: the client must be allowed to write to the group's dead-letter topic";
                return Err((ErrorCode::TOPIC_AUTHORIZATION_FAILED, why.into()));
            }
            (
                broker.controller().alter_group_as(context.route_owner(), id, changes, validate_only).await,
                ErrorCode::INVALID_CONFIG,
            )
        }
        // Kafka has another error code for these.
        ConfigResource::Broker(whose) => (
            context.requester().alter_broker(broker.controller(), whose, changes, validate_only).await,
            ErrorCode::INVALID_REQUEST,
        ),
        ConfigResource::ClientMetrics(name) => (
            broker.controller().alter_client_metrics(name, changes, validate_only).await,
            ErrorCode::INVALID_REQUEST,
        ),
        ConfigResource::LogLevels => return alter_log_levels(context, &changes, validate_only),
    };
    altered.map_err(|error| match &error {
        // Kafka distinguishes these from other errors of brokers and client metrics.
        AlterError::Setting(
            why @ (SettingError::Invalid { name: "match", .. } | SettingError::NotAList { .. }),
        ) => (ErrorCode::INVALID_CONFIG, why.to_string()),
        AlterError::Setting(why) => (invalid, why.to_string()),
        _ => (errors::alter(&error), error.to_string()),
    })
}

fn alter_log_levels(context: &Context, changes: &SettingChanges, validate_only: bool) -> Result<(), Refusal> {
    let SettingChanges::Some(changes) = changes else {
        return Err((ErrorCode::INVALID_REQUEST, "log levels need IncrementalAlterConfigs".into()));
    };
    let Some(log) = context.broker().log_levels() else {
        return Err((ErrorCode::INVALID_REQUEST, "this broker's log levels cannot change".into()));
    };
    let loggers: Vec<String> = log.levels().into_iter().map(|(name, _)| name).collect();
    let mut levels = Vec::with_capacity(changes.len());
    for (logger, change) in changes {
        if !loggers.contains(logger) {
            let why = format!("there is no logger {logger:?}; the loggers are {}", loggers.join(", "));
            return Err((ErrorCode::INVALID_CONFIG, why));
        }
        let level = match change {
            SettingChange::Set(level) => Some(level_named(level).ok_or_else(|| {
                let why = format!("{level:?} is no log level; use FATAL, ERROR, WARN, INFO, DEBUG or TRACE");
                (ErrorCode::INVALID_CONFIG, why)
            })?),
            SettingChange::Reset if logger == ROOT => {
                return Err((
                    ErrorCode::INVALID_REQUEST,
                    "the level of the root logger cannot be deleted".into(),
                ));
            }
            SettingChange::Reset => None,
            SettingChange::Append(_) | SettingChange::Subtract(_) => {
                return Err((ErrorCode::INVALID_REQUEST, "a log level is not a list".into()));
            }
        };
        levels.push((logger.clone(), level));
    }
    if !validate_only {
        context.audit_log_levels(&levels, || log.change(&levels));
    }
    Ok(())
}

/// The logger whose level counts for those that have none.
const ROOT: &str = "root";

fn level_named(name: &str) -> Option<LogLevel> {
    Some(match name {
        "FATAL" | "ERROR" => LogLevel::Error,
        "WARN" => LogLevel::Warn,
        "INFO" => LogLevel::Info,
        "DEBUG" => LogLevel::Debug,
        "TRACE" => LogLevel::Trace,
        _ => return None,
    })
}
