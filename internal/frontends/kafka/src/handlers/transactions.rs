//! The parts that the handlers of transactions share: the isolation level, and the error codes that each version knows.

use ottla_engine::{topics::read::Isolation, transactions::TransactionError};
use ottla_protocol::ErrorCode;

use crate::{context::Call, errors};

pub(super) fn isolation(level: i8) -> Isolation {
    if level == 1 { Isolation::Committed } else { Isolation::Uncommitted }
}

/// The first versions of a request whose clients know the newer error codes.
#[derive(Clone, Copy)]
pub(super) struct Codes {
    /// PRODUCER_FENCED (KIP-588).
    pub(super) fenced_from: i16,
    /// TRANSACTION_ABORTABLE (KIP-890).
    pub(super) abortable_from: i16,
}

impl Codes {
    pub(super) fn of(self, call: Call, error: impl Into<TransactionError>) -> ErrorCode {
        let error = error.into();
        // After INVALID_TXN_STATE, a Java producer could not even abort.
        if matches!(error, TransactionError::TooLarge(_)) && call.version < self.abortable_from {
            return ErrorCode::POLICY_VIOLATION;
        }
        match errors::transaction(&error) {
            ErrorCode::PRODUCER_FENCED if call.version < self.fenced_from => {
                ErrorCode::INVALID_PRODUCER_EPOCH
            }
            ErrorCode::TRANSACTION_ABORTABLE if call.version < self.abortable_from => {
                ErrorCode::INVALID_TXN_STATE
            }
            code => code,
        }
    }
}
