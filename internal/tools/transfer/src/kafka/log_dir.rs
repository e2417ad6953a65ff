//! One directory of `log.dirs` or `metadata.log.dir`, and its text files.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, ErrorKind, Read},
    path::{Path, PathBuf},
};

use ottla_engine::{PARTITIONS_MAX, validate};
use ottla_records::{Offset, TopicId};
use ottla_storage_tools::offline::failed;
use rustix::{
    fs::{FlockOperation, fcntl_lock},
    io::Errno,
};

use super::NUMBER_MAX;
use crate::{Result, TransferError};

/// The file with the ids of the cluster, the broker and the directory.
pub const META: &str = "meta.properties";
/// The file with the log start offsets that lie within a segment.
pub const LOG_STARTS: &str = "log-start-offset-checkpoint";
/// The file with the offsets before which the logs are durable.
pub(crate) const RECOVERY_POINTS: &str = "recovery-point-offset-checkpoint";
/// The file with the offsets before which Kafka has compacted the logs.
const CLEANED_ENDS: &str = "cleaner-offset-checkpoint";
/// The file with the topic id, in the directory of a partition.
pub const PARTITION_METADATA: &str = "partition.metadata";
/// The most bytes of a text file that are read.
const TEXT_MAX: u64 = 64 << 20;

/// A directory of a stopped Kafka.
pub struct LogDir {
    pub(crate) path: PathBuf,
    pub(crate) cluster_id: Option<String>,
    pub(crate) broker: i32,
    /// Whether the cluster's metadata is in ZooKeeper.
    pub(crate) uses_zookeeper: bool,
    /// By the name of the partition's directory.
    pub(crate) log_starts: BTreeMap<String, Offset>,
    /// By the name of the partition's directory.
    pub(crate) recovery_points: BTreeMap<String, Offset>,
    /// By the name of the partition's directory.
    pub(crate) cleaned_ends: BTreeMap<String, Offset>,
    _lock: Option<File>,
}

impl LogDir {
    pub fn open(path: &Path) -> Result<Self> {
        fs::read_dir(path).map_err(failed(path))?;
        let meta = read_text(&path.join(META))?;
        let broker = value(&meta, "node.id").or(value(&meta, "broker.id")).and_then(|id| id.parse().ok());
        let Some(broker) = broker else {
            return Err(TransferError::Refused(format!(
                "{} has no valid {META}: give the directories in Kafka's log.dirs",
                path.display()
            )));
        };
        Ok(Self {
            _lock: lock(path)?,
            path: path.into(),
            cluster_id: value(&meta, "cluster.id").filter(|id| validate(id).is_ok()).map(Into::into),
            broker,
            uses_zookeeper: value(&meta, "version") != Some("1"),
            log_starts: read_checkpoint(&path.join(LOG_STARTS))?,
            recovery_points: read_checkpoint(&path.join(RECOVERY_POINTS))?,
            // This file only explains gaps, so without it the import asks for consent.
            cleaned_ends: read_checkpoint(&path.join(CLEANED_ENDS)).unwrap_or_default(),
        })
    }

    /// The topic and the index of each partition. Directories that end in `-delete`, `-future` or `-stray` are none.
    pub(crate) fn partitions(&self) -> Result<Vec<(String, usize)>> {
        let parse = |name: &String| {
            let (topic, index) = name.rsplit_once('-')?;
            let index = index.parse().ok().filter(|index| *index < PARTITIONS_MAX)?;
            (validate(topic).is_ok() && self.path.join(name).is_dir()).then(|| (topic.into(), index))
        };
        Ok(names(&self.path)?.iter().filter_map(parse).collect())
    }
}

/// Fails if Kafka is using the directory. Java's locks are those of `fcntl`. An orderly stop removes the file.
pub(crate) fn lock(dir: &Path) -> Result<Option<File>> {
    let path = dir.join(".lock");
    let file = match open(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        file => file.map_err(failed(&path))?,
    };
    match fcntl_lock(&file, FlockOperation::NonBlockingLockShared) {
        Ok(()) => Ok(Some(file)),
        Err(Errno::AGAIN | Errno::ACCESS) => {
            Err(TransferError::Refused(format!("Kafka is using {}: stop it first", dir.display())))
        }
        Err(error) => Err(failed(&path)(error.into()).into()),
    }
}

/// The topic id in the directory of a partition. Kafka has written it since 2.8, before the first record.
pub fn topic_id(partition: &Path) -> Result<Option<TopicId>> {
    let text = read_text(&partition.join(PARTITION_METADATA))?;
    Ok(value(&text, "topic_id").and_then(|id| id.parse().ok()).filter(|id| *id != TopicId::ZERO))
}

/// The text of a checkpoint file with these entries, each of which ends with a line break.
pub(crate) fn checkpoint_text(entries: &str) -> String {
    format!("0\n{}\n{entries}", entries.lines().count())
}

/// The names in a directory, sorted.
pub(super) fn names(dir: &Path) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(dir).map_err(failed(dir))? {
        names.extend(entry.map_err(failed(dir))?.file_name().into_string());
    }
    names.sort();
    Ok(names)
}

/// Opens a regular file. Opening a pipe could wait forever.
pub(super) fn open(path: &Path) -> io::Result<File> {
    if fs::metadata(path)?.is_file() {
        File::open(path)
    } else {
        Err(io::Error::other("it is not a regular file"))
    }
}

pub(super) fn parse_offset(text: &str) -> Option<Offset> {
    text.parse().ok().filter(|offset| (0..=NUMBER_MAX).contains(offset)).map(Offset)
}

/// Empty if the file is missing.
fn read_text(path: &Path) -> Result<String> {
    let mut bytes = Vec::new();
    match open(path).and_then(|file| file.take(TEXT_MAX).read_to_end(&mut bytes)) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(failed(path)(error).into()),
        _ => Ok(String::from_utf8_lossy(&bytes).into()),
    }
}

fn value<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| Some(line.strip_prefix(name)?.trim_start().strip_prefix(['=', ':'])?.trim()))
}

fn read_checkpoint(path: &Path) -> Result<BTreeMap<String, Offset>> {
    let text = read_text(path)?;
    let mut offsets = BTreeMap::new();
    offsets.extend(text.lines().skip(2).filter_map(|line| {
        let (partition, offset) = line.rsplit_once(' ')?;
        Some((partition.replace(' ', "-"), parse_offset(offset)?))
    }));
    if text.is_empty() || text.lines().take(2).eq(["0", &offsets.len().to_string()]) {
        return Ok(offsets);
    }
    Err(TransferError::invalid(path, "it is no list of offsets"))
}
