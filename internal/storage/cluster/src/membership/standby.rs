//! Refuses a database that can fail over, but has no synchronous standby. Several hosts in the URL show that it can.
//!
//! Postgres often names no such standby just after a failover, or while the standby is down. A broker must be able to restart
//! then, so a database that has passed once always passes. A dump has another identity, and must pass again.

use super::error::JoinError;
use crate::{
    identity,
    meta::{Database, Fact, Meta},
};

pub(crate) async fn check_standby(database: &dyn Database, meta: &dyn Meta) -> Result<(), JoinError> {
    if database.servers() == 1 {
        return Ok(());
    }
    let current = meta.identity().await?;
    if meta.fact(Fact::HadStandby).await?.is_some_and(|stored| identity::is_same(&stored, &current)) {
        return Ok(());
    }
    if !meta.has_synchronous_standby().await? {
        return Err(JoinError::NoStandby);
    }
    Ok(meta.store_fact(Fact::HadStandby, &current).await?)
}
