//! The rule that admits a batch or offsets to a transaction. A single broker applies it to the transaction in memory, and a
//! cluster to the rows of its database.

use ottla_records::{BatchHeader, ProducerEpoch, ProducerInstance};

use crate::AppendError;

/// Whether a producer may add something to its transaction.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Admission {
    /// Its open transaction has the partition.
    Admitted,
    /// It has no open transaction with this partition.
    NotAdded,
    /// Its transactional id has this other epoch.
    Fenced(ProducerEpoch),
    /// No transactional id has this producer.
    UnknownProducer,
}

impl Admission {
    /// `current` is the producer of the transactional id. `has_partition` tells whether its open transaction has the partition.
    pub fn of(sender: ProducerInstance, current: ProducerInstance, has_partition: bool) -> Self {
        if current.id != sender.id {
            Self::UnknownProducer
        } else if current.epoch != sender.epoch {
            Self::Fenced(current.epoch)
        } else if has_partition {
            Self::Admitted
        } else {
            Self::NotAdded
        }
    }

    /// The error with which a log refuses this batch, if it does.
    pub fn append_error(self, header: &BatchHeader) -> Option<AppendError> {
        let producer = header.producer_id.0;
        let got = header.producer_epoch;
        match self {
            Self::Admitted => None,
            Self::Fenced(current) => Some(AppendError::StaleProducerEpoch { producer, current, got }),
            Self::NotAdded | Self::UnknownProducer => Some(AppendError::NotInTransaction),
        }
    }
}
