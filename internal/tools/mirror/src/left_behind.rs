//! Names the features of the source that a mirror does not copy, and refuses a switch that would leave their data behind.

use std::collections::BTreeSet;

use ottla_cli_shared::{
    failure::{Exit, Failure, Result},
    lookup::{ORDER_VIEW, SCHEDULE_TARGET},
    operator,
    registry::{BrokerRegistry, Refusal, Version},
};
use ottla_client::{Kafka, admin::ConfigDescription};
use ottla_operator::{
    MQTT_STATE_TOPIC, OperatorCall, Page, Paging, ScheduleCall, ScheduledPage, SessionQuery,
};
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::{
    behaviour::Behaviour,
    mirror::{Mirror, in_source},
    topic::Topics,
};

/// With these, the target would refuse all producers until its registry has their schemas.
const VALIDATION: [&str; 2] = ["confluent.key.schema.validation", "confluent.value.schema.validation"];

/// Warns about the features that the settings of a topic turn on.
pub fn warn_of_topic(mirror: &Mirror, topic: &str, settings: &ConfigDescription) {
    let value = |name: &str| settings.get(name)?.value.as_deref().filter(|it| !it.is_empty());
    if VALIDATION.iter().any(|name| value(name) == Some("true")) {
        mirror.notes.warn(format!(
            "{topic}: schema validation is not copied; switch it on when the target's registry has the schemas"
        ));
    }
    let behaviour = Behaviour::described(settings);
    if behaviour.schedule_target.is_some() {
        mirror.notes.warn(format!(
            "{topic}: {SCHEDULE_TARGET} is not copied; keep the source and the mirror running until the last record is due. \
             In the target, the setting would deliver all copied records again"
        ));
    }
    if let Some(view) = behaviour.view {
        mirror.notes.warn(format!(
            "{topic}: {ORDER_VIEW} is not copied; records that producers write in the target will not appear in {view}, \
             and readers of {view} need no permission for {topic} there"
        ));
    }
}

/// Warns if this is the topic in which Ottla keeps the state of MQTT.
pub fn warn_of_mqtt(mirror: &Mirror, topic: &str) {
    if topic == MQTT_STATE_TOPIC {
        mirror.notes.warn("MQTT's sessions and retained messages are not copied; devices must subscribe again in the target".into());
    }
}

/// The refusal to switch if one of these topics has a view or a schedule, because its copy is a plain topic.
pub fn behaviour(mirror: &Mirror, topics: &Topics) -> Option<Failure> {
    let plain = Behaviour::default();
    let losses = topics.values().filter_map(|it| it.settings.behaviour.loss(&it.source.name, &plain));
    let losses = Vec::from_iter(losses);
    let hint = "The mirror makes plain topics. To go on with them, add --accept-loss.";
    (!losses.is_empty() && !mirror.consent.accept_loss)
        .then(|| Failure::new(Exit::NeedsAttention, losses.join("; ")).hint(hint))
}

/// The refusal to switch while scheduled records of these topics wait in the source.
pub async fn scheduled_records(mirror: &Mirror, topics: &Topics) -> Result<Option<Failure>> {
    let schedules = topics.values().filter(|it| it.settings.behaviour.schedule_target.is_some());
    for topic in schedules.filter(|_| !mirror.consent.accept_loss) {
        let name = &topic.source.name;
        let call = ScheduleCall { topic: name.to_string(), limit: Some(1), ..ScheduleCall::default() };
        let is_empty = |page: ScheduledPage| page.waiting == 0 && page.incomplete.is_none();
        if !has_nothing(mirror, &OperatorCall::Schedule(call), is_empty).await? {
            let message = format!("scheduled records of {name} wait in the source, or it does not show them");
            let hint = "Switch when the last one has arrived; `ottla queue waiting` lists them. To go on without them, add --accept-loss.";
            return Ok(Some(Failure::new(Exit::NeedsAttention, message).hint(hint)));
        }
    }
    Ok(None)
}

/// The refusal to switch while the source has sessions or retained messages of MQTT.
pub async fn mqtt_state(mirror: &Mirror) -> Result<Option<Failure>> {
    if mirror.consent.accept_loss {
        return Ok(None);
    }
    let topics = mirror.source.admin().list_topics().await.map_err(in_source)?;
    if !topics.iter().any(|it| &*it.name == MQTT_STATE_TOPIC) {
        return Ok(None);
    }
    let first = || Paging { after: None, limit: 1 };
    let is_empty = |page: Page<IgnoredAny>| page.items.is_empty() && page.next.is_none();
    let sessions = OperatorCall::Sessions(SessionQuery::default(), first());
    for call in [sessions, OperatorCall::Retained("#".into(), first())] {
        if !has_nothing(mirror, &call, is_empty).await? {
            let message = "the source has MQTT sessions or retained messages, or does not show them";
            let hint = "The mirror cannot copy them. To go on without them, add --accept-loss.";
            return Ok(Some(Failure::new(Exit::NeedsAttention, message).hint(hint)));
        }
    }
    Ok(None)
}

/// Whether the source confirms that a list is empty, or that it does not exist.
async fn has_nothing<T: DeserializeOwned>(
    mirror: &Mirror,
    call: &OperatorCall,
    is_empty: impl FnOnce(T) -> bool,
) -> Result<bool> {
    let admin = mirror.source.admin();
    match operator::call_any::<T>(&admin, call).await {
        Ok(answer) => Ok(answer.is_some_and(is_empty)),
        Err(failure) if failure.exit == Exit::Unreachable => Err(in_source(failure)),
        Err(failure) => Ok(failure.exit == Exit::NotFound),
    }
}

/// The refusal to switch while the target's registry lacks schemas of the source's own. This blocks the thread.
pub fn missing_schemas(mirror: &Mirror) -> Option<Failure> {
    let ids = |kafka: &Kafka| {
        let versions = BrokerRegistry::new(kafka.admin()).list::<Version>("/schemas?deleted=true");
        versions.map(|all| BTreeSet::from_iter(all.into_iter().map(|it| (it.subject, it.id))))
    };
    let missing = ids(&mirror.source).map(|wanted| match wanted.is_empty() {
        true => 0,
        false => wanted.difference(&ids(&mirror.target).unwrap_or_default()).count(),
    });
    match missing {
        Ok(0) => None,
        Ok(count) if !mirror.consent.accept_loss => {
            let message =
                format!("the target's registry lacks {count} of the source's schemas, or does not show them");
            Some(Failure::new(Exit::NeedsAttention, message).hint(
                "Run `ottla schema import http://SOURCE:9080/registry` for the target. If its clients use another registry, add --accept-loss.",
            ))
        }
        _ => {
            warn_of_registry(mirror);
            None
        }
    }
}

/// Warns if the source's own registry has subjects. This blocks the thread.
pub fn warn_of_registry(mirror: &Mirror) {
    match BrokerRegistry::new(mirror.source.admin()).get::<Vec<String>>("/subjects?deleted=true&limit=1") {
        Ok(subjects) if !subjects.is_empty() => mirror.notes.warn(
            "the schema registry is not copied; run `ottla schema import http://SOURCE:9080/registry` for the target before its \
             producers start, or the ids in the records get other schemas"
                .into(),
        ),
        Ok(_) | Err(Refusal::NoRegistry) => {}
        Err(refusal) => mirror.notes.warn(format!(
            "if the source has schemas, they are not copied ({})",
            Failure::from(refusal).message
        )),
    }
}
