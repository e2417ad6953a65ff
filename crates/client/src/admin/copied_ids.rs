//! The calls of `ottla mirror` about transactional ids. They are no part of the client's API, and may change in any version.

use ottla_protocol::{
    ErrorCode, Str,
    messages::{
        describe_transactions::DescribeTransactionsResponse,
        init_producer_id::{COPIED_IDS, CopiedId, InitProducerIdRequest, InitProducerIdResponse},
    },
};

use super::{
    Admin, TransactionDescription, TransactionListing,
    all_brokers::TRANSACTIONS_TOPIC,
    check,
    split_request::{Answers, SplitRequest, ask_all, sent_to_coordinator},
    transactions::{DescribeTransactions, ListTransactions},
};
use crate::{error::Error, kafka::Whom};

#[doc(hidden)]
impl Admin {
    /// Whether the brokers take the transactional ids of another cluster.
    pub async fn imports_transactions(&self) -> Result<bool, Error> {
        let request = |_| Import::request(&[]);
        let judge = |_: &InitProducerIdResponse| Ok(());
        let told = self
            .kafka
            .call_with(Whom::Any, Import::VERSION_MIN, request, self.kafka.deadline(), judge)
            .await?;
        Ok(told.unknown_tagged_fields.get(COPIED_IDS).is_some())
    }

    /// Describes ids for [`import_transactions`](Self::import_transactions).
    pub async fn export_transactions(
        &self,
        ids: Vec<String>,
    ) -> Result<Vec<(String, Result<TransactionDescription, Error>)>, Error> {
        ask_all::<DescribeTransactions<true>>(&self.kafka, &[], ids.into_iter().map(|id| (id, ())).collect())
            .await
    }

    /// Stores ids of another cluster. An id that a producer has used here fails with INVALID_TXN_STATE.
    pub async fn import_transactions(
        &self,
        ids: Vec<(String, TransactionDescription)>,
    ) -> Result<Vec<(String, Result<(), Error>)>, Error> {
        ask_all::<Import>(&self.kafka, &[], ids).await
    }

    /// Whether a broker denies the permission to describe this id. It does not look for the coordinator, because Kafka would
    /// create a topic for that.
    pub async fn hides_transaction(&self, id: &str) -> bool {
        let request = |_| DescribeTransactions::<false>::request(&[(&id.to_owned(), &())]);
        let judge = |_: &DescribeTransactionsResponse| Ok(());
        let told = self.kafka.call_with(Whom::Any, 0, request, self.kafka.deadline(), judge).await;
        let states = told.map(|it| it.transaction_states).unwrap_or_default();
        states.iter().any(|it| it.error_code == ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED)
    }

    /// The ids with an open transaction, of the brokers that respond.
    pub async fn list_open_transactions(&self) -> Result<Vec<TransactionListing>, Error> {
        Ok(self.list_of_brokers::<ListTransactions<true>, _>(TRANSACTIONS_TOPIC).await?.0)
    }
}

struct Import;

impl SplitRequest for Import {
    type Key = String;
    type Question = TransactionDescription;
    type Request = InitProducerIdRequest;
    type Answer = ();

    /// The first version with tagged fields.
    const VERSION_MIN: i16 = 2;
    const PART_MAX: usize = CopiedId::COUNT_MAX;

    sent_to_coordinator!(Transaction);

    fn request(part: &[(&String, &TransactionDescription)]) -> InitProducerIdRequest {
        let ids = Vec::from_iter(part.iter().map(|&(id, it)| CopiedId {
            id: id.clone(),
            producer_id: it.producer_id,
            producer_epoch: it.producer_epoch,
            timeout_ms: it.timeout.as_millis().try_into().unwrap_or(i32::MAX),
            is_committed: match it.state.as_str() {
                "PrepareCommit" | "CompleteCommit" => Some(true),
                "PrepareAbort" | "CompleteAbort" => Some(false),
                _ => None,
            },
        }));
        // A broker that does not know the tag refuses the empty id, and changes nothing.
        let mut request = InitProducerIdRequest { transactional_id: Some(Str::EMPTY), ..Default::default() };
        request.unknown_tagged_fields.insert(COPIED_IDS, CopiedId::encode(&ids));
        request
    }

    fn answers(
        response: InitProducerIdResponse,
        part: &[(&String, &TransactionDescription)],
    ) -> Result<Answers<Self>, Error> {
        check(response.error_code, None, || "importing transactional ids".into())?;
        let codes = response.unknown_tagged_fields.get(COPIED_IDS).cloned().unwrap_or_default();
        let answers = part.iter().zip(codes.as_chunks::<2>().0).map(|(&(id, _), code)| {
            let code = ErrorCode(i16::from_be_bytes([code[0], code[1]]));
            (id.clone(), check(code, None, || format!("importing {}", Self::name(id))))
        });
        Ok(answers.collect())
    }
}
