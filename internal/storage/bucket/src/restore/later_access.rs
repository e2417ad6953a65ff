//! Reads the users and ACLs of the newest restore point, so that a restore to an earlier time brings no revoked access back.

use std::fs;

use ottla_storage::AccessMark;
use ottla_storage_local::StateError;
use ottla_storage_state::{AdoptingDb, LaterSecurity, ReadOnlyStateDb};

use super::{
    Restore,
    error::{RestoreError, failed},
    moment::{RestoredMoment, read_chain},
    progress::Unit,
};
use crate::cuts::{Chain, ChainError, CutId, FileKind, Item, Target, show_time, steps::Steps};

/// The most removed users that a warning names.
const NAMES_MAX: usize = 20;

/// The users and ACLs of the newest readable cut after the restored moment.
#[derive(Default)]
pub(super) struct LaterAccess {
    /// `None` if no later cut is readable.
    newest: Option<CutAccess>,
    /// Why still later changes are unknown.
    unreadable: Option<&'static str>,
}

struct CutAccess {
    cut: CutId,
    security: LaterSecurity,
    mark: Option<AccessMark>,
}

impl LaterAccess {
    /// Reads the newest readable cut, unless it is known already. Secures the moment if that cut is secured.
    pub(super) fn update(
        &mut self,
        run: &Restore<'_>,
        moment: &mut RestoredMoment,
    ) -> Result<(), RestoreError> {
        if !matches!(run.options.target, Target::At(_)) {
            return Ok(());
        }
        let mut before = None;
        self.unreadable = None;
        loop {
            let read = self.read(run, before.map_or(Target::Newest, Target::At), moment.chain.last().id);
            let (why, earlier) = match read {
                Ok(()) => break,
                Err(RestoreError::Chain(ChainError::Gap { last_usable, .. })) => {
                    ("missing", Some(last_usable))
                }
                Err(RestoreError::Damaged { earlier, .. }) => ("damaged", Some(earlier)),
                Err(RestoreError::State(StateError::Newer { .. })) => ("from a newer version", None),
                Err(error) if error.is_damage() => ("damaged", None),
                Err(error) => return Err(error),
            };
            self.unreadable.get_or_insert(why);
            // Several cuts can have the same time, so a further attempt may not get any further back.
            before =
                earlier.filter(|it| *it > moment.chain.last().time && before.is_none_or(|last| *it < last));
            if before.is_none() {
                break;
            }
        }
        if let Some(CutAccess { mark: mark @ Some(AccessMark::Secured { .. }), .. }) = &self.newest {
            moment.access.clone_from(mark);
        }
        Ok(())
    }

    /// Changes the restored database.
    pub(super) fn apply(&self, run: &Restore<'_>, moment: &RestoredMoment) -> Result<(), RestoreError> {
        let db = AdoptingDb::of_copy(run.directory.state_file())?;
        if let Some(newest) = &self.newest {
            let removed = db.keep_revocations(&newest.security)?;
            if !removed.is_empty() {
                let more = if removed.len() > NAMES_MAX { " and others" } else { "" };
                run.options.warn(&format!(
                    "the restore leaves out these users, because the newest restore point lacks them. They were removed after {}, or an earlier restore has left them out: {}{more}",
                    show_time(moment.chain.last().time),
                    removed[..removed.len().min(NAMES_MAX)].join(", ")
                ));
            }
        }
        if let Some(why) = self.unreadable
            && (matches!(moment.access, Some(AccessMark::Secured { .. })) || db.has_security()?)
        {
            db.deny_all(&run.options.super_users)?;
            run.options.warn(&format!(
                "a later restore point is {why}, so the restore cannot tell whose access was revoked. It denies everything to all \
                 users, and removes the password of admin{}. Give each super user a new password with `ottla user \
                 add NAME --data DIR` while no broker runs. Then check the users and ACLs, and remove the Deny as `ottla doctor` shows",
                if run.options.super_users.is_empty() { "" } else { " and of the other super users" }
            ));
        }
        Ok(())
    }

    fn read(&mut self, run: &Restore<'_>, target: Target, restored: CutId) -> Result<(), RestoreError> {
        let chain = Chain::to_restore(run.bucket, target)?;
        let cut = chain.last().id;
        if cut <= restored {
            self.newest = None;
        } else if self.newest.as_ref().is_none_or(|it| it.cut != cut) {
            self.newest = Some(CutAccess::download(run, &chain)?);
        }
        Ok(())
    }
}

impl CutAccess {
    fn download(run: &Restore<'_>, chain: &Chain) -> Result<Self, RestoreError> {
        let step =
            run.options.progress.step("reading the newest users and ACLs", chain.objects(), Unit::Objects);
        let file = run.directory.later_state_file();
        let mut mark = None::<Vec<u8>>;
        let mut chunks = run.bucket.read_all(chain.keys());
        let read = read_chain(
            run.bucket,
            (chain, &Steps::default()),
            &mut chunks,
            &file,
            &|| step.add(1),
            &mut |item| {
                if let Item::File { kind: FileKind::Access, at, bytes } = item {
                    let mark = mark.get_or_insert_default();
                    mark.truncate(at as usize);
                    mark.extend_from_slice(bytes);
                }
                Ok(())
            },
        );
        let security = read.and_then(|()| Ok(LaterSecurity::read(&ReadOnlyStateDb::open(&file)?)?));
        let removed = fs::remove_file(&file).map_err(failed(&file));
        let access =
            Self { cut: chain.last().id, security: security?, mark: mark.map(|it| AccessMark::decode(&it)) };
        removed.map(|()| access)
    }
}
