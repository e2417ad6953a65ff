//! Finds the topics to which brokers append records themselves: dead letters of share groups, and scheduled records.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use ottla_client::{
    Admin, ErrorKind,
    admin::{ConfigDescription, ConfigResource},
};

use super::{Group, Partial, conditions::Conditions, text};
use crate::operator;

/// The setting of a topic that names the topic for its due records.
pub const SCHEDULE_TARGET: &str = "schedule.target";
/// The setting of a share group that names its topic for dead letters.
const DEAD_LETTERS_TOPIC: &str = "errors.deadletterqueue.topic.name";

/// A share group or a topic that sends records to another topic.
pub struct Route {
    /// The name of the group or of the topic.
    pub source: String,
    /// Whether the source is a share group.
    pub has_dead_letters: bool,
    /// The name of the other topic.
    pub target: String,
    /// Its settings. `None` if it does not exist.
    pub settings: Option<ConfigDescription>,
}

/// `schedules` are the topics that have a target, each with that target.
pub async fn routes(admin: &Admin, groups: &[Group], schedules: Vec<(String, String)>) -> Partial<Route> {
    if groups.is_empty() && schedules.is_empty() {
        return Partial::unknown(Vec::new());
    }
    let groups = admin.describe_configs(groups.iter().map(|it| ConfigResource::group(&it.id))).await;
    let Partial { known, gaps } = Partial::of(groups);
    let letters = known.into_iter().filter_map(|(resource, settings)| match resource {
        ConfigResource::Group(id) => Some((id, true, text(&settings, DEAD_LETTERS_TOPIC)?.to_owned())),
        _ => None,
    });
    let all = Vec::from_iter(letters.chain(schedules.into_iter().map(|(topic, it)| (topic, false, it))));
    let mut routes = Partial::unknown(gaps);
    // The list of topics cannot tell a missing topic from one that this user may not see.
    let targets = admin.describe_configs(all.iter().map(|(.., target)| ConfigResource::topic(target))).await;
    let targets = targets.map_err(|error| routes.gaps.push(error.to_string())).unwrap_or_default();
    let targets = BTreeMap::from_iter(targets);
    for (source, has_dead_letters, target) in all {
        let settings = match targets.get(&ConfigResource::topic(&target)) {
            Some(Ok(settings)) => Some(settings.clone()),
            Some(Err(error)) if error.kind() == ErrorKind::UnknownTopic => None,
            failed => {
                routes.gaps.extend(failed.and_then(|it| it.as_ref().err()).map(ToString::to_string));
                continue;
            }
        };
        routes.known.push(Route { source, has_dead_letters, target, settings });
    }
    routes
}

/// Finds the groups with a backlog whose workers use HTTP, and so are no members. Only Ottla's brokers can tell.
pub async fn with_http_workers(
    admin: &Admin,
    groups: &[Group],
    conditions: &[(i32, Conditions)],
) -> Vec<String> {
    let Some((broker, _)) = conditions.first() else { return Vec::new() };
    let ask = async |group: &Group| {
        let answer = operator::describe_queue(admin, &mut [*broker], &group.id).await.ok()??;
        answer.has_http_workers.then(|| group.id.clone())
    };
    join_all(groups.iter().filter(|it| it.members == 0 && it.lag() > 0).map(ask))
        .await
        .into_iter()
        .flatten()
        .collect()
}
