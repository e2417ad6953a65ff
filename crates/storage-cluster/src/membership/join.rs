//! How a life becomes a member of the cluster.

use std::time::Duration;

use bytes::Bytes;
use ottla_storage::Random;
use thiserror::Error;
use tokio::time::{Instant, sleep, timeout};

use super::{Previous, beats::DEAD_AFTER};
use crate::{
    bucket::Bucket,
    meta::{Condition, Lost, Meta},
    objects::{LifeId, ObjectError},
    shared::{Life, Shared},
};

/// The key of the object that ties a bucket to its database.
const TOKEN_KEY: &str = "cluster";
/// The time for one attempt. It includes the wait for a frozen predecessor.
const JOIN_MAX: Duration = Duration::from_secs(15);

/// The reasons why a broker cannot join its cluster.
#[derive(Clone, Debug, Error)]
pub enum JoinError {
    /// The database does not work.
    #[error("cannot use the cluster's database: {0}")]
    Database(#[from] Lost),
    /// The bucket does not work.
    #[error("cannot use the cluster's bucket: {0}")]
    Bucket(#[from] ObjectError),
    /// The database has had another bucket so far.
    #[error("this database belongs to another bucket or prefix; give all brokers the same --bucket")]
    OtherBucket,
    /// The bucket has had another database so far.
    #[error("this bucket and prefix belong to another database; give each cluster a prefix of its own")]
    OtherDatabase,
    /// A running broker has the node id.
    #[error("a running broker has the node id {0}; give each broker its own with --node-id")]
    NodeId(i32),
    /// The database has lost rows.
    #[error(
        "the database has lost records that this broker acknowledged: it has failed over to a standby that was behind, or was \
         restored. A restart continues without these records"
    )]
    Rollback,
}

/// Joins with a new life. At the start of the process, there is no previous one.
pub(super) async fn join(
    shared: &Shared,
    previous: Option<Previous>,
    condition: Condition,
) -> Result<Life, JoinError> {
    let id = LifeId((shared.world.random.next_u64() >> 1).cast_signed());
    let meta = shared.world.database.connect(id).await?;
    let steps = async {
        match previous {
            None => check_bucket(&shared.bucket, &*shared.world.random, &*meta).await?,
            Some(previous) if meta.commits(previous.id).await? < previous.commits => {
                return Err(JoinError::Rollback);
            }
            Some(_) => {}
        }
        let too_slow = |_| Lost(format!("it did not answer within {} s", JOIN_MAX.as_secs()).into());
        timeout(JOIN_MAX, take_node_id(shared, &*meta, condition, previous.map(|it| it.id)))
            .await
            .map_err(too_slow)?
    };
    steps.await.inspect_err(|_| meta.close())?;
    Ok(Life::new(id, meta))
}

/// Adds the broker's row. An earlier life with its node id is fenced, unless it still beats.
async fn take_node_id(
    shared: &Shared,
    meta: &dyn Meta,
    condition: Condition,
    previous: Option<LifeId>,
) -> Result<(), JoinError> {
    let node = &shared.options.node;
    let mut watched: Option<(LifeId, i64, Instant)> = None;
    while !meta.join(node, condition).await? {
        let Some(other) = meta.roster().await?.brokers.into_iter().find(|row| row.node.id == node.id) else {
            continue;
        };
        // The other life may be an earlier attempt of this broker, whose call has arrived late.
        watched.take_if(|(life, ..)| *life != other.life);
        let (_, beat, since) = *watched.get_or_insert((other.life, other.beat, Instant::now()));
        let is_over = !other.is_connected || Some(other.life) == previous;
        // The last beat of a dead broker may arrive late too, so only a second one counts.
        if !is_over && other.beat > beat + 1 {
            return Err(JoinError::NodeId(node.id));
        } else if is_over || since.elapsed() >= DEAD_AFTER {
            meta.fence(other.life, other.beat).await?;
        } else {
            sleep(Duration::from_millis(100)).await;
        }
    }
    Ok(())
}

/// Checks that the bucket and the database have the same token. With different buckets, brokers would write records that
/// the others cannot read.
pub(crate) async fn check_bucket(
    bucket: &Bucket,
    random: &dyn Random,
    meta: &dyn Meta,
) -> Result<(), JoinError> {
    let proposed = format!("{:032x}", u128::from_le_bytes(random.next_16()));
    let (token, is_confirmed) = meta.bucket_token(&proposed).await?;
    let objects = &bucket.objects;
    match bucket.call(2, || objects.get(TOKEN_KEY, 0..64)).await {
        Ok(stored) if stored == token => {}
        Ok(_) if !is_confirmed => return Err(JoinError::OtherDatabase),
        Ok(_) | Err(ObjectError::Missing(_)) if is_confirmed => return Err(JoinError::OtherBucket),
        Ok(_) | Err(ObjectError::Missing(_)) => {
            bucket.call(2, || objects.put(TOKEN_KEY, vec![Bytes::from(token.clone())])).await?;
        }
        Err(error) => return Err(error.into()),
    }
    if !is_confirmed {
        meta.confirm_bucket().await?;
    }
    Ok(())
}
