//! Listing and describing transactional ids (KIP-664).

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use ottla_protocol::messages::{
    describe_transactions::{DescribeTransactionsRequest, DescribeTransactionsResponse},
    init_producer_id::COPIED_IDS,
    list_transactions::{ListTransactionsRequest, ListTransactionsResponse},
};

use super::{
    Admin,
    all_brokers::TRANSACTIONS_TOPIC,
    check, known,
    split_request::{Answers, SplitRequest, ask_all, flatten, sent_to_coordinator},
};
use crate::{error::Error, metadata::cluster::Cluster};

/// The transactional ids of a cluster.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TransactionList {
    /// The ids, sorted.
    pub transactions: Vec<TransactionListing>,
    /// The brokers whose ids are missing from the list, each with the reason.
    pub failures: Vec<(i32, Error)>,
}

/// A transactional id in a list.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct TransactionListing {
    /// The transactional id.
    pub id: String,
    /// The producer id.
    pub producer_id: i64,
    /// The state of its last transaction, such as `Ongoing`, `CompleteCommit` or `CompleteAbort`.
    pub state: String,
}

/// A transactional id and its last transaction.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct TransactionDescription {
    /// The state, such as `Ongoing`, `CompleteCommit` or `CompleteAbort`.
    pub state: String,
    /// The producer id.
    pub producer_id: i64,
    /// The producer epoch.
    pub producer_epoch: i16,
    /// After this time, the coordinator aborts a transaction.
    pub timeout: Duration,
    /// When the transaction began, in milliseconds since 1970.
    pub start_timestamp: Option<i64>,
    /// The partitions in which it is open, sorted.
    pub partitions: Vec<(Arc<str>, i32)>,
}

impl Admin {
    /// Lists the transactional ids of all brokers. Requires Kafka 3.0.
    ///
    /// # Errors
    /// No broker returns its ids. If only some fail, [`TransactionList::failures`] names them.
    pub async fn list_transactions(&self) -> Result<TransactionList, Error> {
        let (mut transactions, failures) =
            self.list_of_brokers::<ListTransactions<false>, _>(TRANSACTIONS_TOPIC).await?;
        transactions.sort_by(|one, other| one.id.cmp(&other.id));
        // Two brokers can list an id while it moves.
        transactions.dedup_by(|one, other| one.id == other.id);
        Ok(TransactionList { transactions, failures })
    }

    /// Describes transactional ids, in the given order. Requires Kafka 3.0.
    ///
    /// # Errors
    /// No broker responds in time. Each id has its own result: `Broker` with TRANSACTIONAL_ID_NOT_FOUND if it is unknown.
    pub async fn describe_transactions<N: AsRef<str>>(
        &self,
        ids: impl IntoIterator<Item = N>,
    ) -> Result<Vec<(String, Result<TransactionDescription, Error>)>, Error> {
        let asked = ids.into_iter().map(|id| (id.as_ref().to_owned(), ())).collect();
        ask_all::<DescribeTransactions<false>>(&self.kafka, &[], asked).await
    }
}

pub(super) struct ListTransactions<const ONLY_OPEN: bool>;

impl<const ONLY_OPEN: bool> SplitRequest for ListTransactions<ONLY_OPEN> {
    type Key = i32;
    type Question = ();
    type Request = ListTransactionsRequest;
    type Answer = Vec<TransactionListing>;

    const VERSION_MIN: i16 = 0;

    fn name(key: &i32) -> String {
        format!("broker {key}")
    }

    fn broker(_: &Cluster, broker: &i32, _: u32) -> Result<i32, Error> {
        Ok(*broker)
    }

    fn request(_: &[(&i32, &())]) -> ListTransactionsRequest {
        let state_filters = ONLY_OPEN.then(|| "Ongoing".into()).into_iter().collect();
        ListTransactionsRequest { state_filters, ..Default::default() }
    }

    fn answers(response: ListTransactionsResponse, part: &[(&i32, &())]) -> Result<Answers<Self>, Error> {
        let broker = *part[0].0;
        check(response.error_code, None, || format!("listing the transactions of broker {broker}"))?;
        let listed = response.transaction_states.into_iter().map(|told| TransactionListing {
            id: told.transactional_id.into(),
            producer_id: told.producer_id,
            state: told.transaction_state.into(),
        });
        Ok([(broker, Ok(listed.collect()))].into())
    }
}

pub(super) struct DescribeTransactions<const TO_COPY: bool>;

impl<const TO_COPY: bool> SplitRequest for DescribeTransactions<TO_COPY> {
    type Key = String;
    type Question = ();
    type Request = DescribeTransactionsRequest;
    type Answer = TransactionDescription;

    const VERSION_MIN: i16 = 0;

    sent_to_coordinator!(Transaction);

    fn request(part: &[(&String, &())]) -> DescribeTransactionsRequest {
        let transactional_ids = part.iter().map(|(id, ())| id.as_str().into()).collect();
        let mut request = DescribeTransactionsRequest { transactional_ids, ..Default::default() };
        if TO_COPY {
            request.unknown_tagged_fields.insert(COPIED_IDS, Bytes::new());
        }
        request
    }

    fn answers(response: DescribeTransactionsResponse, _: &[(&String, &())]) -> Result<Answers<Self>, Error> {
        let answers = response.transaction_states.into_iter().map(|told| {
            let id = String::from(told.transactional_id);
            let mut partitions: Vec<_> =
                flatten(told.topics.into_iter().map(|it| (it.topic, it.partitions))).collect();
            partitions.sort();
            let description = TransactionDescription {
                state: told.transaction_state.into(),
                producer_id: told.producer_id,
                producer_epoch: told.producer_epoch,
                timeout: Duration::from_millis(told.transaction_timeout_ms.try_into().unwrap_or(0)),
                start_timestamp: known(told.transaction_start_time_ms),
                partitions,
            };
            let result = check(told.error_code, None, || format!("describing transactional id {id}"));
            (id, result.map(|()| description))
        });
        Ok(answers.collect())
    }
}
