//! The bytes of the messages in a parcel. `docs/internals/formats/cluster.md` describes them.

use bytes::{Buf, BufMut, Bytes};

/// The memory that a waiting message needs besides its body.
pub(super) const MESSAGE_BYTES: usize = 256;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum MessageKind {
    /// A call to the service with this number.
    Call(u8),
    Answer,
    /// The service has not seen the call. The body has the reason.
    Refusal,
    /// The service has seen the call, and no answer follows.
    Silence,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Message {
    pub(super) kind: MessageKind,
    /// The number that the caller has given to the call.
    pub(super) number: u64,
    pub(super) body: Bytes,
}

impl Message {
    pub(super) fn memory(&self) -> usize {
        MESSAGE_BYTES + self.body.len()
    }

    pub fn encode(&self, parcel: &mut Vec<u8>) {
        parcel.put_slice(&match self.kind {
            MessageKind::Call(service) => [0, service],
            MessageKind::Answer => [1, 0],
            MessageKind::Refusal => [2, 0],
            MessageKind::Silence => [3, 0],
        });
        parcel.put_u64(self.number);
        parcel.put_u32(self.body.len() as u32);
        parcel.put_slice(&self.body);
    }

    /// Takes the next complete message of a known kind. The body is a copy, so that it does not keep the parcel in memory.
    pub fn decode(parcel: &mut &[u8]) -> Option<Self> {
        loop {
            let [kind, service] = parcel.try_get_u16().ok()?.to_be_bytes();
            let number = parcel.try_get_u64().ok()?;
            let len = parcel.try_get_u32().ok()?;
            let body = parcel.split_off(..len as usize)?;
            let kind = match kind {
                0 => MessageKind::Call(service),
                1 => MessageKind::Answer,
                2 => MessageKind::Refusal,
                3 => MessageKind::Silence,
                _ => continue,
            };
            return Some(Self { kind, number, body: Bytes::copy_from_slice(body) });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CALL: &[u8] = b"\0\x03\0\0\0\0\0\0\0\x07\0\0\0\x02hi";

    #[test]
    fn the_bytes_never_change_and_unknown_or_cut_messages_are_left_out() {
        let call = Message { kind: MessageKind::Call(3), number: 7, body: "hi".into() };
        let mut parcel = Vec::new();
        call.encode(&mut parcel);
        assert_eq!(parcel, CALL);
        parcel[0] = 99;
        parcel.extend(CALL);
        assert_eq!(Message::decode(&mut &parcel[..]), Some(call));
        (0..parcel.len()).for_each(|len| assert_eq!(Message::decode(&mut &parcel[..len]), None));
    }
}
