//! Chooses the server of the database that the bucket belongs to. The others are standbys, former primaries or copies.

use std::{sync::Arc, time::Duration};

use ottla_storage_objects::is_busy;
use tokio::time::timeout;

use super::{
    JoinError, Previous,
    owner::{self, Note, objection},
    restore::{may_be_backup, note_lost_records},
    standby::check_standby,
    token::check_at_start,
};
use crate::{
    candidates::ask_in_turn,
    identity,
    mark::{INTERVAL, Mark, Standing},
    membership::Member,
    meta::{Fact, Lost, Meta},
    objects::{IncarnationId, ObjectError},
};

/// If its database lacks the mark, a broker takes over only after the mark has stayed the same for this long.
const STILL_IF_OUTDATED: Duration = INTERVAL.saturating_mul(5);
/// It waits this long if its database has the mark, but lists only brokers without connections.
const STILL_IF_DESERTED: Duration = INTERVAL.saturating_mul(3);
/// How long a running broker waits for the bucket when it joins again.
const BUCKET_MAX: Duration = Duration::from_secs(2);
/// How often a start tries a busy store. That takes about 12 s.
const BUSY_ATTEMPTS: usize = 16;

/// A server that an incarnation may join.
pub(super) struct Chosen {
    pub(super) meta: Connected,
    /// `None` if there is no bucket, or if it does not answer a running broker.
    pub(super) mark: Option<Mark>,
    /// Whether the database lacks the mark, because it was restored or has lost commits.
    pub(super) is_outdated: bool,
    /// Whether it may lack records that this broker has acknowledged. The broker then stops after it has taken over.
    pub(super) must_stop: bool,
}

/// The connections of an incarnation that has not joined yet. They close when this is dropped.
pub(super) struct Connected(Option<Arc<dyn Meta>>);

impl Connected {
    pub(super) fn get(&self) -> Arc<dyn Meta> {
        self.0.clone().expect("only `keep` takes the connections")
    }

    /// Leaves the connections open.
    pub(super) fn keep(mut self) {
        self.0 = None;
    }
}

impl Drop for Connected {
    fn drop(&mut self) {
        self.0.iter().for_each(|meta| meta.close());
    }
}

/// A server that takes writes.
struct Primary {
    server: usize,
    connected: Connected,
    standing: Standing,
    has_lost_records: bool,
}

impl Primary {
    fn is_current(&self) -> bool {
        self.standing == Standing::Current && !self.has_lost_records
    }
}

/// The result of asking all servers.
enum Found {
    Current(Connected),
    /// Each primary lacks the mark, or commits of the previous incarnation.
    Outdated {
        /// The one that is least behind.
        primary: Connected,
        standing: Standing,
        has_lost_records: bool,
        /// Why a server did not answer, if one did not.
        silence: Option<Lost>,
    },
}

/// Connects to the right server. `first` is the one to try first, and moves on with each attempt.
pub(super) async fn choose(
    member: &Member,
    id: IncarnationId,
    previous: Option<Previous>,
    first: &mut usize,
) -> Result<Chosen, JoinError> {
    let mut mark = match previous {
        _ if member.bucket.is_database() => None,
        // An error of the database is the more likely one, and is reported first.
        None => match read_at_start(member).await {
            Ok(mark) => Some(mark),
            Err(error) => {
                member.database.connect(id).await?.close();
                return Err(error.into());
            }
        },
        Some(_) if member.bucket.is_failing() => None,
        Some(_) => match timeout(BUCKET_MAX, Mark::read(&member.bucket, 2)).await {
            Ok(Err(error @ ObjectError::Key(_))) => return Err(error.into()),
            read => read.ok().and_then(Result::ok),
        },
    };
    let mut changes = 0;
    loop {
        let has_changed = changes > 0;
        let found = find(member, id, mark.as_ref(), previous, first).await?;
        // This comes before the check of the token, which a former primary may lack.
        if let Found::Outdated { silence: Some(silence), standing, .. } = &found
            && (has_changed || *standing == Standing::Unaware)
        {
            return Err(Lost(
                format!(
                    "the host that takes writes lacks the cluster's latest commits, so it may be a former primary. If you have \
                     restored it, name only that host. Another host has failed: {silence}"
                )
                .into(),
            )
            .into());
        }
        let (Found::Current(connected) | Found::Outdated { primary: connected, .. }) = &found;
        if previous.is_none() {
            check_at_start(member, &*connected.get()).await?;
            if !member.options.accepts_unclean_failover {
                check_standby(&*member.database, &*connected.get()).await?;
            }
        }
        let (meta, is_outdated, still_for) = match found {
            Found::Current(meta) if previous.is_none() && member.bucket.is_database() => {
                let is_outdated = may_be_backup(member, &*meta.get()).await?;
                (meta, is_outdated, Duration::ZERO)
            }
            // A running broker still has the same URL, so it need not check for a fresh copy.
            Found::Current(meta) if previous.is_some() || !is_deserted(&*meta.get()).await? => {
                (meta, false, Duration::ZERO)
            }
            Found::Current(meta) => (meta, false, STILL_IF_DESERTED),
            // Without a mark, the next process would not know of the loss.
            Found::Outdated { primary, standing, has_lost_records, .. } if member.bucket.is_database() => {
                if has_lost_records {
                    note_lost_records(&*primary.get()).await;
                }
                let must_stop = has_lost_records || standing == Standing::Unaware;
                return Ok(Chosen { meta: primary, mark, is_outdated: true, must_stop });
            }
            Found::Outdated { primary, has_lost_records: true, .. } => {
                note_lost_records(&*primary.get()).await;
                return Err(JoinError::Rollback);
            }
            Found::Outdated { .. } if mark.is_none() => {
                return Err(Lost(
                    "without the bucket, nothing tells whether this server is the right one".into(),
                )
                .into());
            }
            Found::Outdated { .. } if has_changed => return Err(JoinError::OtherCopy),
            Found::Outdated { primary, .. } => (primary, true, STILL_IF_OUTDATED),
        };
        // A running broker follows a failover unasked, unless another copy has been given the bucket.
        let needs_check = mark.is_some() && (previous.is_none() || is_outdated);
        // If the database has each new mark, its own brokers are using the bucket. The first change may be a late write.
        let objection = if needs_check && changes < 2 {
            objection(&member.bucket, &*member.database, &*meta.get(), is_outdated).await?
        } else {
            None
        };
        let still_for = if objection.is_some() { STILL_IF_OUTDATED } else { still_for };
        if !still_for.is_zero() && !has_changed {
            tracing::info!(
                "waiting up to {still_for:?}, to see whether brokers of another copy of the database use this bucket"
            );
        }
        if let Some(seen) = &mark {
            if let Some(new) = seen.await_change(&member.bucket, still_for).await? {
                mark = Some(new);
                changes += 1;
                continue;
            }
            if let Some(why) = objection {
                let code = seen.takeover_code();
                if member.options.takeover_code.as_ref() != Some(&code) {
                    return Err(JoinError::NeedsPermission { why, code });
                }
                identity::confirm(&*meta.get()).await?;
                owner::note(member, &*meta.get(), Note::Takeover).await??;
                return Ok(Chosen { meta, mark, is_outdated, must_stop: false });
            }
        }
        if !member.bucket.is_database() {
            settle_identity(member, &*meta.get(), previous.is_none() && !is_outdated).await?;
        }
        if needs_check {
            owner::note(member, &*meta.get(), Note::Membership).await??;
        }
        return Ok(Chosen { meta, mark, is_outdated, must_stop: false });
    }
}

