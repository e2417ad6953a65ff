//! Kafka's keys and values in `__consumer_offsets`. They have old versions, because many monitors know no newer ones.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::{BufMut, Bytes};
use ottla_storage::{OffsetRow, StoredGroup};

const OFFSET_KEY: i16 = 1;
const GROUP_KEY: i16 = 2;

/// The data of a `GroupMetadataValue` that has no columns in the store.
#[derive(Default)]
pub(crate) struct GroupMetadata {
    pub protocol: Option<Arc<str>>,
    pub leader: Option<Arc<str>>,
    /// By member id.
    pub members: BTreeMap<Arc<str>, MemberMetadata>,
}

#[derive(Default)]
pub(crate) struct MemberMetadata {
    pub rebalance_timeout: Option<Duration>,
    pub session_timeout: Option<Duration>,
    pub subscription: Bytes,
    pub assignment: Bytes,
}

pub(super) fn offset_key(group: &str, row: &OffsetRow) -> Vec<u8> {
    let mut out = versioned(OFFSET_KEY);
    put_text(&mut out, group);
    put_text(&mut out, &row.topic_name);
    out.put_i32(row.key.partition.0);
    out
}

/// Only version 1 has an expiry time. The requests that set one have no leader epoch.
pub(super) fn offset_value(row: &OffsetRow) -> Vec<u8> {
    let mut out = versioned(if row.expires_at.is_some() { 1 } else { 3 });
    out.put_i64(row.offset.0);
    if row.expires_at.is_none() {
        out.put_i32(row.leader_epoch.0);
    }
    put_text(&mut out, &row.metadata);
    out.put_i64(row.committed_at.0);
    if let Some(time) = row.expires_at {
        out.put_i64(time.0);
    }
    out
}

pub(super) fn group_key(group: &str) -> Vec<u8> {
    let mut out = versioned(GROUP_KEY);
    put_text(&mut out, group);
    out
}

/// `group` is `None` for a group that has only offsets.
pub(super) fn group_value(group: Option<&StoredGroup>, mut metadata: GroupMetadata) -> Vec<u8> {
    let row = group.map(|it| &it.row);
    let members = group.map_or(&[][..], |it| &it.members);
    let version = if members.iter().any(|member| member.instance_id.is_some()) { 3 } else { 1 };
    let mut out = versioned(version);
    put_text(&mut out, row.map_or("", |row| &row.protocol_type));
    out.put_i32(row.map_or(0, |row| row.epoch));
    put_optional_text(&mut out, metadata.protocol.as_deref());
    put_optional_text(&mut out, metadata.leader.as_deref());
    if version >= 3 {
        // The time of the last change of state is not stored.
        out.put_i64(-1);
    }
    out.put_i32(members.len() as i32);
    for row in members {
        let member = metadata.members.remove(&row.member_id).unwrap_or_default();
        put_text(&mut out, &row.member_id);
        if version >= 3 {
            put_optional_text(&mut out, row.instance_id.as_deref());
        }
        put_text(&mut out, &row.client_id);
        put_text(&mut out, &row.client_host);
        for timeout in [member.rebalance_timeout, member.session_timeout] {
            out.put_i32(timeout.map_or(-1, |it| i32::try_from(it.as_millis()).unwrap_or(i32::MAX)));
        }
        for bytes in [member.subscription, member.assignment] {
            out.put_i32(bytes.len() as i32);
            out.put_slice(&bytes);
        }
    }
    out
}

/// A subscription as a classic consumer writes it, with empty user data.
pub(crate) fn subscription(topics: &[Arc<str>]) -> Bytes {
    let mut out = versioned(0);
    out.put_i32(topics.len() as i32);
    topics.iter().for_each(|topic| put_text(&mut out, topic));
    out.put_i32(0);
    out.into()
}

/// An assignment as a classic consumer writes it, with empty user data.
pub(crate) fn assignment(topics: &BTreeMap<&str, Vec<i32>>) -> Bytes {
    let mut out = versioned(0);
    out.put_i32(topics.len() as i32);
    for (topic, partitions) in topics {
        put_text(&mut out, topic);
        out.put_i32(partitions.len() as i32);
        partitions.iter().for_each(|partition| out.put_i32(*partition));
    }
    out.put_i32(0);
    out.into()
}

fn versioned(version: i16) -> Vec<u8> {
    version.to_be_bytes().into()
}

/// Cuts off a text that is too long for the format.
fn put_text(out: &mut Vec<u8>, text: &str) {
    let len = text.floor_char_boundary(i16::MAX as usize);
    out.put_i16(len as i16);
    out.put_slice(&text.as_bytes()[..len]);
}

fn put_optional_text(out: &mut Vec<u8>, text: Option<&str>) {
    match text {
        Some(text) => put_text(out, text),
        None => out.put_i16(-1),
    }
}
