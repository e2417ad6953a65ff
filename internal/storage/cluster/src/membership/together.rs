//! The shards that one broker must own together, because its MQTT server needs all their logs.
//!
//! Each broker with MQTT stores an offer: the shards that it would need. All brokers choose the same offer from the roster.
//! The choice only steers the shards. Their tenures decide who may write.

use std::convert::Infallible;

use ottla_storage::Shard;
use tokio::sync::watch;

use crate::{
    incarnation::Incarnation,
    meta::{BrokerRow, Condition, Lost, Roster, ShardSet},
    status::Status,
};

impl Roster {
    /// The broker that should own the shards of its offer, whatever the balance says. It is the owner of
    /// [`Shard::ANCHOR`], so the choice holds when the offers grow. Otherwise it is the one that lacks the fewest, so the choice
    /// holds while they move.
    pub(crate) fn together(&self) -> Option<(i32, ShardSet)> {
        let owner = |shard: &Shard| self.shards.get(shard.index()).and_then(|it| it.0);
        let rank = |row: &&BrokerRow| {
            let lacks = |shard: &Shard| owner(shard) != Some(row.incarnation);
            let has_anchor = row.together.contains(Shard::ANCHOR) && !lacks(&Shard::ANCHOR);
            (!has_anchor, row.together.iter().filter(lacks).count())
        };
        self.offerers().min_by_key(rank).map(|row| (row.node.id, row.together))
    }

    /// The brokers whose offers count.
    pub(crate) fn offerers(&self) -> impl Iterator<Item = &BrokerRow> {
        self.brokers.iter().filter(|row| {
            !row.together.is_empty() && !matches!(row.condition, Condition::Withdrawn | Condition::Stopping)
        })
    }
}

/// Stores this broker's offer, and tells the engine when the choice or its candidates change.
pub(super) async fn offer(
    offers: &watch::Sender<ShardSet>,
    status: &Status,
    incarnation: &Incarnation,
) -> Result<Infallible, Lost> {
    let mut offers = offers.subscribe();
    let mut rosters = incarnation.roster.subscribe();
    let mut stored = ShardSet::EMPTY;
    let mut chosen = (None, Vec::new());
    loop {
        let offered = *offers.borrow_and_update();
        if std::mem::replace(&mut stored, offered) != offered {
            incarnation.meta.offer_together(offered).await?;
        }
        let choice = {
            let roster = rosters.borrow_and_update();
            (roster.together(), Vec::from_iter(roster.offerers().map(|row| row.node.id)))
        };
        if chosen != choice {
            chosen = choice;
            status.announce();
        }
        tokio::select! {
            biased;
            _ = offers.changed() => {}
            _ = rosters.changed() => {}
        }
    }
}
