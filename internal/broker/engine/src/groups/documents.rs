//! Converts groups to rows of the state database and back.
//!
//! Data without a column of its own is stored as a JSON document with a version, so that people who open the
//! database can read it. Bytes that only clients understand are encoded as base64. If a document cannot be
//! read, the error names the group, and no value is guessed.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use base64::{Engine, prelude::BASE64_STANDARD_NO_PAD as BASE64};
use bytes::Bytes;
use ottla_coordinator::{
    Generation, GroupEpoch, InstanceId, MemberEpoch, MemberId,
    assignor::{Assignment, Assignor, Partitions, TopicPartition},
    classic, consumer,
    share::MemberProfile,
    streams,
};
use ottla_records::{PartitionIndex, TimestampMs, TopicId};
use ottla_storage::{GroupChange, GroupKind, GroupRow, MemberRow, StoredGroup};
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{DeserializeOwned, Error as _},
};
use thiserror::Error;

use crate::consumers::start_positions::Interests;

/// The version of the documents that are written.
const VERSION: u32 = 2;
/// The oldest version that is read. It only lacks some optional fields.
const FIRST_VERSION: u32 = 1;

#[derive(Clone, Debug, Error)]
#[error("the stored state of group '{group}' cannot be read: {what}")]
pub struct UnreadableGroup {
    pub group: Arc<str>,
    pub what: String,
}

#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    version: u32,
    #[serde(flatten)]
    content: T,
}

/// Bytes that only clients understand.
struct Opaque(Bytes);

impl Serialize for Opaque {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&BASE64.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Opaque {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        BASE64.decode(text).map(|bytes| Self(bytes.into())).map_err(D::Error::custom)
    }
}

fn write<T: Serialize>(content: T) -> Bytes {
    // This cannot fail: all keys are strings, and no type has a custom encoding that fails.
    serde_json::to_vec(&Versioned { version: VERSION, content }).unwrap_or_default().into()
}

fn read<T: DeserializeOwned>(document: &Bytes) -> Result<T, String> {
    let Versioned { version, content } =
        serde_json::from_slice(document).map_err(|error| error.to_string())?;
    if (FIRST_VERSION..=VERSION).contains(&version) {
        Ok(content)
    } else {
        Err(format!("it has version {version}, but this program supports only versions up to {VERSION}"))
    }
}

#[derive(Serialize, Deserialize)]
struct ClassicDocument {
    protocol: Option<Arc<str>>,
    leader: Option<Arc<str>>,
    /// Since version 2.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    rebalance_due: bool,
}

#[derive(Serialize, Deserialize)]
struct ClassicMemberDocument {
    session_timeout_ms: u64,
    rebalance_timeout_ms: u64,
    protocols: Vec<(Arc<str>, Opaque)>,
    assignment: Opaque,
}

#[derive(Serialize, Deserialize)]
struct ConsumerDocument {
    topics_hash: u64,
    assignment_epoch: i32,
    patterns: BTreeMap<Arc<str>, Vec<Arc<str>>>,
    /// When the last member left. In the row's `empty_since`, it would delay the expiry of offsets. Release 0.6 ignores it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    left_at: Option<i64>,
}

#[derive(Serialize, Deserialize)]
struct ConsumerMemberDocument {
    rack: Option<Arc<str>>,
    topics: Vec<Arc<str>>,
    pattern: Option<Arc<str>>,
    assignor: Option<String>,
    rebalance_timeout_ms: u64,
    target: BTreeMap<String, Vec<i32>>,
    epoch: i32,
    previous_epoch: i32,
    state: MemberStateDocument,
    assigned: BTreeMap<String, Vec<(i32, i32)>>,
    pending: BTreeMap<String, Vec<(i32, i32)>>,
    /// Additional data of a member that uses the classic protocol. Since version 2.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    classic: Option<ClassicInConsumerDocument>,
}

#[derive(Serialize, Deserialize)]
struct ClassicInConsumerDocument {
    session_timeout_ms: u64,
    protocols: Vec<(Arc<str>, Opaque)>,
}

fn protocols_document(protocols: &[classic::Protocol]) -> Vec<(Arc<str>, Opaque)> {
    protocols.iter().map(|own| (own.name.clone(), Opaque(own.metadata.clone()))).collect()
}

