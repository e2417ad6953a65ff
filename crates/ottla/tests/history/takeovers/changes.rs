//! The clients that change topics, schemas, users, ACLs and committed offsets.

use std::{collections::BTreeMap, ops::RangeInclusive};

use ottla_protocol::{
    ErrorCode, Str,
    messages::{
        alter_user_scram_credentials::{
            AlterUserScramCredentialsRequest, ScramCredentialDeletion, ScramCredentialUpsertion,
        },
        delete_topics::DeleteTopicsRequest,
        join_group::{JoinGroupRequest, JoinGroupRequestProtocol},
        offset_commit::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic},
        offset_fetch::{OffsetFetchRequest, OffsetFetchRequestTopic},
        sync_group::SyncGroupRequest,
    },
};
use serde_json::{Value, json};

use super::{Client, insist, node::Addresses, records::Logs};
use crate::{
    history::{
        connection::{Failure, Outcome},
        run::Dice,
    },
    http::registry::schema_named,
};

/// The topic for which groups commit. It has two records.
pub const CONSUMED: &str = "consumed";

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Kind {
    Topic,
    Schema,
    User,
    Acl,
}

/// Creates things of each kind in turn, and deletes some. It repeats a change until that is acknowledged.
#[derive(Default)]
pub struct Admin {
    changes: usize,
    /// Whether each thing exists. The pending one is missing here.
    known: BTreeMap<(Kind, String), bool>,
    pending: Option<(Kind, String, bool)>,
}

/// Makes a first commit for a new group, and then a backward one.
#[derive(Default)]
pub struct Committer {
    groups: usize,
    /// The offsets that each group may have.
    possible: BTreeMap<String, RangeInclusive<i64>>,
}

/// The only member of a group, or a tool that resets its offsets.
pub struct Member {
    group: Str,
    id: Str,
    generation: i32,
}

impl Kind {
    const ALL: [Self; 4] = [Self::Topic, Self::Schema, Self::User, Self::Acl];

    /// An error that shows the wanted state counts as an acknowledgement, because a client takes it for one.
    pub fn set(self, at: Addresses, name: &str, exists: bool) -> Outcome {
        let (outcome, if_repeated) = match self {
            Self::Topic if exists => {
                (at.connect()?.create_topic(name, 1, &[]), ErrorCode::TOPIC_ALREADY_EXISTS)
            }
            Self::Topic => {
                let topic_names = vec![name.into()];
                let request = DeleteTopicsRequest { topic_names, timeout_ms: 30_000, ..Default::default() };
                let outcome = at.connect()?.call(5, request, |it| (it.responses[0].error_code, ()));
                (outcome, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
            }
            Self::User => {
                let request = user_change(name, exists);
                let outcome = at.connect()?.call(0, request, |it| (it.results[0].error_code, ()));
                (outcome, if exists { ErrorCode::NONE } else { ErrorCode::RESOURCE_NOT_FOUND })
            }
            Self::Schema if exists => {
                let path = format!("/registry/subjects/{name}/versions");
                return at.http("POST", &path, &schema_named(name)).map(drop);
            }
            Self::Schema => {
                return at.http("DELETE", &format!("/registry/subjects/{name}"), &Value::Null).map(drop);
            }
            Self::Acl => {
                let rule = json!({
                    "principal": "User:ann", "operation": "READ", "resource_type": "TOPIC", "pattern": "PREFIXED", "name": name
                });
                let method = if exists { "POST" } else { "DELETE" };
                return at.http(method, "/api/v1/permissions", &json!({"permissions": [rule]})).map(drop);
            }
        };
        match outcome {
            Err(Failure::Refused(code)) if code == if_repeated => Ok(()),
            outcome => outcome,
        }
    }

    fn names(self, at: Addresses) -> Outcome<Vec<Value>> {
        let list = match self {
            Self::Schema => {
                return Ok(at.http("GET", "/registry/subjects", &Value::Null)?.as_array().unwrap().clone());
            }
            Self::Topic => "topics",
            Self::User => "users",
            Self::Acl => "permissions",
        };
        let page = at.http("GET", &format!("/api/v1/{list}?limit=1000"), &Value::Null)?;
        Ok(page["items"].as_array().unwrap().iter().map(|item| item["name"].clone()).collect())
    }
}

impl Admin {
    fn next_change(&mut self, dice: &Dice) -> (Kind, String, bool) {
        self.changes += 1;
        let kind = Kind::ALL[self.changes % Kind::ALL.len()];
        let oldest = self.known.iter().find(|(key, exists)| key.0 == kind && **exists);
        match oldest.map(|(key, _)| key.clone()).filter(|_| dice.one_in(2)) {
            Some(key) => {
                self.known.remove(&key);
                (kind, key.1, false)
            }
            None => (kind, format!("thing{}", self.changes), true),
        }
    }
}

impl Client for Admin {
    fn step(&mut self, at: Addresses, dice: &Dice) -> Outcome {
        let (kind, name, exists) = self.pending.take().unwrap_or_else(|| self.next_change(dice));
        let outcome = kind.set(at, &name, exists);
        if outcome.is_ok() {
            self.known.insert((kind, name), exists);
        } else {
            self.pending = Some((kind, name, exists));
        }
        outcome
    }

