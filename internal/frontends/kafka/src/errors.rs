//! The one place where errors of the engine become Kafka's error codes.

use ottla_engine::{
    AddPartitionsError, AlterError, CreateError, DeleteError, SecurityError, WriteError,
    coordinator::{classic, consumer, share, streams, transaction::Refusal},
    groups::GroupError,
    transactions::TransactionError,
};
use ottla_protocol::ErrorCode;
use ottla_records::{
    BatchError, RecordFault,
    convert::{ConvertError, MessageFault},
};
use ottla_storage::{AppendError, ReadError, StateStoreError};

pub(crate) fn produce(error: &WriteError) -> ErrorCode {
    match error {
        WriteError::Internal | WriteError::View(_) | WriteError::ViewMissing | WriteError::CopyToOrdered => {
            ErrorCode::INVALID_TOPIC_EXCEPTION
        }
        WriteError::TooLargeForBudget { .. }
        | WriteError::TooLargeForTarget { .. }
        | WriteError::TooLargeToOpen { .. }
        | WriteError::NoMemory => ErrorCode::MESSAGE_TOO_LARGE,
        WriteError::UnknownPartition(_) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        WriteError::SchedulesFull => ErrorCode::POLICY_VIOLATION,
        WriteError::InvalidRecords(_) => ErrorCode::INVALID_RECORD,
        // Clients send the batch again.
        WriteError::CannotValidate(_) | WriteError::NeedsWorker => ErrorCode::REQUEST_TIMED_OUT,
        WriteError::Convert(error) => unconverted(error),
        WriteError::Batch(error) => batch(error),
        WriteError::Transaction(refusal) => transaction(&(*refusal).into()),
    }
}

fn batch(error: &BatchError) -> ErrorCode {
    match error {
        BatchError::BadLength { .. } | BatchError::Crc { .. } => ErrorCode::CORRUPT_MESSAGE,
        BatchError::TooLarge { .. } => ErrorCode::MESSAGE_TOO_LARGE,
        BatchError::AppendTime | BatchError::Timestamp { .. } => ErrorCode::INVALID_TIMESTAMP,
        BatchError::Record { fault, .. } => record(fault),
        // Like Kafka, this treats a truncated batch as no batch.
        BatchError::Torn { .. }
        | BatchError::NoBatch
        | BatchError::MoreThanOneBatch { .. }
        | BatchError::OldMagic { .. }
        | BatchError::UnknownMagic { .. }
        | BatchError::RecordCount { .. }
        | BatchError::LastOffsetDelta { .. }
        | BatchError::ControlBatch
        | BatchError::DeleteHorizon
        | BatchError::UnknownCompression { .. }
        | BatchError::Compressed { .. }
        | BatchError::OtherCompression { .. }
        | BatchError::Producer { .. }
        | BatchError::TransactionalWithoutProducer
        | BatchError::AfterLastRecord { .. } => ErrorCode::INVALID_RECORD,
    }
}

fn record(fault: &RecordFault) -> ErrorCode {
    match fault {
        RecordFault::Timestamp { .. } => ErrorCode::INVALID_TIMESTAMP,
        RecordFault::CutOff
        | RecordFault::Layout
        | RecordFault::NegativeLength { .. }
        | RecordFault::OffsetDelta { .. }
        | RecordFault::NoKey => ErrorCode::INVALID_RECORD,
    }
}

/// The error for records from a producer that could not be converted.
fn unconverted(error: &ConvertError) -> ErrorCode {
    match error {
        ConvertError::TooLarge | ConvertError::Decompressed { .. } => ErrorCode::MESSAGE_TOO_LARGE,
        ConvertError::Message { fault: MessageFault::Crc { .. }, .. }
        | ConvertError::Wrapper { fault: MessageFault::Crc { .. } } => ErrorCode::CORRUPT_MESSAGE,
        _ => ErrorCode::INVALID_RECORD,
    }
}

