//! [`Cluster`]: a snapshot of the cluster's metadata.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use ottla_protocol::{
    ErrorCode,
    messages::metadata::{
        MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
    },
};
use tokio::time::Instant;

use crate::{
    error::{Error, ErrorKind},
    net::{address::Address, cluster_id::Incarnation},
};

/// A lower leader epoch usually comes from a broker that is behind. If all answers have one for this long, the cluster has gone
/// back, as after a restore.
const BEHIND_MAX: Duration = Duration::from_secs(3);

/// A snapshot of the cluster's metadata.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Cluster {
    pub(crate) id: Option<String>,
    /// Rises with each change of the id.
    pub(crate) incarnation: Incarnation,
    /// Since when each answer has had a leader epoch below one in this snapshot.
    pub(crate) behind_since: Option<Instant>,
    /// The broker that changes topics. `None` during an election.
    pub(crate) controller: Option<i32>,
    pub(crate) brokers: BTreeMap<i32, Broker>,
    /// The broker that has answered, if its address tells that.
    pub(crate) source: Option<i32>,
    /// The requested topics, or the error for each.
    pub(crate) topics: BTreeMap<Arc<str>, Result<Topic, ErrorCode>>,
}

/// A topic.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Topic {
    /// The topic id (KIP-516), or zero if the brokers do not support ids.
    pub(crate) id: [u8; 16],
    /// Snapshots share this while the topic is not requested again.
    pub(crate) partitions: Arc<BTreeMap<i32, Leadership>>,
}

/// The leader of a partition.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Leadership {
    pub(crate) leader: Option<i32>,
    /// The leader epoch, or -1 if the brokers do not report it (KIP-320).
    pub(crate) epoch: i32,
}

/// A broker of the cluster.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Broker {
    pub(crate) address: Address,
    pub(crate) rack: Option<String>,
}

impl Cluster {
    /// Converts a broker's response. `before` is the previous snapshot: its leaders with a newer epoch are kept
    /// for [`BEHIND_MAX`], unless it is that of another cluster.
    ///
    /// # Errors
    /// The response names no broker, which happens shortly after a broker has started. Another broker may
    /// know more.
    pub(crate) fn told(response: &MetadataResponse, before: Option<&Self>) -> Result<Self, Error> {
        let brokers: BTreeMap<i32, Broker> = response.brokers.iter().filter_map(broker).collect();
        if brokers.is_empty() {
            return Err(Error::new(ErrorKind::Retriable, "the broker does not know the cluster yet"));
        }
        let controller = Some(response.controller_id).filter(|id| brokers.contains_key(id));
        let id = response.cluster_id.as_ref().map(|id| id.to_string());
        let incarnation = match before {
            Some(before) if before.id != id => before.incarnation.next(),
            Some(before) => before.incarnation,
            None => Incarnation::default(),
        };
        let before = before.filter(|before| before.id == id);
        let since = before.and_then(|before| before.behind_since).unwrap_or_else(Instant::now);
        let before = before.filter(|_| since.elapsed() < BEHIND_MAX);
        let mut is_behind = false;
        let topics = response.topics.iter().filter_map(|told| {
            let name: Arc<str> = Arc::from(told.name.as_deref()?);
            let known = before.and_then(|before| before.topics.get(&name)?.as_ref().ok());
            if !told.error_code.is_none() {
                return Some((name, Err(told.error_code)));
            }
            let mut topic = Topic::told(told);
            is_behind |= known.is_some_and(|known| topic.keep_newer_leaders(known));
            Some((name, Ok(topic)))
        });
        let topics = topics.collect();
        let behind_since = is_behind.then_some(since);
        Ok(Self { id, incarnation, behind_since, controller, brokers, source: None, topics })
    }

    /// Adds the other topics of the previous snapshot, unless it is that of another cluster. Errors are left out, because
    /// they would fail new work although their cause may be gone.
    pub(super) fn keep_topics_of(&mut self, before: &Self) {
        if self.incarnation == before.incarnation {
            let mut topics = before.topics.clone();
            topics.retain(|_, topic| topic.is_ok());
            topics.extend(std::mem::take(&mut self.topics));
            self.topics = topics;
        }
    }

