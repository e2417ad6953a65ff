//! Makes consumers join their groups again if one of them is ahead of the broker's data.
//!
//! The data may then be a snapshot that the start has not recognised. Some clients would move to the end of the log, and skip
//! the records that were written since. Without their membership they cannot commit that, and they fetch their offsets again.

use ottla_coordinator::{
    MemberId, Token,
    classic::{Answer, Leaving},
};
use ottla_lean::boxed;
use ottla_records::LogId;

use super::{classic_group::remove_members, error::GroupError, group::Group, handle::Groups, step::Step};

/// For this long after a start, a position beyond the end of a log may come from the original of a snapshot.
const AFTER_START_MS: i64 = 600_000;

impl Groups {
    /// Call it before a consumer learns that its position is beyond the end of a log. It acts at most once after each restart of
    /// a single broker, and leaves share groups alone.
    #[boxed]
    pub async fn note_fetch_beyond_end(&self, log: LogId) {
        let env = &self.parts().env;
        let has_restarted = env.ownership.owns_all_shards() && env.ownership.leader_epoch().0 > 0;
        if !has_restarted || !env.had_at_start(log) || env.time.millis_since(env.started_at) > AFTER_START_MS
        {
            return;
        }
        if let Err(error) = self.table().rejoined.get_or_try_init(|| self.remove_all_members()).await {
            env.failures.failed("removing the members of groups", &error);
        }
    }

    async fn remove_all_members(&self) -> Result<(), GroupError> {
        for group in self.in_memory().await?.into_iter().filter(|it| it.members > 0) {
            self.ask_classic(&group.id, |group, step, token| {
                let members = group.machine.describe(&step.topics()).into_committers();
                let reason = "a consumer is ahead of its partition; was the data directory restored?";
                make_rejoin(group, step, token, &members, reason)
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
