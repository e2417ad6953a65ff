//! OffsetFetch (9), versions 0 to 10: returns the committed offsets of groups, for the requested partitions
//! or for all (KIP-88). Version 0 reads from the same place as the others. For a partition without a
//! committed offset, it answers UNKNOWN_TOPIC_OR_PARTITION, as its clients expect.
//!
//! From version 8 on, a request may list several groups (KIP-709). From version 9 on, members of KIP-848
//! groups identify themselves. From version 10 on, topics are identified by id. The group id may be empty:
//! Kafka still supports this old habit. With `require_stable`, a partition gets UNSTABLE_OFFSET_COMMIT while an
//! open transaction has an offset for it (KIP-447).
//!
//! A partition without a commit may have an offset by [the broker's rules](ottla_engine::consumers::start_positions).
//! A commit in the [gap](ottla_storage::gaps) of a restore is answered as the gap's end, so that Kafka's tools show no false lag.
//!
//! Offsets come with the metadata that clients stored with them. To keep responses in proportion to requests,
//! each partition is answered once, and the size of a response is limited.

use std::collections::{HashMap, HashSet, hash_map::Entry};

use ottla_budget::RAISE_BUDGET;
use ottla_engine::{
    Topics,
    coordinator::{MemberEpoch, MemberId},
    groups::{FetchClaim, GroupError},
    lag::review::note_start,
    rules::{Operation, ResourceKind},
};
use ottla_protocol::{
    EncodeError, ErrorCode, Str,
    messages::offset_fetch::{
        OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
        OffsetFetchResponse, OffsetFetchResponseGroup, OffsetFetchResponsePartition,
        OffsetFetchResponsePartitions, OffsetFetchResponseTopic, OffsetFetchResponseTopics,
    },
};
use ottla_records::{Offset, PartitionIndex, TopicId};
use ottla_storage::{OffsetKey, OffsetRow, gaps::gaps_of};

use super::groups::code;
use crate::{
    context::{Call, Context, lacks_partitions},
    memory::ResponseMemory,
    reply::{Frame, Reply, frame},
};

/// The first version with an error code for the whole response.
const GROUP_ERROR_FROM: i16 = 2;
/// The first version in which a request may list several groups.
const SEVERAL_FROM: i16 = 8;
/// The first version in which topics are identified by id.
const BY_ID_FROM: i16 = 10;
/// The number of offsets to read at a time.
const PAGE: usize = 250;
/// The estimated size of a partition in the response, in bytes, without its metadata.
const PARTITION_BYTES: usize = 64;
/// A response is in memory twice while it is encoded.
const BUILDING_FACTOR: usize = 2;

pub(crate) fn handle(context: &Context, call: Call, request: OffsetFetchRequest) -> Reply {
    let context = context.clone();
    Reply::Later(Box::pin(answer(context, call, request)))
}

async fn answer(context: Context, call: Call, request: OffsetFetchRequest) -> Result<Frame, EncodeError> {
    let old = request.topics.iter().flatten().map(|topic| topic.partition_indexes.len());
    let new = request.groups.iter().flat_map(|group| group.topics.iter().flatten());
    let asked: usize = old.chain(new.map(|topic| topic.partition_indexes.len())).sum();
    let mut bytes = asked * BUILDING_FACTOR * PARTITION_BYTES;
    loop {
        let space = ResponseMemory::wait(context.broker(), &context.memory, bytes).await;
        let context = context.clone();
        let listed = HashSet::new();
        let require_stable = request.require_stable;
        let mut fetch = Fetch { context, call, bytes: 0, space: Some(space), listed, require_stable };
        let response = respond(&mut fetch, request.clone()).await;
        match fetch.space {
            Some(space) => return Ok(space.attach(frame(call.correlation_id, call.version, &response)?)),
            // The response holds nothing while it waits for more, and then begins again.
            None => bytes = 2 * bytes.max(BUILDING_FACTOR * fetch.bytes),
        }
    }
}

