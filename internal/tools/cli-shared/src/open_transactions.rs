//! Finds the open transactions of partitions, and which of them hang: no coordinator will ever end those.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client::{
    Admin, Error,
    admin::{AclFilter, OffsetSpec, ProducerDescription, TransactionDescription},
    config::IsolationLevel,
};
use ottla_operator::OperatorCall;

use crate::{failure::Result, lookup::Partition, operator};

/// A transaction that is open in a partition.
pub struct OpenTransaction {
    pub partition: Partition,
    /// The offset of its first record.
    pub first_offset: i64,
    /// Its producer, as the leader knows it.
    pub producer: ProducerDescription,
    pub owner: Owner,
}

/// The transactional id that a transaction belongs to.
#[derive(Clone, PartialEq)]
pub enum Owner {
    /// The id, and the coordinator's description.
    Id(String, TransactionDescription),
    /// There is one, but the user may not describe it.
    Hidden,
    /// There is none, so the transaction hangs.
    Missing,
    /// The user sees none, and the brokers do not tell whether there is one.
    Unknown,
}

/// The transactions that stay open during this call. Fails unless all leaders and coordinators answer.
pub async fn find(admin: &Admin, partitions: &[Partition]) -> Result<Vec<OpenTransaction>> {
    let partitions = Vec::from_iter(held_back(admin, partitions).await?.into_iter().map(|it| it.0));
    let before = in_partitions(admin, &partitions).await?;
    if before.is_empty() {
        return Ok(Vec::new());
    }
    let mut list = admin.list_transactions().await?;
    if let Some((_, error)) = list.failures.pop() {
        return Err(error.into());
    }
    list.transactions.retain(|listed| before.values().any(|producer| producer.id == listed.producer_id));
    let mut owners = BTreeMap::new();
    for (id, described) in admin.describe_transactions(list.transactions.iter().map(|it| &it.id)).await? {
        let described = described?;
        owners.insert(described.producer_id, (id, described));
    }
    let ownerless = before.iter().filter(|(_, producer)| !owners.contains_key(&producer.id));
    let topics = BTreeSet::from_iter(ownerless.map(|(((topic, _), _), _)| &**topic));
    let sees_all = topics.is_empty() || checks_no_permissions(admin).await;
    let hanging = if sees_all { None } else { ask_for_hanging(admin, &topics).await.ok() };
    // A transaction that has ended meanwhile would seem to hang.
    let lasting =
        in_partitions(admin, &partitions).await?.into_iter().filter(|(key, _)| before.contains_key(key));
    let open = lasting.map(|((partition, first_offset), producer)| {
        let owner = match (owners.get(&producer.id), &hanging) {
            (Some((id, it)), _) if it.partitions.contains(&partition) => Owner::Id(id.clone(), it.clone()),
            (Some(_), _) => Owner::Missing,
            (None, None) if sees_all => Owner::Missing,
            (None, None) => Owner::Unknown,
            (None, Some(all)) if all.contains(&(partition.clone(), first_offset)) => Owner::Missing,
            (None, Some(_)) => Owner::Hidden,
        };
        OpenTransaction { partition, first_offset, producer, owner }
    });
    Ok(open.collect())
}

/// The partitions whose end readers of committed records cannot reach, each with the offset at which they stop.
/// This is cheaper than describing all producers.
pub async fn held_back(admin: &Admin, partitions: &[Partition]) -> Result<Vec<(Partition, i64)>, Error> {
    let places = || partitions.iter().map(|(topic, number)| (topic.clone(), *number, OffsetSpec::Latest));
    let ends: Result<Vec<_>, _> =
        admin.list_offsets(places()).await?.into_iter().map(|(.., end)| end).collect();
    let ends = ends?;
    let stable = admin.list_offsets_with(IsolationLevel::ReadCommitted, places()).await?;
    let mut held = Vec::new();
    for (end, (topic, number, stable)) in ends.into_iter().zip(stable) {
        let offset = stable?.offset.filter(|it| Some(*it) < end.offset);
        held.extend(offset.map(|it| ((topic, number), it)));
    }
    Ok(held)
}

/// Otherwise the list of transactional ids silently lacks those that the user may not describe.
async fn checks_no_permissions(admin: &Admin) -> bool {
    let few = AclFilter { principal: Some("User:nobody".into()), ..AclFilter::all() };
    admin.describe_acls(few).await.is_err_and(|error| error.code_name() == Some("SECURITY_DISABLED"))
}

/// The partitions and first offsets of the hanging transactions in these topics. Only Ottla's brokers tell them.
async fn ask_for_hanging(admin: &Admin, topics: &BTreeSet<&str>) -> Result<BTreeSet<(Partition, i64)>> {
    let mut hanging = BTreeSet::new();
    for broker in operator::brokers(admin).await? {
        for &topic in topics {
            let found: Vec<(i32, i64)> =
                operator::call(admin, broker, &OperatorCall::HangingTransactions(topic.into())).await?;
            hanging.extend(found.into_iter().map(|(number, offset)| ((topic.into(), number), offset)));
        }
    }
    Ok(hanging)
}

/// The producers with an open transaction, by partition and first offset.
async fn in_partitions(
    admin: &Admin,
    partitions: &[Partition],
) -> Result<BTreeMap<(Partition, i64), ProducerDescription>, Error> {
    let mut open = BTreeMap::new();
    for (topic, number, producers) in admin.describe_producers(partitions.iter().cloned()).await? {
        open.extend(
            producers?
                .into_iter()
                .filter_map(|it| Some((((topic.clone(), number), it.transaction_start_offset?), it))),
        );
    }
    Ok(open)
}
