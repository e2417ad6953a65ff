//! Creates the topics that the configuration file declares, and compares existing ones with it.
//!
//! An existing topic is never changed: clients may have changed it on purpose, and a mistake in the file must not
//! delete records.

use std::{collections::HashSet, sync::Arc};

use ottla_engine::{
    AlterError, Broker, CreateError, Topic,
    settings::{Described, Kind, SettingChange, SettingChanges, describe_topic},
};
use thiserror::Error;

use crate::config::{DeclaredTopic, Place, is_for_single_broker};

/// A declared topic cannot be created.
#[derive(Debug, Error)]
#[error("{place}: cannot create the topic {name}: {error}")]
pub struct NotCreated {
    place: Place,
    name: String,
    error: CreateError,
}

impl NotCreated {
    /// Whether storage failed. Otherwise, the declaration is wrong.
    pub fn is_of_storage(&self) -> bool {
        matches!(self.error, CreateError::Store(_))
    }
}

/// Creates the declared topics that do not exist, and logs a warning for each existing one that differs.
/// `command_flags` select this broker in the command that a warning suggests.
///
/// # Errors
/// [`NotCreated`] if a topic cannot be created.
pub async fn create(
    broker: &Arc<Broker>,
    declared: &[DeclaredTopic],
    command_flags: &str,
) -> Result<(), NotCreated> {
    let mut declared = Vec::from_iter(declared);
    loop {
        match create_missing(broker, &declared, command_flags).await {
            // Another broker of the cluster has the same declarations, and was faster.
            Err(NotCreated { error: CreateError::Exists(name), .. })
                if broker.controller().catch_up().await.is_ok()
                    && broker.ownership().may_lag()
                    && broker.topics().named(&name).is_some() => {}
            // Only the image's KAFKA_CREATE_TOPICS declares topics in a variable.
            Err(refused) if matches!(refused.place, Place::Variable(_)) && !refused.is_of_storage() => {
                // No condition: the original image starts without the topic too.
                tracing::warn!("{refused}");
                declared.retain(|it| it.name != refused.name);
            }
            outcome => return outcome,
        }
    }
}

async fn create_missing(
    broker: &Arc<Broker>,
    declared: &[&DeclaredTopic],
    command_flags: &str,
) -> Result<(), NotCreated> {
    let topics = broker.topics();
    let new = declared.iter().filter(|it| topics.named(&it.name).is_none());
    let new_views: HashSet<_> = new.filter_map(|it| it.settings.view_name()).collect();
    let mut missing = Vec::new();
    for &declared in declared {
        match topics.named(&declared.name) {
            Some(topic) => {
                if let Some(difference) = difference(declared, topic, broker, command_flags) {
                    // No condition: a client may have changed the topic on purpose.
                    tracing::warn!("{difference}");
                }
            }
            None => missing.push(declared),
        }
    }
    if missing.is_empty() {
        return Ok(());
    }
    let failed = |DeclaredTopic { name, place, .. }: &DeclaredTopic, error| NotCreated {
        place: place.clone(),
        name: name.clone(),
        error,
    };
    // The broker creates a view together with its topic. The view's own table only adds settings.
    let (views, missing): (Vec<_>, Vec<_>) =
        missing.into_iter().partition(|it| new_views.contains(&*it.name));
    let requests = missing.iter().map(|declared| declared.request()).collect();
    broker.controller().create_all(requests).await.map_err(|(index, error)| failed(missing[index], error))?;
    for view in views {
        let set = |(name, value)| (name, SettingChange::Set(value));
        let changes = SettingChanges::Some(view.settings.to_stored().into_iter().map(set).collect());
        broker.controller().alter_topic(&view.name, changes, false).await.map_err(|error| match error {
            AlterError::Store(error) => failed(view, error.into()),
            error => failed(view, CreateError::View(error.to_string())),
        })?;
    }
    Ok(())
}

/// The warning for a topic that differs from its declaration. Shows only what differs.
fn difference(
    declared: &DeclaredTopic,
    topic: &Topic,
    broker: &Broker,
    command_flags: &str,
) -> Option<String> {
    let DeclaredTopic { name, place, partitions, settings, .. } = declared;
    let mut parts = Vec::new();
    let mut advice = String::new();
    let count = topic.partitions.len();
    if let Some(wanted) =
        partitions.as_ref().map(|given| given.value as usize).filter(|wanted| *wanted != count)
    {
        parts.push(format!("partitions: {wanted} declared, {count} in the topic"));
        if wanted > count {
            advice = format!(
                "; to add partitions, use ottla topic alter {name} --partitions {wanted} {command_flags}"
            );
        }
    }
    if *settings != topic.given {
        if settings.view_name() != topic.given.view_name() {
            let [wanted, actual] = [settings, &topic.given].map(|it| it.view_name().unwrap_or("none"));
            parts.push(format!("order.view: {wanted} declared, {actual} in the topic"));
        }
        // Not every topic lists its read-only settings.
        let defaults = broker.settings();
        let changeable = |settings| describe_topic(settings, &defaults).filter(|it| !it.read_only);
        let pairs = changeable(settings).zip(changeable(&topic.given));
        // An imported topic keeps the settings that a cluster ignores.
        let is_in_cluster = broker.capabilities().moves_shards;
        let pairs = pairs.filter(|(wanted, _)| !is_in_cluster || !is_for_single_broker(wanted.name));
        // A view has settings from its topic.
        let pairs = pairs.filter(|(wanted, _)| !topic.is_view() || settings.given(wanted.name).is_some());
        for (wanted, actual) in pairs.filter(|(wanted, actual)| meaning(wanted) != meaning(actual)) {
            let shown = |value: Option<String>| value.unwrap_or_else(|| "none".into());
            let wanted_value = match settings.given(wanted.name) {
                Some(_) => format!("{} declared", shown(wanted.value)),
                None => "not declared".into(),
            };
            parts.push(format!("{}: {wanted_value}, {} in the topic", actual.name, shown(actual.value)));
        }
    }
    (!parts.is_empty()).then(|| {
        format!("topic {name} stays as it is, but differs from {place}: {}{advice}", parts.join("; "))
    })
}

/// The value of a setting, in a form that is equal for equal meanings. The order of a list has none.
fn meaning(setting: &Described) -> Option<Vec<&str>> {
    let value = setting.value.as_deref()?;
    Some(match setting.kind {
        Kind::List => {
            let mut elements: Vec<&str> = value.split(',').collect();
            elements.sort();
            elements
        }
        _ => vec![value],
    })
}