async fn respond(fetch: &mut Fetch, request: OffsetFetchRequest) -> OffsetFetchResponse {
    let call = fetch.call;
    let mut response = OffsetFetchResponse::default();
    if call.version >= SEVERAL_FROM {
        for group in request.groups {
            response.groups.extend(fetch.group(group).await);
        }
    } else {
        let topics = request.topics.map(|topics| topics.into_iter().map(new_topic).collect());
        let group = OffsetFetchRequestGroup {
            group_id: request.group_id,
            topics,
            ..OffsetFetchRequestGroup::default()
        };
        if let Some(group) = fetch.group(group).await {
            let partitions_say_it = call.version < GROUP_ERROR_FROM;
            response.error_code = if partitions_say_it { ErrorCode::NONE } else { group.error_code };
            response.topics = group.topics.into_iter().map(old_topic).collect();
        }
    }
    response
}

/// A request in progress.
struct Fetch {
    context: Context,
    call: Call,
    /// The size of the offsets so far.
    bytes: usize,
    /// Their memory. `None` if no more was free.
    space: Option<ResponseMemory>,
    /// Groups for which the response already lists all offsets.
    listed: HashSet<Str>,
    require_stable: bool,
}

/// Why the offsets of a group cannot be returned.
enum Failed {
    Group(GroupError),
    TooLarge,
    /// The response must be built again with more memory.
    NoMemory,
    /// The client lacks a permission.
    Denied(ErrorCode),
}

impl From<GroupError> for Failed {
    fn from(error: GroupError) -> Self {
        Self::Group(error)
    }
}

impl Fetch {
    /// The offsets of one group; `None` if the response already contains all of them.
    async fn group(&mut self, asked: OffsetFetchRequestGroup) -> Option<OffsetFetchResponseGroup> {
        let group_id = asked.group_id;
        let named = asked.member_id.is_some() || asked.member_epoch >= 0;
        let claim = named.then(|| FetchClaim {
            member_id: asked.member_id.as_deref().map(MemberId::from),
            epoch: MemberEpoch(asked.member_epoch),
        });
        let mut group = OffsetFetchResponseGroup { group_id, ..OffsetFetchResponseGroup::default() };
        let allowed = self.context.check(Operation::Describe, ResourceKind::Group, &group.group_id);
        let fetched = match (allowed, asked.topics) {
            (Err(denied), topics) => {
                group.topics = topics.unwrap_or_default().into_iter().map(unfetched).collect();
                Err(Failed::Denied(denied))
            }
            (Ok(()), Some(topics)) => self.some(&mut group, claim, topics).await,
            (Ok(()), None) if self.listed.insert(group.group_id.clone()) => self.all(&mut group, claim).await,
            (Ok(()), None) => return None,
        };
        if let Err(failed) = fetched {
            group.error_code = self.code(failed);
            if self.call.version < GROUP_ERROR_FROM {
                refuse(&mut group);
            } else {
                group.topics = Vec::new();
            }
        }
        Some(group)
    }

    /// Adds the offsets of the requested partitions.
    async fn some(
        &mut self,
        group: &mut OffsetFetchResponseGroup,
        claim: Option<FetchClaim>,
        asked: Vec<OffsetFetchRequestTopics>,
    ) -> Result<(), Failed> {
        let lacks = |topics: &Topics, it: &OffsetFetchRequestTopics| {
            let id = (self.call.version >= BY_ID_FROM).then_some(it.topic_id);
            lacks_partitions(topics, &it.name, id, it.partition_indexes.iter().copied())
        };
        // Another broker may have shown the client a new partition.
        self.context
            .broker()
            .controller()
            .look_for_topics(|topics| asked.iter().any(|it| lacks(topics, it)))
            .await;
        let mut places = HashMap::new();
        let topics = self.context.broker().topics();
        for topic in asked {
            let position = group.topics.len();
            group.topics.push(self.unfilled(&topics, topic, position, &mut places));
        }
        for (topic, partition) in
            self.unstable(&group.group_id).await?.iter().filter_map(|key| places.remove(key))
        {
            group.topics[topic].partitions[partition].error_code = ErrorCode::UNSTABLE_OFFSET_COMMIT;
        }
        let mut keys: Vec<OffsetKey> = places.keys().copied().collect();
        // A store reads fastest if the keys are sorted by topic.
        keys.sort();
        let mut rest = keys.as_slice();
        let mut commits = Vec::new();
        loop {
            let (page, behind) = rest.split_at(rest.len().min(PAGE));
            let rows =
                self.context.groups.fetch_offsets(&group.group_id, claim.clone(), page.to_vec()).await?;
            for row in rows.into_iter().map(|row| past_gap(&topics, row)) {
                self.count(PARTITION_BYTES + row.metadata.len())?;
                commits.extend((row.offset.0 >= 0).then_some((row.key, row.offset)));
                if let Some(&(topic, partition)) = places.get(&row.key) {
                    group.topics[topic].partitions[partition] = committed(row);
                }
            }
            if behind.is_empty() {
                break;
            }
            rest = behind;
        }
        keys.retain(|key| commits.binary_search_by_key(key, |it| it.0).is_err());
        let context = &self.context;
        if !keys.is_empty() {
            note_start(context.broker(), &group.group_id, context.fetcher(), keys.iter().copied());
            context
                .groups
                .note_ends(&group.group_id, keys, context.resets_by_topic(self.call.version))
                .await?;
        }
        // Such a member would go to the end without a fetch.
        if context.compares_commit_with_bounds() && context.session.joined_at(&group.group_id).is_some() {
            for (key, first) in context.groups.first_records_after(commits).await {
                if let Some(&(topic, partition)) = places.get(&key) {
                    group.topics[topic].partitions[partition] = OffsetFetchResponsePartitions {
                        committed_offset: first.0,
                        ..without_offset(key.partition.0, ErrorCode::NONE)
                    };
                }
            }
        }
        Ok(())
    }

