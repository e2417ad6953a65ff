//! Opens one topic of the copy for reading. It is a takeover without a claim, and without a download of segments.

use std::{path::Path, sync::Arc};

use ottla_storage::{ORDER_TOPIC, ORDER_VIEW, TopicRow, TopicState, mirroring::MIRROR_STATE};
use ottla_storage_local::{Environment, LocalStorage, Options, StateDb, bucket::RemoteOptions};
use ottla_storage_state::AdoptingDb;

use super::{Restore, RestoreError, RestoreOptions, Restored, progress::patient};
use crate::{bucket::Bucket, source::remote_options};

pub struct OpenTopic {
    /// It reads segments from the bucket, and never writes there. Its topic has no settings, and it has no users.
    pub storage: LocalStorage,
    /// The topic as it was, with its settings.
    pub row: TopicRow,
    /// Its view, if it is ordered.
    pub view: Option<TopicRow>,
    pub restored: Restored,
}

/// Fills an empty directory, which is of no use afterwards. Returns `None` if the moment has no topic of this name.
pub fn open_topic(
    environment: Environment,
    dir: &Path,
    options: &Options,
    bucket: &Bucket,
    restore: &RestoreOptions,
    name: &str,
) -> Result<Option<OpenTopic>, RestoreError> {
    let bucket = &patient(bucket, &restore.progress);
    let (run, moment) = Restore::begin((&environment, options), dir, bucket, restore)?;
    let topics = StateDb::read_topics(&run.directory.state_file())?;
    let named = |name: &str| topics.iter().find(|it| it.state == TopicState::Live && it.name == name);
    let Some(mut row) = named(name).cloned() else { return Ok(None) };
    // No client may set this.
    row.settings.remove(MIRROR_STATE);
    // The open transactions of a view end together with those of its ordered topic.
    let partner = [ORDER_VIEW, ORDER_TOPIC].iter().find_map(|it| named(row.settings.get(*it)?));
    let view = row.settings.get(ORDER_VIEW).and(partner).cloned();
    let kept = Vec::from_iter(partner.into_iter().chain([&row]).map(|it| it.id));
    AdoptingDb::of_copy(run.directory.state_file())?.keep_only(&kept)?;
    let claim = moment.chain.last().id.claim;
    let restored = run.finish(moment, Some(claim))?;
    // This unlocks the directory.
    drop(run);
    let storage = open_without_downloads(environment, dir, options, bucket)?;
    Ok(Some(OpenTopic { storage, row, view, restored }))
}

/// Opens a restored directory, whose remote files stay in the bucket.
pub(super) fn open_without_downloads(
    environment: Environment,
    dir: &Path,
    options: &Options,
    bucket: &Bucket,
) -> Result<LocalStorage, RestoreError> {
    // A broker's short time limit would let every read fail on a slow link.
    let remote = RemoteOptions { source: Arc::new(bucket.clone()), ..remote_options(bucket) };
    let storage = LocalStorage::open_with_bucket(environment, dir, options, Some(remote))?;
    storage.logs().remote_files().iter().for_each(|files| files.stop_downloads());
    Ok(storage)
}
