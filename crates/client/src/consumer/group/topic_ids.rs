//! Keeps the offsets of a deleted topic away from a new topic with its name.
//!
//! Only the newest brokers take commits by topic id. Otherwise the client asks the coordinator which topics have the names now.

use std::{collections::BTreeMap, sync::Arc};

use ottla_protocol::{
    ErrorCode,
    messages::metadata::{MetadataRequest, MetadataRequestTopic},
};

use crate::{consumer::partition::NO_ID, coordinator::Coordinator, error::Error};

/// The first version of Metadata that can forbid the creation of topics.
pub(super) const NO_CREATION_FROM: i16 = 4;

/// The ids that some topics must have in a commit.
pub(super) struct TopicIds {
    ids: BTreeMap<Arc<str>, Result<[u8; 16], ErrorCode>>,
    /// Whether the ids are those of the offsets, so that the commit must carry them. Otherwise they come from the coordinator.
    pub(super) are_unchecked: bool,
}

impl TopicIds {
    /// Like [`ask`](Self::ask), but sends no request if the coordinator can check the ids in the commit.
    pub(super) async fn for_commit(
        coordinator: &Coordinator,
        topics: &[(Arc<str>, [u8; 16])],
    ) -> Result<Self, Error> {
        let ids: BTreeMap<_, _> = topics.iter().map(|(name, id)| (name.clone(), Ok(*id))).collect();
        // A commit has one id for all partitions of a topic.
        let is_known = |(name, id): &(Arc<str>, [u8; 16])| *id != NO_ID && ids.get(name) == Some(&Ok(*id));
        if coordinator.commits_by_id() && topics.iter().all(is_known) {
            return Ok(Self { ids, are_unchecked: true });
        }
        Self::ask(coordinator, topics).await
    }

    /// Asks once for the topics with these names. A topic whose old id is unknown needs no request.
    pub(super) async fn ask(
        coordinator: &Coordinator,
        topics: &[(Arc<str>, [u8; 16])],
    ) -> Result<Self, Error> {
        let names = topics.iter().filter(|(_, id)| *id != NO_ID).map(|(name, _)| name.clone());
        let mut ids: BTreeMap<_, _> =
            names.map(|name| (name, Err(ErrorCode::UNKNOWN_SERVER_ERROR))).collect();
        if ids.is_empty() {
            return Ok(Self { ids, are_unchecked: false });
        }
        let request = describe(ids.keys());
        for told in coordinator.ask(NO_CREATION_FROM, |_| request.clone(), |_| ErrorCode::NONE).await?.topics
        {
            if let Some(id) = told.name.as_deref().and_then(|name| ids.get_mut(name)) {
                let told_id = *told.topic_id.as_bytes();
                *id = if told.error_code.is_none() || told_id != NO_ID {
                    Ok(told_id)
                } else {
                    Err(told.error_code)
                };
            }
        }
        Ok(Self { ids, are_unchecked: false })
    }

    /// Fails if one of these names no longer belongs to the topic with that id.
    pub(super) fn confirm(&self, topics: &[(Arc<str>, [u8; 16])]) -> Result<(), Error> {
        topics.iter().filter_map(|(name, id)| self.check(name, *id)).collect()
    }

    /// Whether offsets of the topic with this id may be committed under this name. `None` if that was not asked.
    pub(super) fn check(&self, name: &Arc<str>, id: [u8; 16]) -> Option<Result<(), Error>> {
        if self.are_unchecked {
            return (self.ids.get(name) == Some(&Ok(id))).then_some(Ok(()));
        }
        if id == NO_ID {
            return Some(Ok(()));
        }
        Some(match *self.ids.get(name)? {
            Ok(now) if now == id || now == NO_ID => Ok(()),
            Ok(_) => Err(replaced_topic(name)),
            Err(code) => {
                Err(Error::refused(code, &format!("committing offsets of topic {name}"), None)
                    .about(name, None))
            }
        })
    }
}

/// The error for offsets of a topic whose name another one has now.
pub(super) fn replaced_topic(name: &Arc<str>) -> Error {
    let why = "they belong to an earlier topic with this name";
    Error::refused(ErrorCode::UNKNOWN_TOPIC_ID, &format!("committing offsets of topic {name}"), Some(why))
        .about(name, None)
}

/// A request for the metadata of these topics that creates none of them.
pub(super) fn describe<'a>(topics: impl Iterator<Item = &'a Arc<str>>) -> MetadataRequest {
    let topic = |name: &Arc<str>| MetadataRequestTopic { name: Some((&**name).into()), ..Default::default() };
    MetadataRequest {
        topics: Some(topics.map(topic).collect()),
        allow_auto_topic_creation: false,
        ..Default::default()
    }
}
