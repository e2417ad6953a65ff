//! Names the features of the source that a mirror does not copy.

use std::collections::BTreeSet;

use ottla_cli_shared::{
    failure::{Exit, Failure},
    lookup::{ORDER_VIEW, SCHEDULE_TARGET},
    registry::{BrokerRegistry, Refusal, Version},
};
use ottla_client::{Kafka, admin::ConfigDescription};

use crate::mirror::Mirror;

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
    if value(SCHEDULE_TARGET).is_some() {
        mirror.notes.warn(format!(
            "{topic}: {SCHEDULE_TARGET} is not copied; keep the source and the mirror running until the last record is due. \
             In the target, the setting would deliver all copied records again"
        ));
    }
    if let Some(view) = value(ORDER_VIEW) {
        mirror.notes.warn(format!(
            "{topic}: {ORDER_VIEW} is not copied; records that producers write in the target will not appear in {view}, \
             and readers of {view} need no permission for {topic} there"
        ));
    }
}

/// Warns if this is the topic in which Ottla keeps the state of MQTT.
pub fn warn_of_mqtt(mirror: &Mirror, topic: &str) {
    if topic == "__mqtt_state" {
        mirror.notes.warn("MQTT's sessions and retained messages are not copied; devices must subscribe again in the target".into());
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
