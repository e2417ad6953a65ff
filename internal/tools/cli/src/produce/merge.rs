//! Keeps a copy into a compacted topic from deleting a live key, or from bringing back its old value.
//!
//! The source can have a key in several partitions, whose lines arrive in any order. In the copy, they all share one partition.
//! So the rule of `ottla get` decides here: a tombstone deletes only the values of its own partition, and the newest value wins.

use std::{collections::HashMap, hash::BuildHasher};

use ottla_client::{Admin, Record};
use ottla_text::amounts::counted;
use serde_json::value::RawValue;

use super::{Flags, json_record, settings::Settings};
use crate::{
    failure::{Failure, Result},
    terminal,
};

/// The most live keys that the command remembers. They take about 200 MiB.
const KEYS_MAX: usize = 7_000_000;

/// Decides which lines of a copy are sent.
#[derive(Default)]
pub struct Merge {
    /// The timestamp and the source partition of each live key's value, by a hash of the source topic and the key.
    values: HashMap<u64, (i64, i32)>,
    has_unknown_keys: bool,
    skipped: usize,
}

impl Merge {
    /// `None` unless JSON lines leave their partitions for a compacted topic. Other topics get every line.
    pub async fn new(admin: &Admin, flags: &Flags) -> Option<Self> {
        if !flags.json || flags.keep_partition {
            return None;
        }
        Settings::of(admin, &flags.topic).await?.is_compacted?.then(Self::default)
    }

    /// Whether the record of this line must be sent.
    pub fn admits(&mut self, line: &[u8], record: &Record) -> Result<bool> {
        let (Some(key), Some(origin)) = (record.key.as_deref(), json_record::origin(line)) else {
            return Ok(true);
        };
        let id = self.values.hasher().hash_one((origin.topic.map(RawValue::get), key));
        let rank = (origin.timestamp, origin.partition);
        let has_value = record.value.is_some();
        match self.values.get(&id).copied() {
            Some(live) if live.1 != origin.partition && (!has_value || rank < live) => {
                self.skipped += 1;
                return Ok(false);
            }
            None if has_value && self.values.len() >= KEYS_MAX => self.has_unknown_keys = true,
            None if !has_value && self.has_unknown_keys => return Err(too_many_keys()),
            _ if has_value => {
                self.values.insert(id, rank);
            }
            _ => {
                self.values.remove(&id);
            }
        }
        Ok(true)
    }

    /// Explains why the topic has got fewer records than the input has lines.
    pub fn note_skipped(&self) {
        if self.skipped > 0 {
            let lines = counted(self.skipped, "line");
            terminal::note(&format!("Skipped {lines} whose key has its current value in another partition."));
        }
    }
}

fn too_many_keys() -> Failure {
    let why = format!(
        "the input has over {KEYS_MAX} keys, too many to tell if this tombstone would delete a live one"
    );
    Failure::usage(why).hint("Add --keep-partition, or copy the topic with `ottla mirror`.")
}
