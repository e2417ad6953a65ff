//! Enforces the quotas of clients on their requests.
//!
//! A client that has used more than its quota gets its response at once, with the time that it has to wait (KIP-219).
//! The broker reads nothing from the connection until that time is over. So a client gains nothing by ignoring it.
//!
//! Produce requests count when they arrive, so that the requests behind them wait. Fetch responses count when they are
//! ready. A client that is over its quota gets no records, and no response has more records than its quota allows at
//! once, except for one batch.
//!
//! As long as no client has a quota, a request costs one check.

use std::{
    cell::Cell,
    future::{Future, poll_fn},
    pin::Pin,
    rc::Rc,
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use ottla_engine::rules::QuotaKind;
use ottla_protocol::{ApiKey, EncodeError, RequestHeader};

use crate::{
    context::{Context, RequestQuota},
    reply::{Answer, Frame, Part, Reply, RequestError},
};

/// The message of THROTTLING_QUOTA_EXCEEDED.
pub(crate) const QUOTA_EXCEEDED: &str =
    "the client creates or deletes more partitions than its quota allows: wait and retry";

impl Context {
    /// Counts an amount against a quota of the client. Returns how long the client has to wait.
    fn use_quota(&self, quota: &RequestQuota, kind: QuotaKind, amount: f64) -> Duration {
        self.with_user(|user| self.broker().security().use_quota(kind, user, &quota.client_id, amount))
    }

    fn with_user<T>(&self, use_name: impl FnOnce(&str) -> T) -> T {
        self.session.with_client(|client| {
            use_name(client.principal.strip_prefix("User:").unwrap_or(client.principal))
        })
    }

    /// Whether the client may have a quota.
    pub(crate) fn has_quota(&self) -> bool {
        self.throttle.request.is_some()
    }

    /// The maximum size of a fetch response. 0 means that the client gets no records now, `None` that it has no quota.
    pub(crate) fn fetch_quota(&self) -> Option<usize> {
        let quota = self.throttle.request.as_ref()?;
        let kind = QuotaKind::ConsumerByteRate;
        self.with_user(|user| self.broker().security().quota_burst(kind, user, &quota.client_id))
            .map(|space| space as usize)
    }

    /// Counts partitions that the request is about to create or delete. Returns `false` if it may not do that now.
    pub(crate) fn may_change_partitions(&self, partitions: usize) -> bool {
        let Some(quota) = &self.throttle.request else { return true };
        let kind = QuotaKind::ControllerMutationRate;
        let amount = partitions as f64;
        if !quota.is_strict {
            quota.wait.set(self.use_quota(quota, kind, amount));
            return true;
        }
        let used = self
            .with_user(|user| self.broker().security().use_free_quota(kind, user, &quota.client_id, amount));
        used.map_err(|wait| quota.wait.set(wait)).is_ok()
    }
}

/// Starts a request of `bytes`, and counts what it uses.
pub(crate) fn start(
    context: &Context,
    header: &RequestHeader,
    bytes: usize,
    start: impl FnOnce(&Context) -> Result<Reply, RequestError>,
) -> Result<Reply, RequestError> {
    if !context.broker().security().has_quotas() {
        return start(context);
    }
    let key = header.api_key;
    let version = header.api_version;
    let quota = Rc::new(RequestQuota {
        client_id: header.client_id.as_ref().map(ToString::to_string).unwrap_or_default(),
        is_strict: match key {
            ApiKey::CREATE_TOPICS => version >= 6,
            ApiKey::DELETE_TOPICS => version >= 5,
            ApiKey::CREATE_PARTITIONS => version >= 3,
            _ => false,
        },
        wait: Cell::default(),
    });
    let mut context = context.clone();
    context.throttle.request = Some(quota.clone());
    let mut wait = Duration::ZERO;
    if key == ApiKey::PRODUCE {
        wait = context.use_quota(&quota, QuotaKind::ProducerByteRate, bytes as f64);
        context.throttle.wait(wait);
    }
    let begun = context.broker().clock().monotonic();
    let reply = start(&context)?;
    let busy = context.broker().clock().monotonic().saturating_sub(begun);
    Ok(Metered { context, quota, key, version, wait, busy }.reply(reply))
}

/// A request that was started while there are quotas.
struct Metered {
    context: Context,
    quota: Rc<RequestQuota>,
    key: ApiKey,
    version: i16,
    /// How long the client has to wait because of the request itself.
    wait: Duration,
    /// How long the network thread has worked for the request.
    busy: Duration,
}

impl Metered {
    fn reply(self, reply: Reply) -> Reply {
        match reply {
            Reply::Nothing => Reply::Nothing,
            Reply::Now(frame) => Reply::Now(self.finish(frame)),
            Reply::Later(answer) => Reply::Later(Box::pin(self.answer(answer))),
            Reply::Detached(answer) => Reply::Detached(Box::pin(self.answer(answer))),
            Reply::First(first) => Reply::First(Box::pin(self.first(first))),
        }
    }

    async fn first(
        mut self,
        first: Pin<Box<dyn Future<Output = Result<Reply, RequestError>>>>,
    ) -> Result<Reply, RequestError> {
        let reply = self.run(first).await?;
        Ok(self.reply(reply))
    }

    async fn answer(mut self, answer: Answer) -> Result<Frame, EncodeError> {
        let frame = self.run(answer).await?;
        Ok(self.finish(frame))
    }

    /// Runs a future, and measures how long it works. Waiting does not count.
    async fn run<T>(&mut self, mut future: Pin<Box<dyn Future<Output = T>>>) -> T {
        let clock = self.context.broker().clock().clone();
        poll_fn(|waker| {
            let begun = clock.monotonic();
            let polled = future.as_mut().poll(waker);
            self.busy += clock.monotonic().saturating_sub(begun);
            polled
        })
        .await
    }

    /// Counts a response, and tells the client how long it has to wait.
    fn finish(self, mut frame: Frame) -> Frame {
        let Self { context, quota, key, version, .. } = self;
        let busy = context.use_quota(&quota, QuotaKind::RequestPercentage, self.busy.as_secs_f64());
        let mut wait = self.wait.max(busy).max(quota.wait.get());
        if key == ApiKey::FETCH || key == ApiKey::SHARE_FETCH {
            let bytes: usize = frame.iter().map(Part::len).sum();
            wait = wait.max(context.use_quota(&quota, QuotaKind::ConsumerByteRate, bytes as f64));
        }
        if wait > Duration::ZERO {
            context.throttle.wait(wait);
            announce(&mut frame, key, version, wait);
        }
        frame
    }
}

/// Writes the time that the client has to wait into an encoded response, if this version has a field for it.
fn announce(frame: &mut Frame, key: ApiKey, version: i16, wait: Duration) {
    let part = if key == ApiKey::PRODUCE { frame.last_mut() } else { frame.first_mut() };
    let Some(Part::Bytes(bytes)) = part else { return };
    let Some(at) = throttle_time_at(bytes, key, version) else { return };
    let millis = i32::try_from(wait.as_nanos().div_ceil(1_000_000)).unwrap_or(i32::MAX);
    let mut changed = BytesMut::from(std::mem::take(bytes));
    if let Some(field) = changed.get_mut(at..at + 4) {
        field.copy_from_slice(&millis.to_be_bytes());
    }
    *bytes = changed.freeze();
}

/// Where an encoded response has its throttle time.
fn throttle_time_at(response: &Bytes, key: ApiKey, version: i16) -> Option<usize> {
    let first_version = match key {
        ApiKey::SASL_HANDSHAKE
        | ApiKey::SASL_AUTHENTICATE
        | ApiKey::DESCRIBE_QUORUM
        | ApiKey::WRITE_TXN_MARKERS => return None,
        ApiKey::METADATA | ApiKey::OFFSET_COMMIT | ApiKey::OFFSET_FETCH => 3,
        ApiKey::LIST_OFFSETS
        | ApiKey::JOIN_GROUP
        | ApiKey::CREATE_TOPICS
        | ApiKey::OFFSET_FOR_LEADER_EPOCH => 2,
        ApiKey::PRODUCE
        | ApiKey::FETCH
        | ApiKey::FIND_COORDINATOR
        | ApiKey::HEARTBEAT
        | ApiKey::LEAVE_GROUP
        | ApiKey::SYNC_GROUP
        | ApiKey::DESCRIBE_GROUPS
        | ApiKey::LIST_GROUPS
        | ApiKey::API_VERSIONS
        | ApiKey::DELETE_TOPICS => 1,
        _ => 0,
    };
    if version < first_version {
        return None;
    }
    let is_flexible = version >= key.flexible_from();
    // The length, the correlation id, and the tagged fields of the header, of which there are none.
    let body = 8 + usize::from(key.response_header_version(version)? > 0);
    match key {
        // The last field. The broker sets no tagged fields after it.
        ApiKey::PRODUCE => response.len().checked_sub(4 + usize::from(is_flexible)),
        ApiKey::OFFSET_DELETE => Some(body + 2),
        // Behind the error and the list of APIs, which is shorter than 127.
        ApiKey::API_VERSIONS if is_flexible => {
            Some(body + 3 + 7 * usize::from(*response.get(body + 2)?).checked_sub(1)?)
        }
        ApiKey::API_VERSIONS => response.len().checked_sub(4),
        _ => Some(body),
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::{Response, decode_response, messages};

    use super::*;
    use crate::{dispatch::Api, reply::frame};

    /// Checks a response in all its versions. Its value has a throttle time of 5.
    fn check<R: Response + PartialEq + std::fmt::Debug>(
        response: &R,
        time_of: impl Fn(&mut R) -> &mut i32,
        tested: &mut Vec<ApiKey>,
    ) {
        for version in R::VERSIONS {
            let encode = || frame(7, version, response).unwrap();
            let decode = |frame: &Frame| {
                let [Part::Bytes(bytes)] = &frame[..] else { panic!("{frame:?}") };
                decode_response::<R>(&bytes.slice(4..), version).unwrap().1
            };
            let mut expected = decode(&encode());
            if *time_of(&mut expected) == 5 {
                *time_of(&mut expected) = 1235;
            }
            let mut announced = encode();
            announce(&mut announced, R::API_KEY, version, Duration::from_micros(1_234_001));
            assert_eq!(decode(&announced), expected, "{} {version}", R::NAME);
        }
        tested.push(R::API_KEY);
    }

    #[test]
    fn the_throttle_time_is_written_into_every_response() {
        let mut tested = vec![
            ApiKey::SASL_HANDSHAKE,
            ApiKey::SASL_AUTHENTICATE,
            ApiKey::DESCRIBE_QUORUM,
            ApiKey::WRITE_TXN_MARKERS,
        ];
        macro_rules! check {
            ($($module:ident $response:ident),* $(,)?) => {$(
                let response = messages::$module::$response { throttle_time_ms: 5, ..Default::default() };
                check(&response, |response| &mut response.throttle_time_ms, &mut tested);
            )*};
        }
        check!(
            add_offsets_to_txn AddOffsetsToTxnResponse,
            add_partitions_to_txn AddPartitionsToTxnResponse,
            alter_client_quotas AlterClientQuotasResponse,
            alter_configs AlterConfigsResponse,
            alter_partition_reassignments AlterPartitionReassignmentsResponse,
            alter_replica_log_dirs AlterReplicaLogDirsResponse,
            alter_share_group_offsets AlterShareGroupOffsetsResponse,
            alter_user_scram_credentials AlterUserScramCredentialsResponse,
            consumer_group_describe ConsumerGroupDescribeResponse,
            consumer_group_heartbeat ConsumerGroupHeartbeatResponse,
            create_acls CreateAclsResponse,
            create_partitions CreatePartitionsResponse,
            create_topics CreateTopicsResponse,
            delete_acls DeleteAclsResponse,
            delete_groups DeleteGroupsResponse,
            delete_records DeleteRecordsResponse,
            delete_share_group_offsets DeleteShareGroupOffsetsResponse,
            delete_topics DeleteTopicsResponse,
            describe_acls DescribeAclsResponse,
            describe_client_quotas DescribeClientQuotasResponse,
            describe_cluster DescribeClusterResponse,
            describe_configs DescribeConfigsResponse,
            describe_groups DescribeGroupsResponse,
            describe_log_dirs DescribeLogDirsResponse,
            describe_producers DescribeProducersResponse,
            describe_share_group_offsets DescribeShareGroupOffsetsResponse,
            describe_topic_partitions DescribeTopicPartitionsResponse,
            describe_transactions DescribeTransactionsResponse,
            describe_user_scram_credentials DescribeUserScramCredentialsResponse,
            elect_leaders ElectLeadersResponse,
            end_txn EndTxnResponse,
            fetch FetchResponse,
            find_coordinator FindCoordinatorResponse,
            get_telemetry_subscriptions GetTelemetrySubscriptionsResponse,
            heartbeat HeartbeatResponse,
            incremental_alter_configs IncrementalAlterConfigsResponse,
            init_producer_id InitProducerIdResponse,
            join_group JoinGroupResponse,
            leave_group LeaveGroupResponse,
            list_config_resources ListConfigResourcesResponse,
            list_groups ListGroupsResponse,
            list_offsets ListOffsetsResponse,
            list_partition_reassignments ListPartitionReassignmentsResponse,
            list_transactions ListTransactionsResponse,
            metadata MetadataResponse,
            offset_commit OffsetCommitResponse,
            offset_delete OffsetDeleteResponse,
            offset_fetch OffsetFetchResponse,
            offset_for_leader_epoch OffsetForLeaderEpochResponse,
            produce ProduceResponse,
            push_telemetry PushTelemetryResponse,
            share_acknowledge ShareAcknowledgeResponse,
            share_fetch ShareFetchResponse,
            share_group_describe ShareGroupDescribeResponse,
            share_group_heartbeat ShareGroupHeartbeatResponse,
            streams_group_describe StreamsGroupDescribeResponse,
            streams_group_heartbeat StreamsGroupHeartbeatResponse,
            sync_group SyncGroupResponse,
            txn_offset_commit TxnOffsetCommitResponse,
            update_features UpdateFeaturesResponse,
        );
        let versions = messages::api_versions::ApiVersionsResponse {
            api_keys: vec![Default::default(); Api::TABLE.len()],
            throttle_time_ms: 5,
            ..Default::default()
        };
        check(&versions, |response| &mut response.throttle_time_ms, &mut tested);
        let missing = Api::TABLE.iter().find(|api| !tested.contains(&api.key));
        assert!(missing.is_none(), "{:?} is not tested", missing.map(|api| api.key));
    }
}