pub(crate) fn append(error: &AppendError) -> ErrorCode {
    match error {
        AppendError::OutOfOrderSequence { .. } => ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
        AppendError::StaleProducerEpoch { .. } => ErrorCode::INVALID_PRODUCER_EPOCH,
        AppendError::DiskFull
        | AppendError::Backlog
        | AppendError::Closed
        | AppendError::ReadOnly
        | AppendError::Unavailable
        | AppendError::Failed(_) => ErrorCode::KAFKA_STORAGE_ERROR,
        AppendError::NotLeader | AppendError::Moved | AppendError::NotCopied(_) => {
            ErrorCode::NOT_LEADER_OR_FOLLOWER
        }
        AppendError::Misplaced { .. } => ErrorCode::OFFSET_OUT_OF_RANGE,
        AppendError::InTransaction | AppendError::NotInTransaction => ErrorCode::INVALID_TXN_STATE,
        AppendError::Deleted => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        AppendError::TooLarge { .. } => ErrorCode::MESSAGE_TOO_LARGE,
    }
}

pub(crate) fn read(error: &ReadError) -> ErrorCode {
    match error {
        ReadError::OutOfRange { .. } => ErrorCode::OFFSET_OUT_OF_RANGE,
        ReadError::Damaged { .. } => ErrorCode::CORRUPT_MESSAGE,
        ReadError::Deleted => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        ReadError::Moved => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        ReadError::Failed(_) => ErrorCode::KAFKA_STORAGE_ERROR,
    }
}

pub(crate) fn create(error: &CreateError) -> ErrorCode {
    match error {
        CreateError::Name(_) | CreateError::Collision(..) => ErrorCode::INVALID_TOPIC_EXCEPTION,
        CreateError::Exists(_) => ErrorCode::TOPIC_ALREADY_EXISTS,
        CreateError::Partitions(_) => ErrorCode::INVALID_PARTITIONS,
        CreateError::ReplicationFactor(_) => ErrorCode::INVALID_REPLICATION_FACTOR,
        CreateError::Limit(_) => ErrorCode::POLICY_VIOLATION,
        CreateError::Setting(_) | CreateError::View(_) => ErrorCode::INVALID_CONFIG,
        CreateError::Store(error) => store(error),
    }
}

pub(crate) fn delete(error: &DeleteError) -> ErrorCode {
    match error {
        DeleteError::Unknown => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        DeleteError::Internal | DeleteError::View(_) => ErrorCode::INVALID_TOPIC_EXCEPTION,
        DeleteError::Protected(_) | DeleteError::NoRestorePoint(_) => ErrorCode::POLICY_VIOLATION,
        DeleteError::SwitchedOff => ErrorCode::TOPIC_DELETION_DISABLED,
        DeleteError::Store(error) => store(error),
    }
}

pub(crate) fn alter(error: &AlterError) -> ErrorCode {
    match error {
        AlterError::Unknown => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        AlterError::Setting(_) => ErrorCode::INVALID_CONFIG,
        AlterError::Internal => ErrorCode::INVALID_REQUEST,
        AlterError::Limit(_) | AlterError::Protected(_) => ErrorCode::POLICY_VIOLATION,
        AlterError::Store(error) => store(error),
    }
}

/// The error code and the message of a change to users or permissions.
pub(crate) fn security(error: &SecurityError) -> (ErrorCode, String) {
    let code = match error {
        SecurityError::Limit(_) | SecurityError::LastSuperUser(_) => ErrorCode::POLICY_VIOLATION,
        SecurityError::Store(error) => store(error),
    };
    (code, error.to_string())
}

pub(crate) fn add_partitions(error: &AddPartitionsError) -> ErrorCode {
    match error {
        AddPartitionsError::Unknown => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        AddPartitionsError::Internal => ErrorCode::INVALID_TOPIC_EXCEPTION,
        AddPartitionsError::Count(_) => ErrorCode::INVALID_PARTITIONS,
        AddPartitionsError::Store(error) => store(error),
    }
}

pub(crate) fn store(error: &StateStoreError) -> ErrorCode {
    match error {
        StateStoreError::DiskFull | StateStoreError::Failed(_) => ErrorCode::KAFKA_STORAGE_ERROR,
        // Clients retry a storage error, but this request would be refused again.
        StateStoreError::Refused(_) => ErrorCode::UNKNOWN_SERVER_ERROR,
    }
}