fn read_protocols(protocols: Vec<(Arc<str>, Opaque)>) -> Arc<[classic::Protocol]> {
    protocols.into_iter().map(|(name, metadata)| classic::Protocol { name, metadata: metadata.0 }).collect()
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum MemberStateDocument {
    Stable,
    UnrevokedPartitions,
    UnreleasedPartitions,
}

/// Converts a classic group to rows.
pub(super) fn classic_rows(
    id: &Arc<str>,
    stored: &classic::Stored,
    empty_since: Option<TimestampMs>,
) -> StoredGroup {
    let leader = stored.leader.as_ref().map(|leader| Arc::from(leader.as_str()));
    let member = |member: &classic::StoredMember| MemberRow {
        member_id: member.member_id.as_str().into(),
        instance_id: member.instance_id.as_ref().map(|instance| instance.as_str().into()),
        client_id: (*member.client_id).into(),
        client_host: (*member.client_host).into(),
        state: write(ClassicMemberDocument {
            session_timeout_ms: millis(member.session_timeout),
            rebalance_timeout_ms: millis(member.rebalance_timeout),
            protocols: protocols_document(&member.protocols),
            assignment: Opaque(member.assignment.clone()),
        }),
    };
    let mut members: Vec<MemberRow> = stored.members.iter().map(member).collect();
    members.sort_by(|one, other| one.member_id.cmp(&other.member_id));
    StoredGroup {
        row: GroupRow {
            id: id.clone(),
            kind: GroupKind::Classic,
            epoch: stored.generation.0,
            protocol_type: stored.protocol_type.as_deref().unwrap_or_default().into(),
            state: write(ClassicDocument {
                protocol: stored.protocol.clone(),
                leader,
                rebalance_due: stored.rebalance_due,
            }),
            empty_since,
        },
        members,
    }
}

/// The row of a group that never had members.
pub(super) fn bare_row(id: &Arc<str>) -> GroupRow {
    let state = write(ClassicDocument { protocol: None, leader: None, rebalance_due: false });
    GroupRow {
        id: id.clone(),
        kind: GroupKind::Classic,
        epoch: 0,
        protocol_type: String::new(),
        state,
        empty_since: None,
    }
}

/// The document of a group of any kind.
#[derive(Serialize, Deserialize)]
struct WithInterests<T> {
    interests: Option<T>,
    #[serde(flatten)]
    rest: serde_json::Map<String, serde_json::Value>,
}

/// Adds interests to a row that has none.
pub(super) fn with_interests(row: GroupRow, interests: &Interests) -> GroupRow {
    if interests.is_empty() {
        return row;
    }
    // This cannot fail: the row has been written or read as a JSON object.
    let add = |rest| serde_json::to_vec(&WithInterests { interests: Some(interests), rest });
    match serde_json::from_slice(&row.state).and_then(add) {
        Ok(state) => GroupRow { state: state.into(), ..row },
        Err(_) => row,
    }
}

/// Undoes [`with_interests`].
pub(super) fn split_interests(row: &GroupRow) -> Result<(GroupRow, Interests), UnreadableGroup> {
    let split = |WithInterests { interests, rest }: WithInterests<Interests>| {
        let state = if interests.is_some() { serde_json::to_vec(&rest)?.into() } else { row.state.clone() };
        Ok((GroupRow { state, ..row.clone() }, interests.unwrap_or_default()))
    };
    let document = serde_json::from_slice(&row.state).and_then(split);
    document.map_err(|error| UnreadableGroup { group: row.id.clone(), what: error.to_string() })
}

/// Restores a classic group from its rows.
pub(crate) fn read_classic(group: &StoredGroup) -> Result<classic::Stored, UnreadableGroup> {
    let unreadable = |what| UnreadableGroup { group: group.row.id.clone(), what };
    let document: ClassicDocument = read(&group.row.state).map_err(unreadable)?;
    let member = |row: &MemberRow| {
        let document: ClassicMemberDocument =
            read(&row.state).map_err(|what| unreadable(format!("member {}: {what}", row.member_id)))?;
        Ok(classic::StoredMember {
            member_id: row.member_id.clone().into(),
            instance_id: row.instance_id.clone().map(InstanceId::from),
            client_id: row.client_id.as_str().into(),
            client_host: row.client_host.as_str().into(),
            session_timeout: Duration::from_millis(document.session_timeout_ms),
            rebalance_timeout: Duration::from_millis(document.rebalance_timeout_ms),
            protocols: read_protocols(document.protocols),
            assignment: document.assignment.0,
        })
    };
    let protocol_type = &group.row.protocol_type;
    Ok(classic::Stored {
        generation: Generation(group.row.epoch),
        protocol_type: (!protocol_type.is_empty()).then(|| protocol_type.as_str().into()),
        protocol: document.protocol,
        leader: document.leader.map(MemberId::from),
        members: group.members.iter().map(member).collect::<Result<_, _>>()?,
        rebalance_due: document.rebalance_due,
    })
}

/// Converts a consumer group to its row, without its members.
pub(super) fn consumer_row(id: &Arc<str>, group: &consumer::ConsumerGroup, now: TimestampMs) -> GroupRow {
    let left_at = group.member_ids().next().is_none().then_some(now.0);
    let (row, assigned) = group.stored_group();
    let patterns =
        group.stored_patterns().map(|(pattern, topics)| (pattern.clone(), topics.to_vec())).collect();
    GroupRow {
        id: id.clone(),
        kind: GroupKind::Consumer,
        epoch: row.epoch.0,
        protocol_type: "consumer".into(),
        state: write(ConsumerDocument {
            topics_hash: row.topics_hash,
            assignment_epoch: assigned.0,
            patterns,
            left_at,
        }),
        empty_since: None,
    }
}

/// When the last member left a group of any kind. `None` if the row does not tell.
pub(crate) fn last_member_left_at(row: &GroupRow) -> Option<TimestampMs> {
    row.empty_since.or_else(|| read::<ConsumerDocument>(&row.state).ok()?.left_at.map(TimestampMs))
}

/// Converts a member of a consumer group to its row.
pub(super) fn consumer_member_row(id: &MemberId, member: consumer::StoredMember<'_>) -> MemberRow {
    let consumer::StoredMember { row, target, current } = member;
    MemberRow {
        member_id: id.as_str().into(),
        instance_id: row.instance_id.as_ref().map(|instance| instance.as_str().into()),
        client_id: (*row.client_id).into(),
        client_host: (*row.client_host).into(),
        state: write(ConsumerMemberDocument {
            rack: row.rack.clone(),
            topics: row.topics.clone(),
            pattern: row.pattern.clone(),
            assignor: row.assignor.map(|assignor| assignor.name().into()),
            rebalance_timeout_ms: millis(row.rebalance_timeout),
            target: topics_of(target.iter().map(|at| (at, at.partition.0))),
            epoch: current.epoch.0,
            previous_epoch: current.previous_epoch.0,
            state: match current.state {
                consumer::MemberState::Stable => MemberStateDocument::Stable,
                consumer::MemberState::UnrevokedPartitions => MemberStateDocument::UnrevokedPartitions,
                consumer::MemberState::UnreleasedPartitions => MemberStateDocument::UnreleasedPartitions,
            },
            assigned: epochs_of(&current.assigned),
            pending: epochs_of(&current.pending),
            classic: row.classic.as_ref().map(|classic| ClassicInConsumerDocument {
                session_timeout_ms: millis(classic.session_timeout),
                protocols: protocols_document(&classic.protocols),
            }),
        }),
    }
}

/// Restores a consumer group from its rows.
pub(crate) fn read_consumer(group: &StoredGroup) -> Result<consumer::Stored, UnreadableGroup> {
    let unreadable = |what| UnreadableGroup { group: group.row.id.clone(), what };
    let document: ConsumerDocument = read(&group.row.state).map_err(unreadable)?;
    let mut stored = consumer::Stored {
        group: consumer::GroupRow { epoch: GroupEpoch(group.row.epoch), topics_hash: document.topics_hash },
        assigned: GroupEpoch(document.assignment_epoch),
        patterns: document.patterns,
        ..consumer::Stored::default()
    };
    for row in &group.members {
        let wrong = |what: String| unreadable(format!("member {}: {what}", row.member_id));
        let id = MemberId::from(row.member_id.clone());
        let document: ConsumerMemberDocument = read(&row.state).map_err(wrong)?;
        let assignor = document
            .assignor
            .map(|name| Assignor::named(&name).ok_or_else(|| wrong(format!("unknown assignor '{name}'"))));
        let target: Vec<_> = partitions_of(document.target).collect::<Result<_, _>>().map_err(wrong)?;
        let target: Assignment = target.into_iter().map(|(topic, index)| at(topic, index)).collect();
        stored.targets.insert(id.clone(), target);
        let current = consumer::CurrentRow {
            epoch: MemberEpoch(document.epoch),
            previous_epoch: MemberEpoch(document.previous_epoch),
            state: match document.state {
                MemberStateDocument::Stable => consumer::MemberState::Stable,
                MemberStateDocument::UnrevokedPartitions => consumer::MemberState::UnrevokedPartitions,
                MemberStateDocument::UnreleasedPartitions => consumer::MemberState::UnreleasedPartitions,
            },
            assigned: with_epochs(document.assigned).map_err(wrong)?,
            pending: with_epochs(document.pending).map_err(wrong)?,
        };
        stored.currents.insert(id.clone(), current);
        let member = consumer::MemberRow {
            instance_id: row.instance_id.clone().map(InstanceId::from),
            rack: document.rack,
            client_id: row.client_id.as_str().into(),
            client_host: row.client_host.as_str().into(),
            topics: document.topics,
            pattern: document.pattern,
            assignor: assignor.transpose()?,
            rebalance_timeout: Duration::from_millis(document.rebalance_timeout_ms),
            classic: document.classic.map(|classic| consumer::ClassicMember {
                session_timeout: Duration::from_millis(classic.session_timeout_ms),
                protocols: read_protocols(classic.protocols),
            }),
        };
        stored.members.insert(id, member);
    }
    Ok(stored)
}

#[derive(Serialize, Deserialize)]
struct ShareDocument {}

#[derive(Serialize, Deserialize)]
struct ShareMemberDocument {
    rack: Option<Arc<str>>,
    topics: Vec<Arc<str>>,
}

pub(super) fn share_row(id: &Arc<str>, epoch: GroupEpoch, empty_since: Option<TimestampMs>) -> GroupRow {
    let kind = GroupKind::Share;
    let state = write(ShareDocument {});
    GroupRow { id: id.clone(), kind, epoch: epoch.0, protocol_type: kind.name().into(), state, empty_since }
}

pub(super) fn share_member_row(id: &MemberId, profile: &MemberProfile) -> MemberRow {
    MemberRow {
        member_id: id.as_str().into(),
        instance_id: None,
        client_id: (*profile.client_id).into(),
        client_host: (*profile.client_host).into(),
        state: write(ShareMemberDocument { rack: profile.rack.clone(), topics: profile.topics.clone() }),
    }
}

pub(super) fn read_share_members(
    group: &StoredGroup,
) -> Result<Vec<(MemberId, MemberProfile)>, UnreadableGroup> {
    let unreadable = |what| UnreadableGroup { group: group.row.id.clone(), what };
    let ShareDocument {} = read(&group.row.state).map_err(unreadable)?;
    let member = |row: &MemberRow| {
        let ShareMemberDocument { rack, topics } = read(&row.state).map_err(unreadable)?;
        let client_id = row.client_id.as_str().into();
        let client_host = row.client_host.as_str().into();
        Ok((row.member_id.clone().into(), MemberProfile { rack, client_id, client_host, topics }))
    };
    group.members.iter().map(member).collect()
}

pub(super) fn streams_row(
    id: &Arc<str>,
    group: &streams::StreamsGroup,
    empty_since: Option<TimestampMs>,
) -> GroupRow {
    let kind = GroupKind::Streams;
    let state = write(group.row());
    GroupRow {
        id: id.clone(),
        kind,
        epoch: group.epoch().0,
        protocol_type: kind.name().into(),
        state,
        empty_since,
    }
}

pub(super) fn streams_member_row(id: &MemberId, member: &streams::Member) -> MemberRow {
    MemberRow {
        member_id: id.as_str().into(),
        instance_id: member.client.instance_id.as_ref().map(|instance| instance.as_str().into()),
        client_id: (*member.client.id).into(),
        client_host: (*member.client.host).into(),
        state: write(&member.row),
    }
}

pub(super) fn read_streams_row(row: &GroupRow) -> Result<streams::GroupRow, String> {
    read(&row.state)
}

pub(super) fn read_streams_member(
    row: &MemberRow,
) -> Result<(MemberId, streams::Client, streams::MemberRow), String> {
    let document = read(&row.state).map_err(|what| format!("member {}: {what}", row.member_id))?;
    let client = streams::Client {
        instance_id: row.instance_id.clone().map(InstanceId::from),
        id: row.client_id.as_str().into(),
        host: row.client_host.as_str().into(),
    };
    Ok((row.member_id.clone().into(), client, document))
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn at(topic: TopicId, index: i32) -> TopicPartition {
    TopicPartition::new(topic, PartitionIndex(index))
}

/// Groups values of partitions by topic id.
fn topics_of<V>(partitions: impl Iterator<Item = (TopicPartition, V)>) -> BTreeMap<String, Vec<V>> {
    let mut topics: BTreeMap<String, Vec<V>> = BTreeMap::new();
    for (partition, value) in partitions {
        topics.entry(partition.topic.to_string()).or_default().push(value);
    }
    topics
}

fn epochs_of(partitions: &Partitions<MemberEpoch>) -> BTreeMap<String, Vec<(i32, i32)>> {
    topics_of(partitions.entries().map(|(partition, epoch)| (partition, (partition.partition.0, epoch.0))))
}

fn partitions_of<V>(topics: BTreeMap<String, Vec<V>>) -> impl Iterator<Item = Result<(TopicId, V), String>> {
    topics.into_iter().flat_map(|(topic, values)| {
        let id: Result<TopicId, String> =
            topic.parse().map_err(|error| format!("'{topic}' is not a topic id: {error}"));
        values.into_iter().map(move |value| id.clone().map(|id| (id, value)))
    })
}

fn with_epochs(topics: BTreeMap<String, Vec<(i32, i32)>>) -> Result<Partitions<MemberEpoch>, String> {
    partitions_of(topics)
        .map(|found| found.map(|(topic, (index, epoch))| (at(topic, index), MemberEpoch(epoch))))
        .collect()
}

/// The changes that replace all stored rows of a group.
pub(super) fn replace_rows(
    id: &Arc<str>,
    stored: &classic::Stored,
    empty_since: Option<TimestampMs>,
) -> Vec<GroupChange> {
    let StoredGroup { row, members } = classic_rows(id, stored, empty_since);
    vec![GroupChange::PutGroup(row), GroupChange::ReplaceMembers { group: id.clone(), members }]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(kind: GroupKind, group: &'static str, member: &'static str) -> StoredGroup {
        StoredGroup {
            row: GroupRow {
                id: "readers".into(),
                kind,
                epoch: 3,
                protocol_type: "consumer".into(),
                state: Bytes::from_static(group.as_bytes()),
                empty_since: None,
            },
            members: vec![MemberRow {
                member_id: "m".into(),
                instance_id: None,
                client_id: "client".into(),
                client_host: "host".into(),
                state: Bytes::from_static(member.as_bytes()),
            }],
        }
    }

    #[test]
    fn the_documents_of_streams_groups_keep_their_format() {
        let group = Bytes::from(concat!(
            r#"{"version":2,"topology":{"epoch":0,"subtopologies":[{"id":"0","sources":["a"],"repartition_sources":{},"#,
            r#""repartition_sinks":[],"changelogs":{"c":{"partitions":null,"replication_factor":3,"settings":{"k":"v"}}},"#,
            r#""copartitioned":[["a"]]}]},"assignment_epoch":7,"tasks":[4],"standbys":1,"shutdown_by":"m"}"#
        ));
        assert_eq!(write(read::<streams::GroupRow>(&group).unwrap()), group);
        let member = Bytes::from(concat!(
            r#"{"version":2,"process":"p","rack":null,"endpoint":{"host":"h","port":80},"tags":{},"target":{"0_3":"standby"},"#,
            r#""rebalance_timeout_ms":9,"epoch":6,"previous_epoch":5,"held":{"0_3":{"role":"active","since":5,"revoking":true}}}"#
        ));
        assert_eq!(write(read::<streams::MemberRow>(&member).unwrap()), member);
    }

    fn with_version_2(mut group: StoredGroup) -> StoredGroup {
        for state in group.members.iter_mut().map(|it| &mut it.state).chain([&mut group.row.state]) {
            *state = String::from_utf8_lossy(state).replace(r#""version":1"#, r#""version":2"#).into();
        }
        group
    }

    #[test]
    fn documents_of_version_1_are_read_and_written_as_version_2() {
        let classic = stored(
            GroupKind::Classic,
            r#"{"version":1,"protocol":"range","leader":"m"}"#,
            r#"{"version":1,"session_timeout_ms":10000,"rebalance_timeout_ms":60000,"protocols":[["range","AAE"]],"assignment":"AAE"}"#,
        );
        assert_eq!(
            classic_rows(&"readers".into(), &read_classic(&classic).unwrap(), None),
            with_version_2(classic)
        );

        let consumer = stored(
            GroupKind::Consumer,
            r#"{"version":1,"topics_hash":7,"assignment_epoch":3,"patterns":{}}"#,
            r#"{"version":1,"rack":null,"topics":["orders"],"pattern":null,"assignor":null,"rebalance_timeout_ms":60000,"target":{},"epoch":3,"previous_epoch":2,"state":"stable","assigned":{},"pending":{}}"#,
        );
        let read = read_consumer(&consumer).unwrap();
        let consumer = with_version_2(consumer);
        let group =
            consumer::ConsumerGroup::restore(read, consumer::ConsumerSettings::default(), Duration::ZERO);
        let member = group.stored_member(&"m".into()).unwrap();
        assert_eq!(consumer_row(&"readers".into(), &group, TimestampMs(0)), consumer.row);
        assert_eq!(consumer_member_row(&"m".into(), member), consumer.members[0]);
    }
}
