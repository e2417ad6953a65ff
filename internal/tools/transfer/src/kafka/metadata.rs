//! The records of the metadata log (KIP-631), and the state that follows from them.
//!
//! A record's value has three varints (1, its type and its version), its fields in compact form, and its tagged fields.
//! Kafka defines them in `metadata/src/main/resources/common/metadata/`.

use std::collections::BTreeMap;

use ottla_engine::{acl_rows, validate};
use ottla_records::{LeaderEpoch, TopicId};
use ottla_storage::{AclRow, Random, SecurityRows, StoredSettings, UserRow};

use super::{
    EPOCH_MAX, NUMBER_MAX,
    fields::{
        Field::{self, Brokers, Compact, I8, I16, I32, I64, Uuid, Varint},
        Fields, encode,
    },
    security,
};

const TOPIC: usize = 2;
const PARTITION: usize = 3;
const CONFIG: usize = 4;
const PARTITION_CHANGE: usize = 5;
const REMOVE_TOPIC: usize = 9;
const DELEGATION_TOKEN: usize = 10;
const USER: usize = 11;
const FEATURE_LEVEL: usize = 12;
const QUOTA: usize = 14;
const PRODUCER_IDS: usize = 15;
const ACL: usize = 18;
const REMOVE_ACL: usize = 19;
const REMOVE_USER: usize = 22;
const BEGIN_TRANSACTION: usize = 23;
const END_TRANSACTION: usize = 24;
const ABORT_TRANSACTION: usize = 25;

const TOPIC_RESOURCE: i8 = 2;
const BROKER_RESOURCE: i8 = 4;
/// The `metadata.version` of an export: 3.9-IV0.
const METADATA_VERSION: i16 = 21;

/// The metadata of a cluster that an import needs.
#[derive(Default)]
pub struct Metadata {
    pub(crate) topics: BTreeMap<TopicId, Topic>,
    /// By the topic's name.
    pub(crate) topic_settings: BTreeMap<String, StoredSettings>,
    /// By the broker's id, which is empty for all brokers.
    pub(crate) broker_settings: BTreeMap<String, StoredSettings>,
    pub(crate) next_producer_id: i64,
    pub(crate) acls: BTreeMap<[u8; 16], AclRow>,
    /// By name and mechanism.
    pub(crate) users: BTreeMap<(String, i8), UserRow>,
    /// Whether there were quotas, delegation tokens, or settings of groups or client metrics.
    pub(crate) has_more: bool,
    /// The records of a transaction that has not ended (KIP-868).
    pending: Option<Vec<Vec<u8>>>,
}

/// A topic with a valid name.
pub(crate) struct Topic {
    pub(crate) name: String,
    pub(crate) partitions: BTreeMap<usize, Partition>,
}

/// The state of a partition.
#[derive(Default)]
pub(crate) struct Partition {
    pub(crate) leader_epoch: i32,
    /// The in-sync replicas, the eligible leaders (KIP-966), and the last known eligible leaders.
    candidates: [Vec<i32>; 3],
}

impl Partition {
    /// The brokers from which Kafka would elect the leader. Empty if that is unknown.
    pub(crate) fn in_sync(&self) -> &[i32] {
        self.candidates.iter().find(|it| !it.is_empty()).map_or(&[], |it| it)
    }

    /// Reads the tagged fields of a record. `tags` are those of the `candidates`, and `leader_tag` begins an epoch.
    fn read_tagged(
        &mut self,
        fields: &mut Fields<'_>,
        tags: [Option<usize>; 3],
        leader_tag: Option<usize>,
    ) -> Option<()> {
        fields.tagged(&mut |tag, mut field| {
            if let Some(at) = tags.iter().position(|it| *it == Some(tag))
                && !field.null()
            {
                self.candidates[at] = field.brokers()?;
            }
            self.leader_epoch = self.leader_epoch.saturating_add((Some(tag) == leader_tag).into());
            Some(())
        })?;
        (self.leader_epoch <= EPOCH_MAX).then_some(())
    }
}

impl Metadata {
    pub(crate) fn has_security(&self) -> bool {
        !self.users.is_empty() || !self.acls.is_empty()
    }

    /// Applies the value of the next record. `None` if it is invalid, or has a version that may mean something else.
    pub(super) fn apply(&mut self, value: &[u8]) -> Option<()> {
        let mut fields = Fields(value);
        let (1, kind, version) = (fields.varint()?, fields.varint()?, fields.varint()?) else { return None };
        match (kind, &mut self.pending) {
            (BEGIN_TRANSACTION, pending) => *pending = Some(Vec::new()),
            (ABORT_TRANSACTION, pending) => *pending = None,
            (END_TRANSACTION, pending) => pending.take()?.iter().try_for_each(|value| self.apply(value))?,
            (_, Some(pending)) => pending.push(value.into()),
            (_, None) => self.change(kind, version, &mut fields)?,
        }
        Some(())
    }