/// The error for a request that got no producer id. Clients retry it. A storage error would be fatal to older
/// producers here.
pub(crate) fn producer_id(error: &StateStoreError) -> ErrorCode {
    match error {
        StateStoreError::DiskFull | StateStoreError::Failed(_) => ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
        StateStoreError::Refused(_) => ErrorCode::UNKNOWN_SERVER_ERROR,
    }
}

/// The error for a topic that a Metadata request could not create. If the store failed, clients ask again.
/// Several clients would give up on a storage error here.
pub(crate) fn create_by_metadata(error: &CreateError) -> ErrorCode {
    match error {
        CreateError::Store(StateStoreError::DiskFull | StateStoreError::Failed(_)) => {
            ErrorCode::LEADER_NOT_AVAILABLE
        }
        error => create(error),
    }
}

/// The error for a request that a group refused. Handlers add the exceptions of single APIs.
pub(crate) fn group(error: &GroupError) -> ErrorCode {
    match error {
        GroupError::Classic(refusal) => classic(refusal),
        GroupError::Consumer(refusal) => consumer(refusal),
        GroupError::Offset(refusal) => offset(refusal),
        GroupError::OtherProtocol => ErrorCode::INCONSISTENT_GROUP_PROTOCOL,
        GroupError::Share(share::Refusal::Invalid(_)) => ErrorCode::INVALID_REQUEST,
        GroupError::Share(share::Refusal::GroupFull(_)) => ErrorCode::GROUP_MAX_SIZE_REACHED,
        GroupError::Share(share::Refusal::UnknownMember(_)) => ErrorCode::UNKNOWN_MEMBER_ID,
        GroupError::Share(share::Refusal::FencedEpoch(_)) => ErrorCode::FENCED_MEMBER_EPOCH,
        GroupError::Streams(streams::Refusal::Member(refusal)) => consumer(refusal),
        GroupError::Streams(streams::Refusal::Invalid(_)) => ErrorCode::INVALID_REQUEST,
        GroupError::Streams(streams::Refusal::InvalidTopology(_)) => ErrorCode::STREAMS_INVALID_TOPOLOGY,
        GroupError::Streams(streams::Refusal::OtherTopology) => ErrorCode::STREAMS_INVALID_TOPOLOGY_EPOCH,
        GroupError::NotFound | GroupError::OtherKind => ErrorCode::GROUP_ID_NOT_FOUND,
        GroupError::WorkQueue => ErrorCode::POLICY_VIOLATION,
        GroupError::NoMemory => ErrorCode::GROUP_MAX_SIZE_REACHED,
        // Clients retry after a short wait, without looking for another coordinator.
        GroupError::Busy | GroupError::TopicReplaced | GroupError::UnknownWorkers => {
            ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
        }
        GroupError::Unreadable(_) | GroupError::Store(StateStoreError::Refused(_)) => {
            ErrorCode::UNKNOWN_SERVER_ERROR
        }
        // Kafka returns this error too when it cannot write a group's log. Clients of every API then look up
        // the coordinator and retry.
        GroupError::Store(StateStoreError::DiskFull | StateStoreError::Failed(_)) => {
            ErrorCode::NOT_COORDINATOR
        }
        GroupError::Moved => ErrorCode::NOT_COORDINATOR,
        GroupError::Stopping => ErrorCode::COORDINATOR_NOT_AVAILABLE,
    }
}