    /// Creates a topic of the response without committed offsets. `places` records where the offset of each
    /// partition belongs.
    fn unfilled(
        &self,
        topics: &Topics,
        asked: OffsetFetchRequestTopics,
        position: usize,
        places: &mut HashMap<OffsetKey, (usize, usize)>,
    ) -> OffsetFetchResponseTopics {
        let by_id = self.call.version >= BY_ID_FROM;
        let check = |name: &str| self.context.check(Operation::Describe, ResourceKind::Topic, name);
        let topic = match by_id {
            true => match topics.with_id(TopicId(asked.topic_id.into())) {
                Some(topic) => check(&topic.name).map(|()| Some(topic)),
                None => Err(ErrorCode::UNKNOWN_TOPIC_ID),
            },
            false => check(&asked.name).map(|()| topics.named(&asked.name)),
        };
        let error_code = match topic {
            Err(error) => error,
            _ if self.call.version == 0 => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            _ => ErrorCode::NONE,
        };
        let topic = topic.ok().flatten();
        let mut partitions: Vec<OffsetFetchResponsePartitions> = Vec::new();
        for index in asked.partition_indexes {
            if let Some(topic) = topic {
                match places.entry(OffsetKey { topic: topic.id, partition: PartitionIndex(index) }) {
                    Entry::Occupied(_) => continue,
                    Entry::Vacant(entry) => drop(entry.insert((position, partitions.len()))),
                }
            }
            partitions.push(without_offset(index, error_code));
        }
        OffsetFetchResponseTopics {
            name: asked.name,
            topic_id: asked.topic_id,
            partitions,
            ..OffsetFetchResponseTopics::default()
        }
    }

    /// Adds all committed offsets of the group.
    async fn all(
        &mut self,
        group: &mut OffsetFetchResponseGroup,
        claim: Option<FetchClaim>,
    ) -> Result<(), Failed> {
        let unstable = self.unstable(&group.group_id).await?;
        let mut from = None;
        let mut last = None;
        loop {
            let groups = &self.context.groups;
            let page = groups.fetch_offset_page(&group.group_id, claim.clone(), from, PAGE).await?;
            let topics = self.context.broker().topics();
            for row in page.rows.into_iter().map(|row| past_gap(&topics, row)) {
                let is_next = last.is_none_or(|(topic, _)| topic != row.key.topic);
                if is_next {
                    let context = &self.context;
                    let visible =
                        context.allows_silently(Operation::Describe, ResourceKind::Topic, &row.topic_name);
                    last = Some((row.key.topic, visible));
                }
                if last.is_some_and(|(_, visible)| !visible) {
                    continue;
                }
                self.count(PARTITION_BYTES + row.metadata.len())?;
                if is_next {
                    group.topics.push(OffsetFetchResponseTopics {
                        name: Str::from(&*row.topic_name),
                        topic_id: row.key.topic.0.into(),
                        ..OffsetFetchResponseTopics::default()
                    });
                }
                if let Some(topic) = group.topics.last_mut() {
                    topic.partitions.push(match unstable.binary_search(&row.key) {
                        Ok(_) => without_offset(row.key.partition.0, ErrorCode::UNSTABLE_OFFSET_COMMIT),
                        Err(_) => committed(row),
                    });
                }
            }
            match page.next {
                Some(next) => from = Some(next),
                None => return Ok(()),
            }
        }
    }

