//! Applies a base and its cuts to a new directory.

use std::{io, ops::Range, path::Path};

use ottla_records::{LeaderEpoch, LogId, Offset, TimestampMs};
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
    cuts::{Chain, Chunks, FileKind, Item, Target, steps::Steps},
};

/// The most holes that are remembered for the report. The restored logs have them all.
const HOLES_MAX: usize = 1000;

/// The last cut of a chain, with its steps. The directory has its state database, but none of the files in the catalog.
pub(super) struct RestoredMoment {
    pub(super) chain: Chain,
    pub(super) steps: Steps,
    /// The highest epoch and the ends of the logs in the last cut, without its steps.
    pub(super) in_cut: (LeaderEpoch, Vec<(LogId, Offset)>),
    pub(super) logs: RestoredLogs,
    pub(super) clock: Vec<u8>,
    pub(super) access: Option<AccessMark>,
    pub(super) holes: Vec<(LogId, Range<Offset>)>,
    /// Whether it is known to have everything that the original has acknowledged, or shown to a reader.
    pub(super) is_complete: bool,
}

impl RestoredMoment {
    pub(super) fn download(
        (environment, options): (&Environment, &Options),
        directory: &NewDirectory<'_>,
        bucket: &Bucket,
        (chain, target): (Chain, Target),
        progress: &Progress,
    ) -> Result<Self, RestoreError> {
        let steps = if target == Target::Newest { download_steps(bucket, &chain)? } else { Steps::default() };
        let step = progress.step("downloading the latest changes", chain.objects(), Unit::Objects);
        let mut checkpoint = Vec::new();
        let mut clock = Vec::new();
        let mut access = None;
        let mut logs = None;
        let mut holes = Vec::new();
        let mut in_cut = (LeaderEpoch::NONE, Vec::new());
        let mut chunks = SavedChain::open(directory, &chain, bucket);
        read_chain(
            bucket,
            (&chain, &steps),
            &mut chunks,
            &directory.state_file(),
            &|| step.add(1),
            &mut |item| {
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
                    Item::End(cut) if cut == chain.last() => in_cut = (logs.epoch(), logs.ends().collect()),
                    Item::End(_) | Item::File { .. } | Item::Pages(_) => {}
                }
                Ok(())
            },
        )?;
        drop(chunks);
        let logs = logs.ok_or_else(|| RestoreError::Invalid("its base is empty".into()))?;
        let access = access.map(|bytes| AccessMark::decode(&bytes));
        Ok(Self { chain, steps, in_cut, logs, clock, access, holes, is_complete: false })
    }

    pub(super) fn time(&self) -> TimestampMs {
        self.steps.last().map_or(self.chain.last().time, |step| step.time)
    }
}

/// The steps of the chain's last cut.
pub(super) fn download_steps(bucket: &Bucket, chain: &Chain) -> Result<Steps, RestoreError> {
    Steps::download(bucket, chain.last().id).map_err(|error| match RestoreError::from(error) {
        error if error.is_damage() => {
            RestoreError::Damaged { error: Box::new(error), earlier: chain.last().time }
        }
        error => error,
    })
}

/// Writes the state database of a chain and its steps into a file, and gives all other items to `each`.
pub(super) fn read_chain(
    bucket: &Bucket,
    (chain, steps): (&Chain, &Steps),
    chunks: Chunks<'_>,
    state_file: &Path,
    after_object: &dyn Fn(),
    each: &mut dyn FnMut(Item<'_>) -> io::Result<()>,
) -> Result<(), RestoreError> {
    let mut state = StateCopy::create(state_file).map_err(failed(state_file))?;
    let mut earlier = TimestampMs(chain.base.cut.time.0.saturating_sub(1));
    let mut apply = |item: Item<'_>| {
        match item {
            Item::Pages(pages) => return state.apply(pages).map_err(failed(state_file)),
            Item::End(cut) => earlier = cut.time,
            _ => {}
        }
        each(item).map_err(failed(state_file.parent().unwrap_or(state_file)))
    };
    match chain.read(chunks, after_object, &mut apply).and_then(|()| steps.read(&mut apply)) {
        Err(error) if !error.is_damage() => Err(error),
        Err(_) if matches!(chain.base.exists(bucket), Ok(false)) => Err(RestoreError::Expired),
        Err(error) => Err(RestoreError::Damaged { error: Box::new(error), earlier }),
        Ok(()) => state.finish().map_err(failed(state_file)),
    }
}