/// Stores the identity of the database if the operator confirms it, or if the tables have none. Tables that are outdated, or have
/// lost their identity under a running broker, are a backup from before the upgrade.
async fn settle_identity(member: &Member, meta: &dyn Meta, may_be_original: bool) -> Result<(), JoinError> {
    if let Some(code) = &member.options.takeover_code {
        identity::confirm_with(meta, code).await?;
    }
    if meta.fact(Fact::Identity).await?.is_none() {
        identity::add(meta, may_be_original && owner::is_original(&member.bucket, meta).await?).await?;
    }
    Ok(())
}

/// Reads the mark. A store that is only busy gets more time than one that refuses.
async fn read_at_start(member: &Member) -> Result<Mark, ObjectError> {
    match Mark::read(&member.bucket, 2).await {
        Err(error) if is_busy(&error) => Mark::read(&member.bucket, BUSY_ATTEMPTS).await,
        read => read,
    }
}

/// Whether it has rows of brokers, but none is connected. They have crashed, or they run on the original of this copy.
async fn is_deserted(meta: &dyn Meta) -> Result<bool, Lost> {
    let brokers = meta.roster().await?.brokers;
    Ok(!brokers.is_empty() && brokers.iter().all(|row| !row.is_connected))
}

async fn find(
    member: &Member,
    id: IncarnationId,
    mark: Option<&Mark>,
    previous: Option<Previous>,
    first: &mut usize,
) -> Result<Found, Lost> {
    let database = &member.database;
    let start = *first;
    let servers = database.servers();
    let ask = |turn: usize| async move {
        let server = (start + turn) % servers;
        let Some(meta) = database.connect_to(server, id).await? else { return Ok(None) };
        let connected = Connected(Some(meta.clone()));
        let commits = match previous {
            Some(previous) => meta.commits(previous.id).await?,
            None => 0,
        };
        let has_lost_records = previous.is_some_and(|previous| commits < previous.commits);
        let standing = match mark {
            Some(mark) => mark.standing(&*meta).await?,
            // Each incarnation makes a commit when it joins.
            None if previous.is_some() && commits == 0 && servers > 1 => Standing::Unaware,
            None if member.bucket.is_database() && previous.is_some_and(|it| commits < it.last_commit) => {
                if commits == 0 {
                    Standing::Unaware
                } else {
                    Standing::Behind
                }
            }
            None => Standing::Current,
        };
        Ok(Some(Primary { server, connected, standing, has_lost_records }))
    };
    let mut outdated = None;
    let mut silence = None;
    for answer in ask_in_turn(servers, ask, Primary::is_current).await {
        match answer {
            Ok(Some(primary)) if primary.is_current() => {
                // If this incarnation fails, its server is the least likely to work.
                *first = primary.server + 1;
                return Ok(Found::Current(primary.connected));
            }
            Ok(Some(new @ Primary { standing: Standing::Current | Standing::Behind, .. })) => {
                outdated = Some(new)
            }
            Ok(new) => outdated = outdated.or(new),
            Err(lost) => silence = Some(lost),
        }
    }
    match outdated {
        Some(Primary { connected: primary, standing, has_lost_records, .. }) => {
            Ok(Found::Outdated { primary, standing, has_lost_records, silence })
        }
        None => Err(silence.unwrap_or_else(Lost::only_standbys)),
    }
}
