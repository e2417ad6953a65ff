//! Deletes the oldest records of partitions for a client, and keeps them from staying in the view of an ordered topic.
//!
//! A view does not show the partitions of its records, and loses only its oldest ones. So only the deletion of all records has an
//! equivalent there. Any other request must say itself where the view begins afterwards.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures_util::{FutureExt, future::join_all};
use ottla_records::{LogId, Offset};
use ottla_storage::{AppendError, BoxFuture, Log};
use thiserror::Error;

use crate::{
    Env, NoRestorePoint, Requester, Topic, Topics,
    topics::{
        deletion_log::{delete_records, is_repartition, stopping},
        losses,
        restore_points::{self, ClosedTopics},
    },
};

/// A request to delete the oldest records of a partition.
#[derive(Clone, Debug)]
pub struct Trim {
    pub topic: Arc<Topic>,
    pub log: Arc<dyn Log>,
    /// `None` deletes all records.
    pub before: Option<Offset>,
}

impl Trim {
    /// Kafka Streams deletes the records that it has processed.
    fn is_routine(&self) -> bool {
        is_repartition(&self.topic.name) && self.before.is_some()
    }
}

/// Why the records of a partition were not deleted.
#[derive(Clone, Debug, Error)]
pub enum TrimFailure {
    #[error(
        "the records would stay in the view '{0}': delete all records, or delete from the view in the same request"
    )]
    StaysInView(Arc<str>),
    #[error(transparent)]
    NoRestorePoint(#[from] NoRestorePoint),
    #[error(transparent)]
    Storage(#[from] AppendError),
}

/// Begins all deletions of one request, after a [restore point](restore_points) if they need one. They go on if the future is dropped.
pub(crate) fn begin(
    env: &Arc<Env>,
    topics: Arc<Topics>,
    requester: &Requester,
    trims: &[Trim],
) -> BoxFuture<Vec<Result<Offset, TrimFailure>>> {
    if trims.iter().all(Trim::is_routine) || env.storage.backup().is_none() {
        return begin_now(env, &topics, requester, trims);
    }
    // Records that arrive from now on stay, because the restore point may lack them. An ordered topic and its view have no such
    // common end, so they are closed instead.
    let mut ordered = BTreeMap::new();
    let mut needed = Vec::new();
    let mut bounded = Vec::new();
    for mut trim in trims.iter().cloned() {
        let is_routine = trim.is_routine();
        if trim.before.is_none() {
            match topics.view_of(&trim.topic).or(topics.viewed_by(&trim.topic)) {
                Some(other) => ordered.extend([&trim.topic, other].map(|it| (it.id, it.clone()))),
                None => trim.before = Some(trim.log.bounds().high_watermark),
            }
        }
        if !is_routine {
            needed.push(trim.clone());
        }
        bounded.push(trim);
    }
    let closed = ClosedTopics::new(ordered.into_values().collect());
    let lacks =
        move |env: &Env| needed.iter().any(|it| restore_points::lacks_records(env, &*it.log, it.before));
    if closed.is_empty() && !lacks(env) {
        return begin_now(env, &topics, requester, &bounded);
    }
    let (env, requester, len) = (env.clone(), requester.clone(), trims.len());
    let task = tokio::spawn(async move {
        let attempt = match restore_points::make_if(&env, || lacks(&env)).await {
            Ok(()) => closed.back_up(&env).await,
            failed => failed,
        };
        let outcomes = match requester.after(&env, attempt) {
            Ok(requester) => begin_now(&env, &topics, &requester, &bounded).await,
            Err(error) => vec![Err(TrimFailure::from(error)); len],
        };
        drop(closed);
        outcomes
    });
    Box::pin(async move { task.await.unwrap_or_else(|_| vec![Err(stopping().into()); len]) })
}

/// The deletions share a commit.
fn begin_now(
    env: &Arc<Env>,
    topics: &Topics,
    requester: &Requester,
    trims: &[Trim],
) -> BoxFuture<Vec<Result<Offset, TrimFailure>>> {
    let requester = requester.beginning(env);
    let named = BTreeSet::from_iter(trims.iter().map(|trim| trim.topic.id));
    let unnamed_view = |trim: &Trim| {
        // Readers of the view may still need the records of a routine deletion.
        topics.view_of(&trim.topic).filter(|view| !named.contains(&view.id) && !trim.is_routine())
    };
    let mut by_view = BTreeMap::new();
    for trim in trims {
        if let Some(view) = unnamed_view(trim) {
            by_view.entry(view.id).or_insert_with(|| (view.clone(), Vec::new())).1.push(trim.clone());
        }
    }
    let prepared = BTreeMap::from_iter(by_view.into_iter().map(|(id, (view, trims))| {
        (id, prepare_view(env.clone(), requester.clone(), view, trims).boxed().shared())
    }));
    let begin_one = |trim: &Trim| -> BoxFuture<Result<Offset, TrimFailure>> {
        let Some(prepared) = unnamed_view(trim).and_then(|view| prepared.get(&view.id)).cloned() else {
            let deletion = delete_records(env, &requester, (&trim.topic, &trim.log), trim.before);
            return Box::pin(async { Ok(deletion.await?) });
        };
        let env = env.clone();
        let requester = requester.clone();
        let Trim { topic, log, before } = trim.clone();
        let task = tokio::spawn(async move {
            let end = prepared.await?.get(&log.id()).copied();
            Ok(delete_records(&env, &requester, (&topic, &log), before.or(end)).await?)
        });
        Box::pin(async { task.await.unwrap_or_else(|_| Err(stopping().into())) })
    };
    Box::pin(join_all(trims.iter().map(begin_one)))
}

/// Empties a view if the trims empty its topic, and refuses them if their records would stay in it. Returns the ends of their logs.
///
/// The view comes first, so that a request that has failed halfway can be repeated.
async fn prepare_view(
    env: Arc<Env>,
    requester: Requester,
    view: Arc<Topic>,
    trims: Vec<Trim>,
) -> Result<Arc<BTreeMap<LogId, Offset>>, TrimFailure> {
    let view_log = &view.partitions[0];
    let _followed =
        losses::follow(&env, trims.iter().map(|trim| &trim.log).chain([view_log]).collect()).await;
    // In this order, the view loses no record that arrives meanwhile and stays in the topic.
    let view_bounds = view_log.bounds();
    let found = Vec::from_iter(trims.iter().map(|trim| (trim, trim.log.bounds())));
    if view_bounds.high_watermark < Offset::ZERO
        || found.iter().any(|(_, it)| it.high_watermark < Offset::ZERO)
    {
        return Err(AppendError::NotLeader.into());
    }
    let asks_for_records =
        found.iter().any(|(trim, it)| trim.before.is_none_or(|before| before > it.log_start));
    let empties_topic = found.iter().all(|(trim, it)| {
        trim.topic.partitions.len() == trims.len()
            && trim.before.is_none_or(|before| before == it.high_watermark)
    });
    if asks_for_records && view_bounds.log_start < view_bounds.high_watermark {
        if !empties_topic {
            return Err(TrimFailure::StaysInView(view.name.clone()));
        }
        delete_records(&env, &requester, (&view, view_log), Some(view_bounds.high_watermark)).await?;
    }
    Ok(Arc::new(found.iter().map(|(trim, it)| (trim.log.id(), it.high_watermark)).collect()))
}
