//! Finds the open transactions of partitions, and which of them hang: no coordinator will ever end those.

use ottla_client::{
    Admin, Error,
    admin::{OffsetSpec, ProducerDescription, TransactionDescription},
    config::IsolationLevel,
};
use ottla_lean::SortedMap;

use crate::lookup::Partition;

/// A transaction that is open in a partition.
pub struct OpenTransaction {
    pub partition: Partition,
    /// The offset of its first record.
    pub first_offset: i64,
    /// Its producer, as the leader knows it.
    pub producer: ProducerDescription,
    /// Its transactional id, and the coordinator's description. `None` if it hangs.
    pub owner: Option<(String, TransactionDescription)>,
}

/// The transactions that stay open during this call. Fails unless all leaders and coordinators answer.
pub async fn find(admin: &Admin, partitions: &[Partition]) -> Result<Vec<OpenTransaction>, Error> {
    let partitions = held_back(admin, partitions).await?;
    let before = in_partitions(admin, &partitions).await?;
    if before.is_empty() {
        return Ok(Vec::new());
    }
    let mut list = admin.list_transactions().await?;
    if let Some((_, error)) = list.failures.pop() {
        return Err(error);
    }
    list.transactions.retain(|listed| before.values().any(|producer| producer.id == listed.producer_id));
    let mut owners = SortedMap::new();
    for (id, described) in admin.describe_transactions(list.transactions.iter().map(|it| &it.id)).await? {
        let described = described?;
        owners.insert(described.producer_id, (id, described));
    }
    // A transaction that has ended meanwhile would seem to hang.
    let lasting =
        in_partitions(admin, &partitions).await?.into_iter().filter(|(key, _)| before.contains_key(key));
    let open = lasting.map(|((partition, first_offset), producer)| {
        let owner = owners.get(&producer.id).filter(|(_, it)| it.partitions.contains(&partition)).cloned();
        OpenTransaction { partition, first_offset, producer, owner }
    });
    Ok(open.collect())
}

/// The partitions whose end readers of committed records cannot reach. This is cheaper than describing all producers.
async fn held_back(admin: &Admin, partitions: &[Partition]) -> Result<Vec<Partition>, Error> {
    let places = || partitions.iter().map(|(topic, number)| (topic.clone(), *number, OffsetSpec::Latest));
    let ends: Result<Vec<_>, _> =
        admin.list_offsets(places()).await?.into_iter().map(|(.., end)| end).collect();
    let (ends, stable) = (ends?, admin.list_offsets_with(IsolationLevel::ReadCommitted, places()).await?);
    let mut held = Vec::new();
    for (end, (topic, number, stable)) in ends.into_iter().zip(stable) {
        held.extend((stable?.offset < end.offset).then_some((topic, number)));
    }
    Ok(held)
}

/// The producers with an open transaction, by partition and first offset.
async fn in_partitions(
    admin: &Admin,
    partitions: &[Partition],
) -> Result<SortedMap<(Partition, i64), ProducerDescription>, Error> {
    let mut open = SortedMap::new();
    for (topic, number, producers) in admin.describe_producers(partitions.iter().cloned()).await? {
        open.extend(
            producers?
                .into_iter()
                .filter_map(|it| Some((((topic.clone(), number), it.transaction_start_offset?), it))),
        );
    }
    Ok(open)
}