    /// The partitions whose offsets the client must ask for again, sorted.
    async fn unstable(&self, group: &str) -> Result<Vec<OffsetKey>, GroupError> {
        if self.require_stable { self.context.groups.unstable_offsets(group).await } else { Ok(Vec::new()) }
    }

    /// Counts the bytes that offsets add to the response.
    fn count(&mut self, bytes: usize) -> Result<(), Failed> {
        let memory = &self.context.memory;
        self.bytes += bytes;
        if self.bytes > memory.plan.list_bytes_max {
            return Err(Failed::TooLarge);
        }
        self.space.take_if(|space| !space.try_grow(memory, BUILDING_FACTOR * self.bytes));
        if self.space.is_some() { Ok(()) } else { Err(Failed::NoMemory) }
    }

    fn code(&self, failed: Failed) -> ErrorCode {
        let broker = self.context.broker();
        match failed {
            Failed::Group(error) => match code(broker, "reading committed offsets", &error) {
                // Java's consumer before 3.9 gives up on this error. On NOT_COORDINATOR, it looks for the
                // coordinator again.
                ErrorCode::COORDINATOR_NOT_AVAILABLE => ErrorCode::NOT_COORDINATOR,
                code => code,
            },
            Failed::Denied(code) => code,
            Failed::NoMemory => ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
            // The client can ask for this group alone.
            Failed::TooLarge if self.listed.len() > 1 => ErrorCode::INVALID_REQUEST,
            Failed::TooLarge => {
                let why = format!(
                    "the response would exceed an eighth of the budget: request fewer partitions at a time, or {RAISE_BUDGET}"
                );
                broker.failures().refused_request("returning committed offsets", &why);
                ErrorCode::INVALID_REQUEST
            }
        }
    }
}

/// A topic of the response for a client that may not see the group.
fn unfetched(asked: OffsetFetchRequestTopics) -> OffsetFetchResponseTopics {
    let partition = |partition_index| OffsetFetchResponsePartitions {
        partition_index,
        ..OffsetFetchResponsePartitions::default()
    };
    OffsetFetchResponseTopics {
        name: asked.name,
        topic_id: asked.topic_id,
        partitions: asked.partition_indexes.into_iter().map(partition).collect(),
        ..OffsetFetchResponseTopics::default()
    }
}

fn without_offset(partition_index: i32, error_code: ErrorCode) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions { partition_index, committed_offset: -1, error_code, ..Default::default() }
}

fn past_gap(topics: &Topics, row: OffsetRow) -> OffsetRow {
    let log = topics.with_id(row.key.topic).and_then(|topic| topic.partition(row.key.partition.0));
    let offset = log.map_or(row.offset, |log| Offset(gaps_of(&**log).pass(row.offset.0)));
    OffsetRow { offset, ..row }
}

fn committed(row: OffsetRow) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index: row.key.partition.0,
        committed_offset: row.offset.0,
        committed_leader_epoch: row.leader_epoch.0,
        metadata: Some(row.metadata.into()),
        ..OffsetFetchResponsePartitions::default()
    }
}

/// Sets the error of the group in each partition, and removes all other data.
fn refuse(group: &mut OffsetFetchResponseGroup) {
    for partition in group.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        *partition = without_offset(partition.partition_index, group.error_code);
    }
}

fn new_topic(old: OffsetFetchRequestTopic) -> OffsetFetchRequestTopics {
    OffsetFetchRequestTopics {
        name: old.name,
        partition_indexes: old.partition_indexes,
        ..OffsetFetchRequestTopics::default()
    }
}

fn old_topic(topic: OffsetFetchResponseTopics) -> OffsetFetchResponseTopic {
    let partition = |new: OffsetFetchResponsePartitions| OffsetFetchResponsePartition {
        partition_index: new.partition_index,
        committed_offset: new.committed_offset,
        committed_leader_epoch: new.committed_leader_epoch,
        metadata: new.metadata,
        error_code: new.error_code,
        ..OffsetFetchResponsePartition::default()
    };
    OffsetFetchResponseTopic {
        name: topic.name,
        partitions: topic.partitions.into_iter().map(partition).collect(),
        ..OffsetFetchResponseTopic::default()
    }
}
