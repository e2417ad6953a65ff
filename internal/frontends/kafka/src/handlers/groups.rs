//! Functions that the handlers of the group APIs share: client addresses, ids of new members, and errors.

use std::{collections::HashSet, fmt};

use ottla_budget::Reservation;
use ottla_engine::{Broker, groups::GroupError};
use ottla_protocol::{ErrorCode, Str};
use ottla_storage::Random;
use tokio::sync::watch;

use crate::{context::Context, errors};

/// The maximum length of a string in the protocol, in bytes.
pub(super) const TEXT_MAX: usize = i16::MAX as usize;
/// The maximum length of an error message, in bytes.
const REASON_MAX: usize = 1000;

/// Removes repeated names from a request. Otherwise a small request could cause a very large response.
pub(super) fn each_once(names: Vec<Str>) -> impl Iterator<Item = Str> {
    let mut seen = HashSet::new();
    names.into_iter().filter(move |name| seen.insert(name.clone()))
}

/// The code for an error. Errors that the client did not cause are also reported.
pub(super) fn code(broker: &Broker, what: &'static str, error: &GroupError) -> ErrorCode {
    // The engine reports a group that it cannot read.
    if matches!(error, GroupError::Store(_)) {
        broker.failures().failed(what, error);
    }
    errors::group(error)
}

/// The address of the client, in Kafka's format.
pub(super) fn client_host(context: &Context) -> String {
    format!("/{}", context.peer.ip().to_canonical())
}

/// A random UUID (version 4), as text.
pub(super) fn uuid(random: &dyn Random) -> String {
    let mut bytes = random.next_16();
    bytes[6] = (bytes[6] & 0x0f) | 0x40;
    bytes[8] = (bytes[8] & 0x3f) | 0x80;
    let hex = format!("{:032x}", u128::from_be_bytes(bytes));
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}

/// Reserves memory for the data of a request that waits for other members. This data may be large, and the
/// memory of the frame is released during the wait. Returns `None` if memory is short; the client must then
/// try again. Waiting for memory here could block the frames of other clients for an unknown time.
pub(super) fn hold(context: &Context, bytes: usize) -> Option<Vec<Reservation>> {
    context.memory.frames.try_hold(bytes)
}

/// Awaits a response that depends on other members. Ends early if the broker stops, because the broker does
/// not wait for such responses.
pub(super) async fn unless_stopping<T>(
    mut stopping: watch::Receiver<bool>,
    answer: impl Future<Output = Result<T, GroupError>>,
) -> Result<T, GroupError> {
    tokio::select! {
        biased;
        answer = answer => answer,
        _ = stopping.wait_for(|stop| *stop) => Err(GroupError::Stopping),
    }
}

/// The error message for a refused request. It is truncated, because it may quote long strings from the
/// client.
pub(super) fn reason(why: &dyn fmt::Display) -> Option<Str> {
    let mut why = why.to_string();
    if why.len() > REASON_MAX {
        why.truncate(why.floor_char_boundary(REASON_MAX));
        why.push('…');
    }
    Some(why.into())
}

/// Converts an optional text for a response.
pub(super) fn text(text: Option<impl AsRef<str>>) -> Option<Str> {
    text.map(|text| text.as_ref().into())
}

#[cfg(test)]
mod tests {
    use ottla_storage::SeededRandom;

    use super::*;

    #[test]
    fn a_long_reason_is_truncated_between_characters() {
        assert_eq!(reason(&"no").as_deref(), Some("no"));
        let cut = reason(&format!("x{}", "ä".repeat(TEXT_MAX))).unwrap();
        assert_eq!(*cut, format!("x{}…", "ä".repeat((REASON_MAX - 1) / 2)));
    }

    #[test]
    fn an_id_is_a_uuid_of_version_4() {
        let random = SeededRandom::new(7);
        let (one, other) = (uuid(&random), uuid(&random));
        assert_ne!(one, other);
        for id in [one, other] {
            let lengths: Vec<_> = id.split('-').map(str::len).collect();
            assert_eq!(lengths, [8, 4, 4, 4, 12], "{id}");
            assert!(
                id.bytes().all(|b| b == b'-' || b.is_ascii_digit() || (b'a'..=b'f').contains(&b)),
                "{id}"
            );
            assert_eq!(&id[14..15], "4", "{id}");
            assert!(matches!(&id[19..20], "8" | "9" | "a" | "b"), "{id}");
        }
    }
}
