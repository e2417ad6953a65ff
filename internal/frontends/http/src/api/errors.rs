//! The HTTP status of each error of the engine.

use hyper::StatusCode;
use ottla_engine::{
    AddPartitionsError, AlterError, CreateError, DeleteError, SecurityError, TrimError, TrimFailure,
    coordinator::{classic::Refusal, transaction},
    groups::GroupError,
    queues::workers::WorkError,
    transactions::TransactionError,
};
use ottla_monitor::Unavailable;
use ottla_operator::OperatorError;
use ottla_storage::{AppendError, ReadError, StateStoreError};
use tokio::task::JoinError;

use crate::reply::Error;

macro_rules! statuses {
    ($($error:ty { $($pattern:pat => $status:ident,)* })*) => {$(
        impl From<$error> for Error {
            fn from(error: $error) -> Self {
                Self::new(match error { $($pattern => StatusCode::$status,)* }, error)
            }
        }
    )*};
}

statuses! {
    CreateError {
        CreateError::Exists(_) | CreateError::Collision(..) => CONFLICT,
        CreateError::Store(_) => SERVICE_UNAVAILABLE,
        _ => BAD_REQUEST,
    }
    DeleteError {
        DeleteError::Unknown => NOT_FOUND,
        DeleteError::Protected(_) | DeleteError::NoRestorePoint(_) => CONFLICT,
        DeleteError::Store(_) => SERVICE_UNAVAILABLE,
        _ => BAD_REQUEST,
    }
    AlterError {
        AlterError::Unknown => NOT_FOUND,
        AlterError::Protected(_) => CONFLICT,
        AlterError::Store(_) => SERVICE_UNAVAILABLE,
        _ => BAD_REQUEST,
    }
    AddPartitionsError {
        AddPartitionsError::Unknown => NOT_FOUND,
        AddPartitionsError::Store(_) => SERVICE_UNAVAILABLE,
        _ => BAD_REQUEST,
    }
    GroupError {
        GroupError::NotFound | GroupError::Classic(Refusal::GroupNotFound) => NOT_FOUND,
        GroupError::Classic(_) | GroupError::Consumer(_) | GroupError::Offset(_) | GroupError::Share(_) | GroupError::OtherKind => CONFLICT,
        GroupError::WorkQueue => CONFLICT,
        GroupError::Unreadable(_) => INTERNAL_SERVER_ERROR,
        _ => SERVICE_UNAVAILABLE,
    }
    TransactionError {
        TransactionError::Refused(transaction::Refusal::Ending) => SERVICE_UNAVAILABLE,
        TransactionError::Refused(_) => CONFLICT,
        TransactionError::EmptyId => BAD_REQUEST,
        _ => SERVICE_UNAVAILABLE,
    }
    SecurityError {
        SecurityError::Limit(_) | SecurityError::LastSuperUser(_) => BAD_REQUEST,
        SecurityError::Store(_) => SERVICE_UNAVAILABLE,
    }
    TrimError {
        TrimError::Internal | TrimError::OnlyCompacted => BAD_REQUEST,
        TrimError::Protected(_) => CONFLICT,
    }
    OperatorError {
        OperatorError::Invalid(_) | OperatorError::Refused(_) => BAD_REQUEST,
        OperatorError::NotFound(_) => NOT_FOUND,
        OperatorError::Unavailable(_) => SERVICE_UNAVAILABLE,
    }
    WorkError {
        WorkError::Invalid(_) => BAD_REQUEST,
        WorkError::NotFound(_) => NOT_FOUND,
        WorkError::Stale => CONFLICT,
        WorkError::Unavailable(_) => SERVICE_UNAVAILABLE,
    }
    ReadError {
        ReadError::Deleted => NOT_FOUND,
        ReadError::Moved => SERVICE_UNAVAILABLE,
        _ => INTERNAL_SERVER_ERROR,
    }
    AppendError {
        AppendError::DiskFull | AppendError::Backlog | AppendError::Closed | AppendError::ReadOnly | AppendError::Failed(_) | AppendError::NotLeader | AppendError::Moved | AppendError::NotCopied(_) | AppendError::Unavailable => SERVICE_UNAVAILABLE,
        _ => BAD_REQUEST,
    }
}

impl From<TrimFailure> for Error {
    fn from(failure: TrimFailure) -> Self {
        match failure {
            TrimFailure::StaysInView(_) | TrimFailure::NoRestorePoint(_) => {
                Self::new(StatusCode::CONFLICT, failure)
            }
            TrimFailure::Storage(error) => error.into(),
        }
    }
}

impl From<StateStoreError> for Error {
    fn from(error: StateStoreError) -> Self {
        Self::unavailable(error)
    }
}

impl From<Unavailable> for Error {
    fn from(Unavailable(why): Unavailable) -> Self {
        Self::unavailable(why)
    }
}

impl From<JoinError> for Error {
    fn from(error: JoinError) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, error)
    }
}