    fn check(&self, at: Addresses, _: &Logs) {
        for kind in Kind::ALL {
            let names = insist(|| kind.names(at));
            for (key, exists) in self.known.iter().filter(|(key, _)| key.0 == kind) {
                assert_eq!(names.contains(&json!(key.1)), *exists, "whether {key:?} exists");
            }
        }
    }
}

impl Client for Committer {
    fn step(&mut self, at: Addresses, dice: &Dice) -> Outcome {
        self.groups += 1;
        let group = format!("group{}", self.groups);
        let member = if dice.one_in(3) { Member::tool(&group) } else { Member::join(at, &group)? };
        member.commit(at, 2)?;
        self.possible.insert(group.clone(), 1..=2);
        member.commit(at, 1)?;
        self.possible.insert(group, 1..=1);
        Ok(())
    }

    fn check(&self, at: Addresses, _: &Logs) {
        for (group, possible) in &self.possible {
            let offset = insist(|| committed(at, group));
            assert!(possible.contains(&offset), "{group} has the offset {offset}, not {possible:?}");
        }
    }
}

impl Member {
    pub fn tool(group: &str) -> Self {
        Self { group: group.into(), id: "".into(), generation: -1 }
    }

    pub fn join(at: Addresses, group: &str) -> Outcome<Self> {
        let mut connection = at.connect()?;
        let join = JoinGroupRequest {
            group_id: group.into(),
            session_timeout_ms: 60_000,
            rebalance_timeout_ms: 10_000,
            protocol_type: "test".into(),
            protocols: vec![JoinGroupRequestProtocol { name: "test".into(), ..Default::default() }],
            ..Default::default()
        };
        let (id, generation) =
            connection.call(3, join, |it| (it.error_code, (it.member_id, it.generation_id)))?;
        let sync = SyncGroupRequest {
            group_id: group.into(),
            generation_id: generation,
            member_id: id.clone(),
            ..Default::default()
        };
        connection.call(3, sync, |it| (it.error_code, ()))?;
        Ok(Self { group: group.into(), id, generation })
    }

    pub fn commit(&self, at: Addresses, committed_offset: i64) -> Outcome {
        let partitions = vec![OffsetCommitRequestPartition { committed_offset, ..Default::default() }];
        let request = OffsetCommitRequest {
            group_id: self.group.clone(),
            generation_id_or_member_epoch: self.generation,
            member_id: self.id.clone(),
            topics: vec![OffsetCommitRequestTopic {
                name: CONSUMED.into(),
                partitions,
                ..Default::default()
            }],
            ..Default::default()
        };
        at.connect()?.call(8, request, |it| (it.topics[0].partitions[0].error_code, ()))
    }
}

pub fn committed(at: Addresses, group: &str) -> Outcome<i64> {
    let topic =
        OffsetFetchRequestTopic { name: CONSUMED.into(), partition_indexes: vec![0], ..Default::default() };
    let request =
        OffsetFetchRequest { group_id: group.into(), topics: Some(vec![topic]), ..Default::default() };
    at.connect()?.call(7, request, |response| match response.topics.first().map(|it| &it.partitions[0]) {
        Some(found) => (found.error_code, found.committed_offset),
        None => (response.error_code, -1),
    })
}

/// Nobody signs in, so the password need not be hashed.
fn user_change(name: &str, exists: bool) -> AlterUserScramCredentialsRequest {
    if !exists {
        let deletion = ScramCredentialDeletion { name: name.into(), mechanism: 1, ..Default::default() };
        return AlterUserScramCredentialsRequest { deletions: vec![deletion], ..Default::default() };
    }
    let upsertion = ScramCredentialUpsertion {
        name: name.into(),
        mechanism: 1,
        iterations: 4096,
        salt: vec![1_u8; 16].into(),
        salted_password: vec![2_u8; 32].into(),
        ..Default::default()
    };
    AlterUserScramCredentialsRequest { upsertions: vec![upsertion], ..Default::default() }
}
