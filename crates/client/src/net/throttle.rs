//! Finds the pause that a broker asks for in a response, if the client has exceeded a quota (KIP-219).
//!
//! The broker reads nothing from the connection during the pause. A request that was sent anyway could run into its timeout.

use std::time::Duration;

use bytes::Bytes;
use ottla_protocol::{ApiKey, Message, Reader, ResponseHeader, messages::produce::ProduceRequest};

use super::wire::read_answer;

/// The response's `throttle_time_ms`, unless it is 0. This runs for every response, so it decodes as little as it can.
pub(super) fn asked_in(frame: &Bytes, api: ApiKey, version: i16) -> Option<Duration> {
    let ms = if api == ApiKey::PRODUCE {
        // The field comes last, or before the tagged fields. Without a pause and without tags, the frame ends in zeros.
        let zeros = 4 + usize::from(version >= api.flexible_from());
        if frame.ends_with(&[0; 5][..zeros]) {
            return None;
        }
        read_answer::<ProduceRequest>(frame, version).ok()?.throttle_time_ms
    } else {
        let mut reader = Reader::new(frame);
        let at = position(api, version)?;
        ResponseHeader::decode(&mut reader, api.response_header_version(version)?).ok()?;
        i32::from_be_bytes(*frame.get(reader.position() + at..)?.first_chunk()?)
    };
    u64::try_from(ms).ok().filter(|ms| *ms > 0).map(Duration::from_millis)
}

/// The number of bytes between the header and the field, if the response has it at a fixed place.
fn position(api: ApiKey, version: i16) -> Option<usize> {
    let first_version = match api {
        ApiKey::API_VERSIONS
        | ApiKey::DESCRIBE_QUORUM
        | ApiKey::SASL_AUTHENTICATE
        | ApiKey::SASL_HANDSHAKE
        | ApiKey::WRITE_TXN_MARKERS => return None,
        ApiKey::OFFSET_DELETE => return Some(2),
        ApiKey::METADATA | ApiKey::OFFSET_COMMIT | ApiKey::OFFSET_FETCH => 3,
        ApiKey::CREATE_TOPICS
        | ApiKey::JOIN_GROUP
        | ApiKey::LIST_OFFSETS
        | ApiKey::OFFSET_FOR_LEADER_EPOCH => 2,
        ApiKey::DELETE_TOPICS
        | ApiKey::DESCRIBE_GROUPS
        | ApiKey::FETCH
        | ApiKey::FIND_COORDINATOR
        | ApiKey::HEARTBEAT
        | ApiKey::LEAVE_GROUP
        | ApiKey::LIST_GROUPS
        | ApiKey::SYNC_GROUP => 1,
        _ => 0,
    };
    (version >= first_version).then_some(0)
}

#[cfg(test)]
mod tests {
    use ottla_protocol::{
        Encoder, ErrorCode, Piece, Response, decode_response, encode_response,
        messages::{
            describe_quorum::DescribeQuorumResponse, fetch::FetchResponse, heartbeat::HeartbeatResponse,
            join_group::JoinGroupResponse, metadata::MetadataResponse, offset_delete::OffsetDeleteResponse,
            produce::ProduceResponse, share_fetch::ShareFetchResponse,
        },
    };

    use super::*;

    /// Compares the shortcut with the decoder, in all versions.
    fn check<R: Response>(response: &R, field: fn(R) -> i32) {
        for version in R::VERSIONS {
            let mut encoder = Encoder::new();
            encode_response(&mut encoder, 1, version, response).unwrap();
            let pieces = encoder.finish().flat_map(|piece| match piece {
                Piece::Bytes(bytes) => bytes,
                Piece::External { .. } => unreachable!("there are no records"),
            });
            let frame = Bytes::from_iter(pieces.skip(4));
            let expected = field(decode_response(&frame, version).unwrap().1).max(0);
            let found = asked_in(&frame, R::API_KEY, version).unwrap_or_default();
            assert_eq!(found.as_millis(), expected as u128, "{} {version}", R::NAME);
        }
    }

    #[test]
    fn the_pause_is_found_in_each_layout() {
        let error_code = ErrorCode::NOT_COORDINATOR;
        for throttle_time_ms in [0, 1, 65_536, -1] {
            check(&ProduceResponse { throttle_time_ms, ..Default::default() }, |it| it.throttle_time_ms);
            check(&FetchResponse { throttle_time_ms, ..Default::default() }, |it| it.throttle_time_ms);
            check(&ShareFetchResponse { throttle_time_ms, ..Default::default() }, |it| it.throttle_time_ms);
            check(&MetadataResponse { throttle_time_ms, ..Default::default() }, |it| it.throttle_time_ms);
            let joined = JoinGroupResponse {
                throttle_time_ms,
                error_code,
                protocol_name: Some("range".into()),
                ..Default::default()
            };
            check(&joined, |it| it.throttle_time_ms);
            check(&HeartbeatResponse { throttle_time_ms, error_code, ..Default::default() }, |it| {
                it.throttle_time_ms
            });
            check(&OffsetDeleteResponse { throttle_time_ms, error_code, ..Default::default() }, |it| {
                it.throttle_time_ms
            });
        }
        check(&DescribeQuorumResponse { error_code, ..Default::default() }, |_| 0);
    }
}
