//! Brings back the schedule of the topic: how far it had read, and its waiting records. The setting comes last, because a schedule
//! without its position would deliver all records again.

use ottla_cli_shared::{
    failure::{Exit, Failure, Result},
    lookup::SCHEDULE_TARGET,
    terminal,
};
use ottla_client::admin::ConfigResource;

use super::{calls::Calls, placement::Placement};
use crate::{
    mirror::{Mirror, in_source},
    partition::Progresses,
    settings,
    topic::Topic,
};

pub async fn restore(
    mirror: &Mirror,
    calls: &Calls,
    (topic, target): (&Topic, &str),
    progresses: &Progresses,
    placements: &[Placement],
) -> Result {
    let of_source = Calls::to(mirror.source.admin()).await?;
    let old = of_source.schedule_positions(&topic.source).await.map_err(in_source)?;
    let mut positions = Vec::new();
    for ((_, number), progress) in progresses {
        let position = old[*number as usize];
        let placement = &placements[*number as usize];
        // A schedule skips the records that an undelete has appended.
        let has_unread = position.max(progress.source.start) < progress.source.end;
        if has_unread && !placement.appended.is_empty() && !mirror.consent.accept_loss {
            let text = format!(
                "the schedule had not read partition {number} from offset {position} on, and cannot deliver those records now"
            );
            return Err(Failure::new(Exit::NeedsAttention, text)
                .hint("They are in the topic again. To finish the undelete, add --accept-loss."));
        }
        positions.push((*number, position.min(placement.kept)));
    }
    calls.begin_schedule(&topic.target, &positions).await?;

    let mut after = None;
    let mut number = 0;
    let mut records = 0;
    while let Some(page) = of_source.waiting_page(&topic.source, after).await.map_err(in_source)? {
        calls.restore_waiting(&topic.target, number, &page.text).await?;
        after = Some(page.end);
        number += 1;
        records += page.records;
    }
    let resource = ConfigResource::topic(&*topic.target.name);
    settings::alter(mirror, &resource, &[(SCHEDULE_TARGET, Some(target))]).await?;
    terminal::note(&format!("The schedule delivers to {target} again. Restored waiting records: {records}."));
    Ok(())
}
