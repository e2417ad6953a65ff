//! The requests that a rule can refuse. Each error goes where Kafka would put it, because clients look nowhere else.
//!
//! | module | requests |
//! |---|---|
//! | `by_topic` | those with an error for each topic or partition |
//! | `produce` | Produce, whose batches must not overtake each other |
//! | `whole` | those with one error |

mod by_topic;
mod produce;
mod whole;

use bytes::Bytes;
use ottla_protocol::{
    ApiKey, ErrorCode, RequestFrame, Uuid,
    messages::{
        add_partitions_to_txn::AddPartitionsToTxnRequest, create_partitions::CreatePartitionsRequest,
        create_topics::CreateTopicsRequest, fetch::FetchRequest, list_offsets::ListOffsetsRequest,
        offset_commit::OffsetCommitRequest, txn_offset_commit::TxnOffsetCommitRequest,
    },
};

use self::by_topic::ByTopic;
pub(crate) use self::produce::FirstBatches;
use crate::{
    offline::Offline,
    plan::{Answer, Plan, Unreadable},
};

/// The topics and partitions to which a fault applies.
#[derive(Clone)]
pub(crate) enum Selection {
    All,
    /// It has no id while it does not exist.
    Topic {
        name: String,
        id: Option<Uuid>,
        partition: Option<i32>,
    },
    Offline(Offline),
}

impl Selection {
    /// Whether the selection includes this partition. Without an index, it must include the whole topic.
    /// The version of the request decides whether the topic's name or its id is empty.
    fn has(&self, topic: (&str, Uuid), index: Option<i32>) -> bool {
        match self {
            Self::All => true,
            Self::Topic { name, id, partition } => {
                (name == topic.0 || *id == Some(topic.1)) && (partition.is_none() || *partition == index)
            }
            Self::Offline(offline) => index.is_some_and(|index| offline.dead_leader(topic, index).is_some()),
        }
    }

    /// The partition that a rule names.
    fn partition(&self) -> Option<i32> {
        if let Self::Topic { partition, .. } = self { *partition } else { None }
    }
}

/// The errors for the parts of a request. A part gets the first error that selects it.
type Refusals = [(ErrorCode, Selection)];

type NamesAny = fn(&RequestFrame, &Selection) -> Result<bool, Unreadable>;
type RefuseTopics = fn(&RequestFrame, &Refusals) -> Result<Plan, Unreadable>;
type RefuseWhole = fn(&RequestFrame, ErrorCode) -> Result<Plan, Unreadable>;

/// A kind of request that a rule can refuse.
pub(crate) struct Kind {
    key: ApiKey,
    way: Way,
}

enum Way {
    Produce,
    Metadata,
    ByTopic(NamesAny, RefuseTopics),
    Whole(RefuseWhole),
}

impl Kind {
    const ALL: &[Self] = &[
        Self { key: ApiKey::PRODUCE, way: Way::Produce },
        Self::by_topic::<FetchRequest>(),
        Self::by_topic::<ListOffsetsRequest>(),
        Self { key: ApiKey::METADATA, way: Way::Metadata },
        Self::by_topic::<OffsetCommitRequest>(),
        Self::whole(ApiKey::OFFSET_FETCH, whole::offset_fetch),
        Self::whole(ApiKey::FIND_COORDINATOR, whole::find_coordinator),
        Self::whole(ApiKey::JOIN_GROUP, whole::join_group),
        Self::whole(ApiKey::SYNC_GROUP, whole::sync_group),
        Self::whole(ApiKey::HEARTBEAT, whole::heartbeat),
        Self::whole(ApiKey::LEAVE_GROUP, whole::leave_group),
        Self::whole(ApiKey::CONSUMER_GROUP_HEARTBEAT, whole::consumer_group_heartbeat),
        Self::whole(ApiKey::INIT_PRODUCER_ID, whole::init_producer_id),
        Self::by_topic::<AddPartitionsToTxnRequest>(),
        Self::whole(ApiKey::ADD_OFFSETS_TO_TXN, whole::add_offsets_to_txn),
        Self::by_topic::<TxnOffsetCommitRequest>(),
        Self::whole(ApiKey::END_TXN, whole::end_txn),
        Self::by_topic::<CreateTopicsRequest>(),
        Self::by_topic::<CreatePartitionsRequest>(),
        Self::whole(ApiKey::DELETE_TOPICS, whole::delete_topics),
    ];

    const fn by_topic<R: ByTopic>() -> Self {
        Self { key: R::API_KEY, way: Way::ByTopic(by_topic::names_any::<R>, by_topic::refuse::<R>) }
    }

    const fn whole(key: ApiKey, refuse: RefuseWhole) -> Self {
        Self { key, way: Way::Whole(refuse) }
    }

    pub(crate) fn of(key: ApiKey) -> Option<&'static Self> {
        Self::ALL.iter().find(|kind| kind.key == key)
    }

    /// The names of some kinds, for people.
    pub(crate) fn names(is_wanted: fn(&Self) -> bool) -> String {
        Vec::from_iter(Self::ALL.iter().filter(|kind| is_wanted(kind)).map(|kind| kind.key.to_string()))
            .join(", ")
    }

    /// Whether a rule can select its topics.
    pub(crate) fn has_topics(&self) -> bool {
        !matches!(self.way, Way::Whole(_))
    }

    /// Whether a rule can select its partitions.
    pub(crate) fn has_partitions(&self) -> bool {
        self.has_topics() && ![ApiKey::CREATE_TOPICS, ApiKey::CREATE_PARTITIONS].contains(&self.key)
    }

    /// Whether a request names a selected topic or partition.
    pub(crate) fn names_any(&self, request: &RequestFrame, selection: &Selection) -> bool {
        match self.way {
            Way::Produce => produce::names_any(request, selection).unwrap_or(false),
            Way::Metadata => by_topic::metadata_names_any(request, selection).unwrap_or(false),
            Way::ByTopic(names_any, _) => names_any(request, selection).unwrap_or(false),
            Way::Whole(_) => false,
        }
    }
}

/// Plans a request, whose frame is `bytes`.
pub(crate) fn plan(
    bytes: &Bytes,
    request: &RequestFrame,
    refusals: &Refusals,
    first_batches: &mut FirstBatches,
) -> Result<Plan, Unreadable> {
    match (Kind::of(request.header.api_key).map(|kind| &kind.way), refusals) {
        (Some(Way::Produce), _) => produce::plan(bytes, request, refusals, first_batches),
        (Some(Way::Metadata), [(code, selection), ..]) => {
            by_topic::refuse_metadata(request, selection, *code)
        }
        (Some(Way::ByTopic(_, refuse)), [_, ..]) => refuse(request, refusals),
        (Some(Way::Whole(refuse)), [(code, _), ..]) => refuse(request, *code),
        _ => Ok(Plan::pass(bytes.clone(), Answer::FromBroker)),
    }
}