/// The error for a request about a transaction. `handlers::transactions` adapts it to older clients.
pub(crate) fn transaction(error: &TransactionError) -> ErrorCode {
    match error {
        TransactionError::Refused(Refusal::UnknownProducer) => ErrorCode::INVALID_PRODUCER_ID_MAPPING,
        TransactionError::Refused(Refusal::Fenced) => ErrorCode::PRODUCER_FENCED,
        TransactionError::Refused(Refusal::InvalidState) => ErrorCode::INVALID_TXN_STATE,
        TransactionError::Refused(Refusal::NotAdded) | TransactionError::TooLarge(_) => {
            ErrorCode::TRANSACTION_ABORTABLE
        }
        TransactionError::Refused(Refusal::Ending) => ErrorCode::CONCURRENT_TRANSACTIONS,
        TransactionError::Moved => ErrorCode::NOT_COORDINATOR,
        TransactionError::EmptyId => ErrorCode::INVALID_REQUEST,
        TransactionError::Timeout(_) => ErrorCode::INVALID_TRANSACTION_TIMEOUT,
        TransactionError::Pattern(_) => ErrorCode::INVALID_REGULAR_EXPRESSION,
        TransactionError::Group(error) => group(error),
        TransactionError::Marker(error) => append(error),
        TransactionError::Store(error) => producer_id(error),
        // Clients retry after a short wait.
        TransactionError::NoMemory | TransactionError::Stopping => ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
    }
}

pub(crate) fn classic(refusal: &classic::Refusal) -> ErrorCode {
    use classic::Refusal;
    match refusal {
        Refusal::UnknownMember => ErrorCode::UNKNOWN_MEMBER_ID,
        Refusal::IllegalGeneration => ErrorCode::ILLEGAL_GENERATION,
        Refusal::RebalanceInProgress => ErrorCode::REBALANCE_IN_PROGRESS,
        Refusal::InconsistentProtocol => ErrorCode::INCONSISTENT_GROUP_PROTOCOL,
        Refusal::MemberIdRequired(_) => ErrorCode::MEMBER_ID_REQUIRED,
        Refusal::FencedInstance => ErrorCode::FENCED_INSTANCE_ID,
        Refusal::GroupMaxSizeReached => ErrorCode::GROUP_MAX_SIZE_REACHED,
        Refusal::InvalidSessionTimeout => ErrorCode::INVALID_SESSION_TIMEOUT,
        Refusal::TooManyPendingMembers => ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
        Refusal::CoordinatorNotAvailable => ErrorCode::COORDINATOR_NOT_AVAILABLE,
        Refusal::NotCoordinator => ErrorCode::NOT_COORDINATOR,
        Refusal::NonEmptyGroup => ErrorCode::NON_EMPTY_GROUP,
        Refusal::GroupNotFound => ErrorCode::GROUP_ID_NOT_FOUND,
    }
}

fn consumer(refusal: &consumer::Refusal) -> ErrorCode {
    use consumer::Refusal;
    match refusal {
        Refusal::Invalid(_) => ErrorCode::INVALID_REQUEST,
        Refusal::UnsupportedAssignor { .. } => ErrorCode::UNSUPPORTED_ASSIGNOR,
        Refusal::GroupFull { .. } => ErrorCode::GROUP_MAX_SIZE_REACHED,
        Refusal::UnknownMember { .. } | Refusal::UnknownInstance { .. } => ErrorCode::UNKNOWN_MEMBER_ID,
        Refusal::FencedEpoch { .. } => ErrorCode::FENCED_MEMBER_EPOCH,
        Refusal::UnreleasedInstance { .. } => ErrorCode::UNRELEASED_INSTANCE_ID,
        Refusal::FencedInstance { .. } => ErrorCode::FENCED_INSTANCE_ID,
        Refusal::InvalidPattern { .. } => ErrorCode::INVALID_REGULAR_EXPRESSION,
        Refusal::Dead => ErrorCode::GROUP_ID_NOT_FOUND,
    }
}

fn offset(refusal: &consumer::OffsetRefusal) -> ErrorCode {
    use consumer::OffsetRefusal;
    match refusal {
        OffsetRefusal::UnknownMember { .. } => ErrorCode::UNKNOWN_MEMBER_ID,
        OffsetRefusal::StaleEpoch { .. } | OffsetRefusal::StalePartition { .. } => {
            ErrorCode::STALE_MEMBER_EPOCH
        }
        OffsetRefusal::IllegalGeneration { .. } => ErrorCode::ILLEGAL_GENERATION,
        OffsetRefusal::OldVersion => ErrorCode::UNSUPPORTED_VERSION,
    }
}
