//! `ottla topic delete-records`. The broker decides whether the view of an ordered topic allows the deletion.

use std::{collections::HashMap, sync::Arc};

use ottla_client::{Admin, admin::RecordsToDelete};

use super::DeleteRecords;
use crate::{
    context::Context,
    deletion_plan,
    failure::{Failure, Result},
    lookup,
    position::Position,
    table::{Table, row},
};

type Cut = (Arc<str>, i32, RecordsToDelete);

pub(super) async fn run(admin: &Admin, flags: DeleteRecords, context: &Context) -> Result {
    let mut partitions = find_cuts(admin, &flags.topic, &flags.partition, flags.before).await?;
    let view = lookup::view(admin, &flags.topic).await;
    let view = if flags.view_before.is_some() { view? } else { view.unwrap_or_default() };
    match (&view, flags.view_before) {
        (Some(view), Some(before)) => partitions.extend(find_cuts(admin, view, &[], before).await?),
        // Otherwise a record that arrives meanwhile would keep the topic from being empty.
        (Some(_), None) if flags.before == Position::End => {
            partitions.iter_mut().for_each(|(_, _, records)| *records = RecordsToDelete::All);
        }
        (None, Some(_)) => return Err(Failure::usage(format!("topic {} has no view", flags.topic))),
        _ => {}
    }
    let cuts = HashMap::<_, _>::from_iter(
        partitions.iter().map(|(topic, number, it)| ((topic.to_string(), *number), it)),
    );
    let kept_from = |topic: &str, number| match cuts.get(&(topic.into(), number)) {
        Some(RecordsToDelete::Before(offset)) => Some(*offset),
        // A partition without a cut keeps everything, except in a view whose topic is emptied.
        None if topic == flags.topic || flags.before != Position::End => Some(0),
        _ => None,
    };
    let topics = Vec::from_iter([&*flags.topic].into_iter().chain(view.as_deref()));
    deletion_plan::confirm_cuts(admin, &topics, &kept_from, flags.consent).await?;
    // The response has no message.
    let explained = |error: ottla_client::Error| {
        match (error.code_name(), &view, flags.view_before) {
        (Some("POLICY_VIOLATION"), Some(view), None) => Failure::from(error).hint(format!(
            "Unless you delete all records, --view-before must say which ones go from the view {view}. The broker also \
             refuses if deletion.protection.enable is true, or if cleanup.policy lacks delete."
        )),
        (Some("POLICY_VIOLATION"), ..) => Failure::from(error)
            .hint("The topic has deletion.protection.enable=true, or its cleanup.policy lacks delete."),
        _ => error.into(),
    }
    };
    let deleted = admin.delete_records(partitions).await?.into_iter();
    let rows = Vec::from_iter(deleted.filter_map(|(topic, number, it)| {
        Some(row![topic, number, context.check(it.map_err(explained))?.low_watermark])
    }));
    context.print_changes(&Table::of(&["topic", "partition", "start"], rows), |row| {
        if row[0] == flags.topic {
            format!("Partition {} starts at offset {} now.", row[1], row[2])
        } else {
            format!("The view {} starts at offset {} now.", row[0], row[2])
        }
    })
}

async fn find_cuts(admin: &Admin, topic: &str, chosen: &[i32], before: Position) -> Result<Vec<Cut>> {
    if matches!(before, Position::Time(time) if time > jiff::Timestamp::now().as_millisecond()) {
        return Err(
            Failure::usage("the time of --before is in the future").hint("--before end deletes all records.")
        );
    }
    let partitions = lookup::partitions(&lookup::topic(admin, topic).await?, chosen)?;
    let offsets = before.offsets(admin, &partitions).await?;
    let starts = Position::Beginning.offsets(admin, &partitions).await?;
    let ends = Position::End.offsets(admin, &partitions).await?;
    let mut cuts = Vec::new();
    for (((topic, number), offset), (start, end)) in
        partitions.into_iter().zip(offsets).zip(starts.into_iter().zip(ends))
    {
        if offset > end {
            return Err(Failure::usage(format!(
                "partition {number} ends at offset {end}, so nothing was deleted"
            ))
            .hint("Choose partitions with --partition, or delete all records with --before end."));
        }
        cuts.push((topic, number, RecordsToDelete::Before(offset.max(start))));
    }
    Ok(cuts)
}
