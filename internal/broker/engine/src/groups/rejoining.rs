//! Makes the members of a group join again if a consumer of its topic is ahead of the broker's data.
//!
//! The data may then be a snapshot that the start has not recognised. Some clients would move to the end of the log, and skip
//! the records that were written since. Without their membership they cannot commit that, and they fetch their offsets again.

use ottla_coordinator::{
    MemberId, Token,
    classic::{Answer, Leaving},
};

use super::{classic_group::remove_members, error::GroupError, group::Group, handle::Groups, step::Step};
use crate::{Topic, quoted};

/// For this long after a start, a position beyond the end of a log may come from the original of a snapshot.
const AFTER_START_MS: i64 = 600_000;

impl Groups {
    /// Call it before a client learns that its position is beyond the end of a partition of this topic. A fetch names no group, so it
    /// affects all that read the topic, each at most once after the restart of a single broker.
    pub async fn note_fetch_beyond_end(&self, topic: &Topic) {
        let env = &self.parts().env;
        let is_recent = |time| env.time.millis_since(time) <= AFTER_START_MS;
        // The position may belong to the previous topic of this name.
        let is_replaced = env.consumer_history.contents().last_deletion(&topic.name).is_some_and(is_recent);
        if env.ownership.owns_all_shards()
            && is_recent(env.started_at)
            && !is_replaced
            && let Err(error) = self.make_readers_rejoin(topic).await
        {
            env.failures.failed("removing the members of a group", &error);
        }
    }

    async fn make_readers_rejoin(&self, topic: &Topic) -> Result<(), GroupError> {
        for group in self.in_memory().await?.into_iter().filter(|it| it.members > 0) {
            if !self.run_short(&group.id, |group, _| Ok(group.is_inherited)).await? {
                continue;
            }
            let topic = topic.name.clone();
            self.ask_classic(&group.id, move |group, step, token| {
                let mut members = Vec::new();
                if group.is_inherited && group.machine.subscription(&step.context.settings).may_have(&topic) {
                    group.is_inherited = false;
                    members = group.machine.describe(&step.topics()).into_committers();
                    // No condition: the members continue from their commits, and a consumer's own mistake looks the same.
                    tracing::warn!(
                        "group {} must join again, because a consumer is ahead of topic {topic}; was the data directory restored?",
                        quoted(&group.id)
                    );
                }
                make_rejoin(group, step, token, &members, "a member is ahead of its partition")
            })
            .await?;
        }
        Ok(())
    }
}

/// Removes members that will join again by themselves, and answers `token`.
pub(super) fn make_rejoin(
    group: &mut Group,
    step: &mut Step<'_>,
    token: Token,
    members: &[MemberId],
    reason: &str,
) -> Result<(), GroupError> {
    if members.is_empty() {
        step.reply_to_waiting(vec![(token, Answer::Left(Vec::new()))]);
        return Ok(());
    }
    step.outcome.keeps_interests = true;
    let leaving =
        members.iter().map(|it| Leaving { member_id: it.as_str(), instance_id: None, reason: Some(reason) });
    remove_members(group, step, token, &Vec::from_iter(leaving))
}