    fn change(&mut self, kind: usize, version: usize, fields: &mut Fields<'_>) -> Option<()> {
        match (kind, version) {
            (PARTITION | PARTITION_CHANGE, 3..)
            | (TOPIC | REMOVE_TOPIC | CONFIG | PRODUCER_IDS | ACL | REMOVE_ACL | USER | REMOVE_USER, 1..) => {
                return None;
            }
            (TOPIC, _) => {
                let name = fields.compact_string().filter(|name| validate(name).is_ok())?;
                self.topics.insert(TopicId(fields.array()?), Topic { name, partitions: BTreeMap::new() });
            }
            (REMOVE_TOPIC, _) => {
                self.topic_settings.remove(&self.topics.remove(&TopicId(fields.array()?))?.name);
            }
            (PARTITION | PARTITION_CHANGE, _) => {
                let index = fields.i32()?.try_into().ok()?;
                let partitions = &mut self.topics.get_mut(&TopicId(fields.array()?))?.partitions;
                if kind == PARTITION {
                    partitions.insert(index, read_partition(version, fields)?);
                } else {
                    partitions.get_mut(&index)?.read_tagged(fields, [Some(0), Some(6), Some(7)], Some(1))?;
                }
            }
            (CONFIG, _) => self.change_setting(fields)?,
            (PRODUCER_IDS, _) => {
                let _broker = fields.i32()?;
                let _broker_epoch = fields.i64()?;
                self.next_producer_id = fields.i64().filter(|id| *id <= NUMBER_MAX)?;
            }
            (ACL, _) => drop(self.acls.insert(fields.array()?, security::read_acl(fields)?)),
            (REMOVE_ACL, _) => drop(self.acls.remove(&fields.array::<16>()?)),
            (USER, _) => {
                let name = fields.compact_string()?;
                let mechanism = fields.i8()?;
                let user = security::read_user(&name, mechanism, fields)?;
                self.users.insert((name, mechanism), user);
            }
            (REMOVE_USER, _) => drop(self.users.remove(&(fields.compact_string()?, fields.i8()?))),
            (QUOTA | DELEGATION_TOKEN, _) => self.has_more = true,
            _ => {}
        }
        Some(())
    }

    fn change_setting(&mut self, fields: &mut Fields<'_>) -> Option<()> {
        let owners = match fields.i8()? {
            TOPIC_RESOURCE => &mut self.topic_settings,
            BROKER_RESOURCE => &mut self.broker_settings,
            _ => {
                self.has_more = true;
                return Some(());
            }
        };
        let settings = owners.entry(fields.compact_string()?).or_default();
        let name = fields.compact_string()?;
        if fields.null() {
            settings.remove(&name);
        } else {
            settings.insert(name, fields.compact_string()?);
        }
        Some(())
    }
}

fn read_partition(version: usize, fields: &mut Fields<'_>) -> Option<Partition> {
    let _replicas = fields.brokers()?;
    let in_sync = fields.brokers()?;
    let _removing = fields.brokers()?;
    let _adding = fields.brokers()?;
    let _leader = fields.i32()?;
    let leader_epoch = fields.i32()?;
    let _partition_epoch = fields.i32()?;
    if version >= 1 {
        let directories = fields.varint()?.checked_sub(1)?;
        fields.take(directories.checked_mul(16)?)?;
    }
    let mut partition = Partition { leader_epoch, candidates: [in_sync, Vec::new(), Vec::new()] };
    partition.read_tagged(fields, [None, Some(1), Some(2)], None)?;
    Some(partition)
}

/// The metadata records of a new cluster with one broker.
pub(crate) struct NewMetadata {
    pub(crate) values: Vec<Vec<u8>>,
    broker: i32,
    directory: TopicId,
    epoch: LeaderEpoch,
}

impl NewMetadata {
    /// All partitions will have this leader epoch, and lie in this directory of the broker.
    pub(crate) fn new(broker: i32, directory: TopicId, epoch: LeaderEpoch, next_producer_id: i64) -> Self {
        let values = vec![
            record(FEATURE_LEVEL, 0, &[Compact(b"metadata.version"), I16(METADATA_VERSION)]),
            record(PRODUCER_IDS, 0, &[I32(broker), I64(0), I64(next_producer_id.max(1))]),
        ];
        Self { values, broker, directory, epoch }
    }

    pub(crate) fn add_topic(
        &mut self,
        name: &str,
        id: TopicId,
        partitions: usize,
        settings: &StoredSettings,
    ) {
        let name = Compact(name.as_bytes());
        let id = Uuid(id.0);
        self.values.push(record(TOPIC, 0, &[name, id]));
        for (setting, value) in settings {
            let fields = [I8(TOPIC_RESOURCE), name, Compact(setting.as_bytes()), Compact(value.as_bytes())];
            self.values.push(record(CONFIG, 0, &fields));
        }
        // The controller elects the broker as soon as it has registered.
        let only = Brokers(&[self.broker]);
        let none = Brokers(&[]);
        let no_leader = I32(-1);
        let epoch = I32(self.epoch.0);
        let list_of_one = Varint(2);
        let directory = Uuid(self.directory.0);
        for index in (0..).take(partitions) {
            let fields =
                [I32(index), id, only, only, none, none, no_leader, epoch, I32(0), list_of_one, directory];
            self.values.push(record(PARTITION, 1, &fields));
        }
    }

    /// Adds the users and ACLs. `None` if a row is invalid.
    pub(crate) fn add_security(&mut self, rows: &SecurityRows, random: &dyn Random) -> Option<()> {
        for user in &rows.users {
            self.values.push(record(USER, 0, &security::user_fields(user)?));
        }
        for acl in acl_rows::permissions(&rows.acls) {
            self.values.push(record(ACL, 0, &security::acl_fields(random.next_16(), acl)?));
        }
        Some(())
    }
}

/// The value of a record without tagged fields.
fn record(kind: usize, version: usize, fields: &[Field<'_>]) -> Vec<u8> {
    encode(&[&[Varint(1), Varint(kind), Varint(version)], fields, &[Varint(0)]].concat())
}
