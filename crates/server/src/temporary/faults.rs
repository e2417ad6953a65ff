//! [`Faults`]: what a test can do to a temporary server.

use std::sync::{Arc, atomic::Ordering};

use ottla_engine::groups::GroupError;
use ottla_faults::{InvalidRule, Rule, RuleState, Rules};
use ottla_storage::Shard;

use super::{
    member::Member,
    site::{Site, until},
};
use crate::Error;

/// The faults of a [`Temporary`](super::Temporary). Each has taken effect when its function returns.
pub struct Faults(pub(super) Arc<Site>);

/// Why a fault has not happened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FaultError {
    #[error("faults are off: start the server with faults(true)")]
    Off,
    #[error("there is no broker {0}; the ids are {1:?}")]
    NoBroker(i32, Vec<i32>),
    #[error("broker {0} is killed; restart it first")]
    Killed(i32),
    #[error("all brokers are killed or frozen")]
    NoneRuns,
    #[error("the group {0:?} has no members")]
    NoMembers(String),
    #[error("there is no rule {0}")]
    NoRule(u64),
    #[error(transparent)]
    Rule(#[from] InvalidRule),
    #[error(transparent)]
    Group(#[from] GroupError),
    /// A broker does not start again, or does not react.
    #[error(transparent)]
    Server(#[from] Error),
    #[error("broker {0} is frozen; thaw it first")]
    Frozen(i32),
}

/// A change of one broker.
#[derive(Clone, Copy)]
enum Change {
    Kill,
    KillWithoutTakeover,
    Restart,
    Freeze,
    Thaw,
}

impl Faults {
    /// Closes a broker's connections, and refuses new ones. In a cluster, the others take over its partitions within about a second.
    pub async fn kill(&self, broker: i32) -> Result<(), FaultError> {
        self.change(broker, Change::Kill).await
    }

    /// Kills a running broker as if each topic had one replica in Apache Kafka: its partitions have no leader until it [restarts](Self::restart).
    /// Its groups and transactions move to the other brokers, and topics that are created later have leaders.
    pub async fn kill_without_takeover(&self, broker: i32) -> Result<(), FaultError> {
        self.change(broker, Change::KillWithoutTakeover).await
    }

    /// Starts a broker again, with its address and its data. A broker that is alive is killed first.
    pub async fn restart(&self, broker: i32) -> Result<(), FaultError> {
        self.change(broker, Change::Restart).await
    }

    /// Stops a broker as SIGSTOP does: connections stay open, and nothing is answered. In a cluster, the others take over after 3 s.
    pub async fn freeze(&self, broker: i32) -> Result<(), FaultError> {
        self.change(broker, Change::Freeze).await
    }

    /// Lets a frozen broker go on.
    pub async fn thaw(&self, broker: i32) -> Result<(), FaultError> {
        self.change(broker, Change::Thaw).await
    }

    /// Makes producers get `KAFKA_STORAGE_ERROR`. Reads and groups go on.
    pub async fn fill_disk(&self) -> Result<(), FaultError> {
        self.set_disk_full(true).await
    }

    /// Lets producers write again.
    pub async fn free_disk(&self) -> Result<(), FaultError> {
        self.set_disk_full(false).await
    }

    /// Begins a rebalance of a group. Its members learn that from their next heartbeats.
    pub async fn rebalance(&self, group: &str) -> Result<(), FaultError> {
        let site = self.site()?;
        let group = group.to_owned();
        let rebalancing = async move {
            let members = site.members.lock().await;
            let servers = Vec::from_iter(members.iter().filter_map(Member::running));
            if servers.is_empty() {
                return Err(FaultError::NoneRuns);
            }
            let coordinator = || servers.iter().find(|it| it.broker().ownership().coordinates(&group));
            let coordinator = until("a broker to coordinate the group", coordinator).await?;
            let has_members = coordinator.groups().force_rebalance(&group).await?;
            if has_members { Ok(()) } else { Err(FaultError::NoMembers(group)) }
        };
        self.0.run(rebalancing).await
    }

    /// Adds a rule for requests. Only the oldest rule that fits a request applies to it.
    pub fn add_rule(&self, rule: Rule) -> Result<RuleState, FaultError> {
        Ok(self.rules()?.add(rule)?)
    }

    /// The rule with this id, and how often it has applied.
    pub fn rule(&self, id: u64) -> Result<RuleState, FaultError> {
        self.rules()?.get(id).ok_or(FaultError::NoRule(id))
    }

    /// Removes a rule, and returns how often it has applied.
    pub fn remove_rule(&self, id: u64) -> Result<RuleState, FaultError> {
        self.rules()?.remove(id).ok_or(FaultError::NoRule(id))
    }

    pub(super) fn rules(&self) -> Result<&Rules, FaultError> {
        self.0.rules.as_ref().ok_or(FaultError::Off)
    }

    fn site(&self) -> Result<Arc<Site>, FaultError> {
        self.rules().map(|_| self.0.clone())
    }

    async fn change(&self, id: i32, change: Change) -> Result<(), FaultError> {
        let site = self.site()?;
        let rules = self.rules()?.clone();
        let changing = async move {
            let mut members = site.members.lock().await;
            let ids = Vec::from_iter(members.iter().map(|member| member.id));
            let at =
                members.iter().position(|member| member.id == id).ok_or(FaultError::NoBroker(id, ids))?;
            match change {
                Change::Kill => members[at].kill(&site).await,
                Change::KillWithoutTakeover => {
                    members[at].alive().ok_or(FaultError::Killed(id))?;
                    members[at].running().ok_or(FaultError::Frozen(id))?;
                    // It may still be taking over from another broker.
                    site.settle(&members).await?;
                    rules.set_offline(id, led_partitions(id, &members));
                    members[at].kill(&site).await;
                }
                Change::Restart => {
                    members[at].kill(&site).await;
                    members[at].start(&site).await?;
                }
                Change::Freeze | Change::Thaw => {
                    if !members[at].set_frozen(matches!(change, Change::Freeze), &site) {
                        return Err(FaultError::Killed(id));
                    }
                }
            }
            // After a plain kill or a freeze, the test is meant to see the takeover.
            if !matches!(change, Change::Kill | Change::Freeze) {
                site.settle(&members).await?;
            }
            // Any sooner, clients would see the brokers that led its partitions in the meantime.
            if matches!(change, Change::Restart) {
                rules.set_online(id);
            }
            Ok(())
        };
        self.0.run(changing).await
    }

    async fn set_disk_full(&self, is_full: bool) -> Result<(), FaultError> {
        let site = self.site()?;
        if site.cluster.is_some() {
            self.rules()?.set_disk_full(is_full);
            return Ok(());
        }
        let changing = async move {
            let members = site.members.lock().await;
            site.is_disk_full.store(is_full, Ordering::SeqCst);
            let Some(broker) = members.first().and_then(Member::alive).map(|it| it.broker().clone()) else {
                return Ok(());
            };
            broker.storage().simulate_full_disk(is_full);
            let has_changed = || (broker.storage().metrics().is_disk_full == is_full).then_some(());
            Ok(until("room on the real disk", has_changed).await?)
        };
        self.0.run(changing).await
    }
}

/// The topic id and the index of each partition that a broker leads. It asks all brokers, because only one may know a new topic.
/// Internal topics are left out, because Kafka gives them three replicas.
fn led_partitions(id: i32, members: &[Member]) -> Vec<([u8; 16], i32)> {
    let mut partitions = Vec::new();
    for server in members.iter().filter_map(Member::running) {
        let topics = server.broker().topics();
        let view = server.broker().ownership().view();
        for topic in topics.all().filter(|topic| !topic.is_internal) {
            for (index, log) in (0..).zip(&topic.partitions) {
                if view.leader(Shard::of_log(log.id())).node == Some(id) {
                    partitions.push((topic.id.0, index));
                }
            }
        }
    }
    partitions
}