    /// The broker for a request that any can answer. The source comes first, because another one may be dead. Each failure leads to the next.
    pub(crate) fn any_broker(&self, failures: u32) -> Option<i32> {
        let first = self.brokers.keys().position(|id| Some(*id) == self.source).unwrap_or(0);
        self.brokers.keys().nth((first + failures as usize) % self.brokers.len().max(1)).copied()
    }

    /// The leader of a partition.
    ///
    /// # Errors
    /// `UnknownTopic`, or `Retriable` if the partition has no leader at the moment.
    pub(crate) fn leader(&self, topic: &str, partition: i32) -> Result<i32, Error> {
        let unknown = |why: String| Error::new(ErrorKind::UnknownTopic, why);
        let known = match self.topics.get(topic) {
            Some(Ok(known)) => known,
            Some(Err(code)) => return Err(Error::refused(*code, &format!("describing topic {topic}"), None)),
            None => return Err(unknown(format!("the cluster's metadata does not contain topic {topic}"))),
        };
        let count = known.partitions.len();
        let led = known.partitions.get(&partition).ok_or_else(|| {
            unknown(format!("topic {topic} has {count} partitions, but no partition {partition}"))
        })?;
        led.leader.filter(|leader| self.brokers.contains_key(leader)).ok_or_else(|| {
            let what = format!("partition {partition} of topic {topic} has no leader at the moment");
            Error::new(ErrorKind::Retriable, what)
        })
    }

    /// Whether it has topics, but no leader for any of them. A broker that is cut off from the others answers like this.
    pub(crate) fn lacks_all_leaders(&self) -> bool {
        let lacks_leaders = |topic: &Result<Topic, ErrorCode>| match topic {
            Ok(topic) => topic.partitions.values().all(|it| it.leader.is_none()),
            Err(code) => *code == ErrorCode::LEADER_NOT_AVAILABLE,
        };
        !self.topics.is_empty() && self.topics.values().all(lacks_leaders)
    }

    pub(crate) fn addresses(&self) -> BTreeMap<i32, Address> {
        self.brokers.iter().map(|(id, broker)| (*id, broker.address.clone())).collect()
    }
}

impl Topic {
    fn told(told: &MetadataResponseTopic) -> Self {
        let led = |told: &MetadataResponsePartition| {
            let leader = Some(told.leader_id).filter(|id| *id >= 0);
            (told.partition_index, Leadership { leader, epoch: told.leader_epoch })
        };
        Self {
            id: *told.topic_id.as_bytes(),
            partitions: Arc::new(told.partitions.iter().map(led).collect()),
        }
    }

    /// Takes over the leaders that have a higher epoch in `known`. Returns whether there are any.
    fn keep_newer_leaders(&mut self, known: &Self) -> bool {
        // If the topic was created again, its epochs start again.
        if known.id != self.id {
            return false;
        }
        let mut has_kept = false;
        for (index, told) in Arc::make_mut(&mut self.partitions) {
            if let Some(newer) = known.partitions.get(index).filter(|it| (0..it.epoch).contains(&told.epoch))
            {
                *told = *newer;
                has_kept = true;
            }
        }
        has_kept
    }
}

