//! Copies transactional ids, and names the open transaction that holds a partition back.
//!
//! Only programs that repeat a commit after their restart need the ids. So an id that cannot be copied stops no switch.

use ottla_cli_shared::{
    failure::{Exit, Failure, Result},
    lookup::Partition,
    terminal,
};

use crate::{
    mirror::{Mirror, in_source, in_target},
    read,
    selection::OWN_GROUP,
};

/// How many ids share the time limit of one call. Flink leaves an id behind for each checkpoint.
const IDS_PER_CALL: usize = 1000;

/// Warns if a switch will not copy the ids, while there is time to prepare for that.
pub async fn warn_in_advance(mirror: &Mirror) {
    if let Ok(is_taken) = target_takes_ids(mirror).await
        && let Err(failure) = find(mirror, is_taken).await
        && failure.exit != Exit::Unreachable
    {
        warn(mirror, &failure);
    }
}

/// Copies all ids. Fails only if another attempt can succeed.
pub async fn copy(mirror: &Mirror) -> Result {
    let refusal = match find(mirror, target_takes_ids(mirror).await?).await {
        Ok(ids) => copy_ids(mirror, &ids).await?,
        // This includes a time-out: the list may be too long for any attempt.
        Err(failure) => Some(failure),
    };
    if let Some(failure) = refusal {
        warn(mirror, &failure);
        terminal::note(
            "Transactional ids may be missing in the target. See the warning above before you start Flink.",
        );
    }
    Ok(())
}

/// Says that a partition has an open transaction, and whose it is if the source tells.
pub async fn explain_open(mirror: &Mirror, partition: &Partition) -> String {
    let owner = owner_of_oldest(mirror, partition).await.map(|it| format!(": {it}")).unwrap_or_default();
    format!("{} has an open transaction in the source{owner}", read::name(partition))
}

async fn owner_of_oldest(mirror: &Mirror, partition: &Partition) -> Option<String> {
    let admin = mirror.source.admin();
    let producers = admin.describe_producers([partition.clone()]).await.ok()?.pop()?.2.ok()?;
    let (offset, producer) =
        producers.iter().filter_map(|it| Some((it.transaction_start_offset?, it.id))).min()?;
    let open = admin.list_open_transactions().await.unwrap_or_default();
    Some(match open.iter().find(|it| it.producer_id == producer) {
        Some(listed) => format!("transactional id {:?}, from offset {offset}", listed.id),
        None => format!("producer {producer}, from offset {offset}"),
    })
}

/// Fails only if the target cannot be reached.
async fn target_takes_ids(mirror: &Mirror) -> Result<bool> {
    if !mirror.keeps_offsets || mirror.is_one_cluster {
        return Ok(false);
    }
    match mirror.target.admin().imports_transactions().await.map_err(in_target) {
        Err(failure) if failure.exit != Exit::Unreachable => Ok(false),
        answer => answer,
    }
}

/// The ids of the source. Fails if it may have some that the mirror cannot copy.
async fn find(mirror: &Mirror, target_takes_ids: bool) -> Result<Vec<String>> {
    if mirror.is_one_cluster {
        return Ok(Vec::new());
    }
    let source = mirror.source.admin();
    let mut listed = source.list_transactions().await.map_err(in_source)?;
    if let Some((_, error)) = listed.failures.pop() {
        return Err(in_source(error));
    }
    if listed.transactions.is_empty() {
        // A list silently leaves out the ids that the user may not see.
        if source.hides_transaction(OWN_GROUP).await {
            return Err(in_source(Failure::other(
                "the mirror's user lacks the permission Describe for them",
            )));
        }
    } else if !target_takes_ids {
        return Err(Failure::other("only an Ottla broker can take them"));
    }
    Ok(listed.transactions.into_iter().map(|it| it.id).collect())
}

/// Returns the first refusal. It does not affect the other ids.
async fn copy_ids(mirror: &Mirror, ids: &[String]) -> Result<Option<Failure>> {
    let mut copied = 0_usize;
    let mut in_use = Vec::new();
    let mut refusal = None;
    let mut note = |failure: Failure| -> Result {
        if failure.exit == Exit::Unreachable {
            return Err(failure);
        }
        refusal.get_or_insert(failure);
        Ok(())
    };
    for ids in ids.chunks(IDS_PER_CALL) {
        let mut found = Vec::new();
        for (id, described) in
            mirror.source.admin().export_transactions(ids.to_vec()).await.map_err(in_source)?
        {
            match described {
                Ok(described) => found.push((id, described)),
                // It has expired since it was listed.
                Err(error) if error.code_name() == Some("TRANSACTIONAL_ID_NOT_FOUND") => {}
                Err(error) => note(in_source(error))?,
            }
        }
        for (id, imported) in mirror.target.admin().import_transactions(found).await.map_err(in_target)? {
            match imported {
                Ok(()) => copied += 1,
                Err(error) if error.code_name() == Some("INVALID_TXN_STATE") => in_use.push(id),
                Err(error) => note(in_target(error))?,
            }
        }
    }
    if let Some(id) = in_use.first() {
        mirror.notes.warn(format!(
            "transactional ids that were used in the target keep their state there: {}, such as {id:?}",
            in_use.len()
        ));
    }
    if copied > 0 {
        terminal::note(&format!("Transactional ids copied: {copied}"));
    }
    Ok(refusal)
}

fn warn(mirror: &Mirror, failure: &Failure) {
    mirror.notes.warn(format!(
        "transactional ids cannot be copied ({}). An exactly-once Flink job needs them, unless you stop it with a \
         savepoint, give its sink a new uid, and start it with --allowNonRestoredState",
        failure.message
    ));
}
