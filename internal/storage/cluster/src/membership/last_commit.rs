//! The file in which a broker without a bucket remembers its last commit.
//!
//! A disk snapshot of the database equals the database after a power failure, so only a value outside it tells them apart. A
//! later process on this machine checks that the database has that commit. A missing or damaged file proves nothing.

use std::{convert::Infallible, fs, future::pending, path::PathBuf, time::Duration};

use ottla_records::crc::crc32c_append;
use ottla_storage::Clock;
use tokio::{task::spawn_blocking, time::sleep};

use crate::{
    incarnation::Incarnation,
    mark,
    membership::Member,
    meta::{Fact, Lost, Meta},
    objects::IncarnationId,
};

/// An older file is ignored, because the database forgets an incarnation after 90 days.
const AGE_MAX: Duration = Duration::from_hours(60 * 24);

/// Whether the database lacks the commit in the file, and no takeover has dealt with that.
pub(super) async fn is_lost(member: &Member, meta: &dyn Meta) -> Result<bool, Lost> {
    let Some(path) = path(member, meta).await? else { return Ok(false) };
    let text = spawn_blocking(|| fs::read_to_string(path).ok()).await.ok().flatten();
    let Some((written_at, (incarnation, number))) = text.as_deref().and_then(parse) else { return Ok(false) };
    let taken_over_at = meta.fact(Fact::TakenOverAt).await?.and_then(|it| it.parse().ok()).unwrap_or(0);
    let oldest = member.time.wall().0.saturating_sub(AGE_MAX.as_millis() as i64);
    Ok(written_at > oldest.max(taken_over_at) && meta.commits(incarnation).await? < number)
}

/// Makes all machines ignore their present files. A takeover ends with this.
pub(super) async fn outdate_all(member: &Member, meta: &dyn Meta) -> Result<(), Lost> {
    meta.store_fact(Fact::TakenOverAt, &member.time.wall().0.to_string()).await
}

/// Keeps the file up to date.
pub(super) async fn keep(member: &Member, incarnation: &Incarnation) -> Result<Infallible, Lost> {
    let Some(path) = path(member, &*incarnation.meta).await? else { return pending().await };
    loop {
        write(member, incarnation, path.clone()).await;
        sleep(mark::INTERVAL).await;
    }
}

/// Writes it for the last time. A later start then recognises each copy that was made while this broker ran.
pub(super) async fn leave(member: &Member, incarnation: &Incarnation) -> Result<(), Lost> {
    let Some(path) = path(member, &*incarnation.meta).await? else { return Ok(()) };
    if mark::may_commit(&*member.database) {
        incarnation.commit(&[]).await?;
    }
    write(member, incarnation, path).await;
    Ok(())
}

/// A copy at another address has its own file, because its brokers may be testing a backup on the original's machine.
async fn path(member: &Member, meta: &dyn Meta) -> Result<Option<PathBuf>, Lost> {
    let Some(directory) = &member.options.commit_directory else { return Ok(None) };
    let database = format!("{} {}", meta.identity().await?, member.database.addresses().join(" "));
    Ok(Some(directory.join(format!("commit-{:08x}", crc32c_append(0, database.as_bytes())))))
}

async fn write(member: &Member, incarnation: &Incarnation, path: PathBuf) {
    let commit = mark::to_text(incarnation.id, incarnation.last_commit().await);
    let text = format!("{} {commit}", member.time.wall().0);
    // The brokers of one machine share the file.
    let new = path.with_extension(member.options.node.id.to_string());
    let _tried_again_soon =
        spawn_blocking(move || fs::write(&new, text).and_then(|()| fs::rename(new, path))).await;
}

fn parse(text: &str) -> Option<(i64, (IncarnationId, i64))> {
    let (time, commit) = text.split_once(' ')?;
    time.parse().ok().zip(mark::parse(commit.as_bytes()))
}
