//! Lists the deleted topics that `ottla storage undelete` can bring back. The list comes from memory, not from the bucket.

use ottla_engine::{
    diagnostics::suggested_commands,
    lag::review::{DeletedTopic, deleted_topics},
    rules::{Operation, ResourceKind},
};
use serde_json::json;

use super::ranked;
use crate::{
    reply::{Answer, Reply},
    request::{CLUSTER, Request},
};

/// The broker remembers this many deletions.
const TOPICS_MAX: usize = 200;

pub(crate) async fn list(request: Request) -> Answer {
    request.check(Operation::Describe, ResourceKind::Cluster, CLUSTER)?;
    let broker = request.broker();
    let query = &request.query;
    let all = deleted_topics(broker);
    let topics = broker.topics();
    let now = broker.clock().wall();
    let found = all.iter().enumerate().filter(|(_, it)| {
        !it.is_restored && query.finds(&it.name) && request.sees(ResourceKind::Topic, &it.name)
    });
    let mut listing = ranked(query, found.map(|(at, _)| (0, "", at)).collect(), &|at| {
        let topic @ DeletedTopic { name, deleted_at, restorable_until, .. } = &all[at];
        let present = topics.named(name);
        let is_latest = all[..at].iter().all(|it| it.name != *name);
        let is_taken = present.is_some_and(|it| {
            it.is_view() || topics.view_of(it).is_some() || it.settings.schedule_target.is_some()
        });
        json!({
            "name": &**name,
            "deleted_at_ms": deleted_at.0,
            "left_ms": restorable_until.0.saturating_sub(now.0).max(0),
            "exists": present.is_some(),
            "command": command(&request, topic, is_taken, is_latest),
        })
    })?;
    listing["more"] = (all.len() >= TOPICS_MAX).into();
    Ok(Reply::json(&listing))
}

/// The command writes to no ordered topic, view or schedule, and takes the latest topic of a name unless it gets a time.
fn command(request: &Request, topic: &DeletedTopic, is_taken: bool, is_latest: bool) -> Option<String> {
    let may_see_url = request.allows(Operation::DescribeConfigs, ResourceKind::Cluster, CLUSTER);
    let url = request.broker().settings().bucket.url.clone().filter(|_| may_see_url);
    let url = suggested_commands::quoted(url.as_deref().unwrap_or("URL"));
    let name = &topic.name;
    let choice = if !is_latest {
        let time = jiff::Timestamp::from_millisecond(topic.deleted_at.0).ok()?;
        format!(" --as={} --at {time}", suggested_commands::quoted(&format!("{name}-earlier")))
    } else if is_taken {
        format!(" --as={}", suggested_commands::quoted(&format!("{name}-restored")))
    } else {
        String::new()
    };
    let key_file = request.broker().settings().bucket.key_file.clone();
    let key = key_file.map_or(String::new(), |file| {
        format!(" --bucket-key {}", suggested_commands::quoted(if may_see_url { &file } else { "FILE" }))
    });
    suggested_commands::command(
        &format!("ottla storage undelete {url}{key} {}{choice}", request.command_flags),
        name,
    )
}
