//! Applies a base and its cuts to a new directory.

use std::{io, ops::Range, path::Path};

use ottla_records::{LogId, Offset, TimestampMs};
use ottla_storage::AccessMark;
use ottla_storage_local::{Environment, Options, capture::StateCopy, formats::RestoredLogs};

use super::{
    directory::NewDirectory,
    error::{RestoreError, failed},
    progress::{Progress, Unit},
    saved_chain::SavedChain,
};
use crate::{
    bucket::Bucket,
    cuts::{Chain, Chunks, FileKind, Item},
};

/// The most holes that are remembered for the report. The restored logs have them all.
const HOLES_MAX: usize = 1000;

/// The last cut of a chain. The directory has its state database, but none of the files in the catalog.
pub(super) struct RestoredMoment {
    pub(super) chain: Chain,
    pub(super) logs: RestoredLogs,
    pub(super) clock: Vec<u8>,
    pub(super) access: Option<AccessMark>,
    pub(super) holes: Vec<(LogId, Range<Offset>)>,
}

impl RestoredMoment {
    pub(super) fn download(
        (environment, options): (&Environment, &Options),
        directory: &NewDirectory<'_>,
        bucket: &Bucket,
        chain: Chain,
        progress: &Progress,
    ) -> Result<Self, RestoreError> {
        let step = progress.step("downloading the latest changes", chain.objects(), Unit::Objects);
        let mut checkpoint = Vec::new();
        let mut clock = Vec::new();
        let mut access = None;
        let mut logs = None;
        let mut holes = Vec::new();
        let mut chunks = SavedChain::open(directory, &chain, bucket);
        read_chain(bucket, &chain, &mut chunks, &directory.state_file(), &|| step.add(1), &mut |item| {
            if let Item::File { kind, at, bytes } = item {
                let file = match kind {
                    FileKind::Checkpoint => &mut checkpoint,
                    FileKind::Clock => &mut clock,
                    FileKind::Access => access.get_or_insert_with(Vec::new),
                };
                file.truncate(at as usize);
                file.extend_from_slice(bytes);
                return Ok(());
            }
            let logs = match &mut logs {
                Some(logs) => logs,
                none => none.insert(RestoredLogs::new(
                    (environment.disk.clone(), environment.random.clone()),
                    directory.path,
                    &std::mem::take(&mut checkpoint),
                    options.max_producers(),
                    environment.clock.wall(),
                )?),
            };
            match item {
                Item::LogStart { log, offset } => logs.raise_log_start(log, offset),
                Item::Batches { log, bytes } => logs.append(log, bytes)?,
                Item::Hole { log, offsets } => {
                    logs.append_hole(log, offsets.clone())?;
                    holes.extend((holes.len() < HOLES_MAX).then_some((log, offsets)));
                }
                Item::End(_) | Item::File { .. } | Item::Pages(_) => {}
            }
            Ok(())
        })?;
        drop(chunks);
        let logs = logs.ok_or_else(|| RestoreError::Invalid("its base is empty".into()))?;
        Ok(Self { chain, logs, clock, access: access.map(|bytes| AccessMark::decode(&bytes)), holes })
    }
}

/// Writes the state database of a chain into a file, and gives all other items to `each`.
pub(super) fn read_chain(
    bucket: &Bucket,
    chain: &Chain,
    chunks: Chunks<'_>,
    state_file: &Path,
    after_object: &dyn Fn(),
    each: &mut dyn FnMut(Item<'_>) -> io::Result<()>,
) -> Result<(), RestoreError> {
    let mut state = StateCopy::create(state_file).map_err(failed(state_file))?;
    let mut earlier = TimestampMs(chain.base.cut.time.0.saturating_sub(1));
    let read = chain.read(chunks, after_object, &mut |item| {
        match item {
            Item::Pages(pages) => return state.apply(pages).map_err(failed(state_file)),
            Item::End(cut) => earlier = cut.time,
            _ => {}
        }
        each(item).map_err(failed(state_file.parent().unwrap_or(state_file)))
    });
    match read {
        Err(error) if !error.is_damage() => Err(error),
        Err(_) if matches!(chain.base.exists(bucket), Ok(false)) => Err(RestoreError::Expired),
        Err(error) => Err(RestoreError::Damaged { error: Box::new(error), earlier }),
        Ok(()) => state.finish().map_err(failed(state_file)),
    }
}