/// A broker with a valid address.
fn broker(told: &MetadataResponseBroker) -> Option<(i32, Broker)> {
    let port = u16::try_from(told.port).ok().filter(|port| *port != 0)?;
    if told.host.is_empty() {
        return None;
    }
    let rack = told.rack.as_ref().map(|rack| rack.to_string());
    Some((told.node_id, Broker { address: Address::new(&*told.host, port), rack }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broker_at(node_id: i32, host: &str, port: i32) -> MetadataResponseBroker {
        MetadataResponseBroker { node_id, host: host.into(), port, ..MetadataResponseBroker::default() }
    }

    fn told(brokers: Vec<MetadataResponseBroker>, controller_id: i32) -> Result<Cluster, Error> {
        Cluster::told(&MetadataResponse { brokers, controller_id, ..MetadataResponse::default() }, None)
    }

    /// A snapshot with one partition and this leader.
    fn led(before: Option<&Cluster>, id: u8, leader_id: i32, leader_epoch: i32) -> Cluster {
        let partition = MetadataResponsePartition { leader_id, leader_epoch, ..Default::default() };
        let topic = MetadataResponseTopic {
            name: Some("orders".into()),
            topic_id: [id; 16].into(),
            partitions: vec![partition],
            ..MetadataResponseTopic::default()
        };
        let brokers = vec![broker_at(1, "a", 9092), broker_at(2, "b", 9092)];
        let response = MetadataResponse { brokers, topics: vec![topic], ..MetadataResponse::default() };
        Cluster::told(&response, before).unwrap()
    }

    #[test]
    fn a_request_for_any_broker_begins_with_the_one_that_has_answered() {
        let turns = |source| {
            [0, 1, 2].map(|failures| Cluster { source, ..led(None, 1, 1, 0) }.any_broker(failures).unwrap())
        };
        assert_eq!([None, Some(2), Some(9)].map(turns), [[1, 2, 1], [2, 1, 2], [1, 2, 1]]);
    }

    #[test]
    fn outdated_metadata_does_not_replace_a_newer_leader() {
        let newest = led(None, 1, 2, 5);
        for (id, leader, epoch, leads) in
            [(1, 1, 4, 2), (1, 1, 5, 1), (1, 1, 6, 1), (1, 1, -1, 1), (2, 1, 0, 1)]
        {
            assert_eq!(
                led(Some(&newest), id, leader, epoch).leader("orders", 0).unwrap(),
                leads,
                "{id} {epoch}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_epoch_goes_back_if_all_answers_agree_for_long_enough() {
        let mut known = led(None, 1, 2, 5);
        for (epoch, expected) in [(4, 5), (4, 5), (5, 5), (4, 5), (4, 5), (4, 4), (3, 4)] {
            known = led(Some(&known), 1, 1, epoch);
            assert_eq!(known.topics["orders"].as_ref().unwrap().partitions[&0].epoch, expected);
            tokio::time::advance(BEHIND_MAX / 2).await;
        }
    }

    #[test]
    fn another_cluster_inherits_no_leader() {
        let old = Cluster { id: Some("old".into()), ..led(None, 1, 2, 5) };
        let new = led(Some(&old), 1, 1, 0);
        assert_eq!((new.leader("orders", 0).unwrap(), new.incarnation), (1, old.incarnation.next()));
        assert_eq!(led(Some(&new), 1, 1, 0).incarnation, new.incarnation);
    }

    #[test]
    fn a_snapshot_keeps_earlier_topics_but_no_errors_and_nothing_of_another_cluster() {
        let mut before = led(None, 1, 1, 0);
        before.topics.insert("events".into(), Ok(Topic::default()));
        before.topics.insert("secret".into(), Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED));
        for (id, names) in [(None, &["events", "orders"][..]), (Some("old".into()), &["orders"])] {
            before.id = id;
            let mut new = led(Some(&before), 1, 2, 1);
            new.keep_topics_of(&before);
            assert_eq!(Vec::from_iter(new.topics.keys().map(|name| &**name)), names);
            assert_eq!(new.leader("orders", 0).unwrap(), 2);
        }
    }

    #[test]
    fn the_error_kind_tells_why_there_is_no_leader() {
        let kind =
            |cluster: &Cluster, topic: &str, partition| cluster.leader(topic, partition).unwrap_err().kind();
        for nobody in [-1, 7] {
            assert_eq!(kind(&led(None, 1, nobody, 0), "orders", 0), ErrorKind::Retriable);
        }
        assert_eq!(kind(&led(None, 1, 1, 0), "orders", 1), ErrorKind::UnknownTopic);
        assert_eq!(kind(&led(None, 1, 1, 0), "events", 0), ErrorKind::UnknownTopic);
    }

    #[test]
    fn brokers_with_an_invalid_address_are_ignored() {
        let brokers = vec![
            broker_at(1, "a", 9092),
            broker_at(2, "b", 0),
            broker_at(3, "", 9092),
            broker_at(4, "c", 70000),
        ];
        let cluster = told(brokers, 1).unwrap();
        assert_eq!(cluster.brokers.keys().copied().collect::<Vec<_>>(), [1]);
        assert_eq!(cluster.controller, Some(1));
        assert_eq!(cluster.addresses()[&1].to_string(), "a:9092");
    }

    #[test]
    fn an_unlisted_controller_is_ignored() {
        for controller in [-1, 2] {
            assert_eq!(told(vec![broker_at(1, "a", 9092)], controller).unwrap().controller, None);
        }
        assert_eq!(told(vec![], 1).unwrap_err().kind(), ErrorKind::Retriable);
    }
}
