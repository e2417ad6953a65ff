//! The settings of a topic that change what `produce` sends.

use ottla_client::{Admin, admin::ConfigResource};

use crate::lookup::SCHEDULE_TARGET;

const CLEANUP_POLICY: &str = "cleanup.policy";
const SCHEDULE_KEEP_PARTITION: &str = "schedule.keep.partition";

pub struct Settings {
    /// `None` if the broker does not say.
    pub is_compacted: Option<bool>,
    pub schedule_target: Option<String>,
    /// Whether scheduled records keep their partitions in a target that has equally many.
    pub keeps_partitions: bool,
}

impl Settings {
    /// `None` if the topic is missing, or the user may not describe its settings.
    pub async fn of(admin: &Admin, topic: &str) -> Option<Self> {
        let names = [CLEANUP_POLICY, SCHEDULE_TARGET, SCHEDULE_KEEP_PARTITION];
        let described = admin.describe_named_configs([ConfigResource::topic(topic)], &names).await;
        let Ok([(_, Ok(settings))]) = described.as_deref() else { return None };
        let [policy, target, keeps] = names.map(|name| settings.get(name).and_then(|it| it.value.as_deref()));
        Some(Self {
            is_compacted: policy.map(|it| it.contains("compact")),
            schedule_target: target.filter(|it| !it.is_empty()).map(String::from),
            keeps_partitions: keeps.is_none_or(|it| !it.trim().eq_ignore_ascii_case("false")),
        })
    }
}
