//! Deletes topics with their logs and committed offsets.

use std::{collections::HashSet, sync::Arc};

use futures_util::future::join_all;
use ottla_records::TopicId;

use super::{Catalog, DeleteError, TopicOutcome};
use crate::{
    Requester, Topic,
    topics::{deletion_log::log_deleted_topic, losses},
};

/// For how many topics offsets are deleted at a time. Each searches the groups, and delays their commits.
const OFFSET_DELETIONS_AT_ONCE: usize = 16;

impl Catalog {
    /// Those of these topics that may be deleted, with their views.
    pub(crate) fn deletable(&self, ids: &[TopicId]) -> Vec<Arc<Topic>> {
        let known = self.topics();
        let mut topics = Vec::new();
        for topic in ids.iter().flat_map(|id| self.check_delete(*id)) {
            topics.extend([&topic].into_iter().chain(known.view_of(&topic)).cloned());
        }
        topics
    }

    /// Returns an outcome for each id, and the deleted topics with their views.
    pub(crate) async fn delete_batch(
        &self,
        ids: &[TopicId],
        requester: &Requester,
    ) -> (Vec<TopicOutcome<DeleteError>>, Vec<Arc<Topic>>) {
        let known = self.topics();
        let mut seen = HashSet::new();
        let with_view =
            |topic: &Arc<Topic>| Vec::from_iter([topic].into_iter().chain(known.view_of(topic)).cloned());
        let marking = join_all(ids.iter().map(|&id| {
            let checked = if seen.insert(id) { self.check_delete(id) } else { Err(DeleteError::Unknown) };
            async move {
                let topic = checked?;
                self.env
                    .storage
                    .topics()
                    .mark_all_deleting(with_view(&topic).iter().map(|it| it.id).collect())
                    .await?;
                with_view(&topic).iter().for_each(|it| log_deleted_topic(it, requester));
                Ok(topic)
            }
        }));
        let mut outcomes = marking.await;
        let deleted: Vec<_> = outcomes.iter().flatten().flat_map(with_view).collect();
        // A client may list a view beside its topic.
        for (id, outcome) in
            ids.iter().zip(&mut outcomes).filter(|(_, it)| matches!(it, Err(DeleteError::View(_))))
        {
            if let Some(view) = deleted.iter().find(|it| it.id == *id) {
                *outcome = Ok(view.clone());
            }
        }
        drop(known);
        if !deleted.is_empty() {
            self.env.note_deleted(&deleted);
            self.publish(|topics| deleted.iter().for_each(|topic| topics.remove(topic.id)));
            losses::remember_deleted(&self.env, &deleted).await;
            self.delete_contents(&deleted).await;
        }
        (outcomes, deleted)
    }

    fn check_delete(&self, id: TopicId) -> TopicOutcome<DeleteError> {
        if !self.env.settings().delete_topics {
            return Err(DeleteError::SwitchedOff);
        }
        let topics = self.topics();
        if self.is_reserved(id) {
            return Err(DeleteError::Internal);
        }
        let topic = topics.with_id(id).ok_or(DeleteError::Unknown)?;
        topics.check_deletion_protection(topic)?;
        match topics.viewed_by(topic) {
            Some(ordered) => Err(DeleteError::View(ordered.name.to_string())),
            None => Ok(topic.clone()),
        }
    }

    /// Deletes the logs and committed offsets of deleted topics. If a step fails, it is repeated later: logs
    /// are removed at the next start, and offsets by the next check for expired ones.
    async fn delete_contents(&self, topics: &[Arc<Topic>]) {
        let storage = &self.env.storage;
        let logs: Vec<_> =
            topics.iter().flat_map(|topic| &topic.partitions).map(|log| storage.delete_log(log)).collect();
        for deleted in logs {
            if let Err(error) = deleted.await {
                self.env.failures.task_failed("removing the files of a deleted topic", &error);
                break;
            }
        }
        for topics in topics.chunks(OFFSET_DELETIONS_AT_ONCE) {
            let deleting =
                join_all(topics.iter().map(|topic| storage.groups().delete_offsets_of_topic(topic.id)));
            if let Some(error) = deleting.await.into_iter().find_map(Result::err) {
                self.env.failures.failed("deleting the offsets of a deleted topic", &error);
            }
        }
    }
}
