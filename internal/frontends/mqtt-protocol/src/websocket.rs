//! The frames of WebSocket (RFC 6455). For MQTT, their payloads form one stream of bytes.
//!
//! The decoder works in the caller's buffer and never waits for a whole frame. So the length of a frame decides no allocation.

use crate::cursor::{DecodeError, forbidden, malformed};

/// The opcode of a frame with packets.
pub const BINARY: u8 = 2;
/// The opcode of the last frame of a connection.
pub const CLOSE: u8 = 8;
/// The opcode of the answer to a ping.
pub const PONG: u8 = 10;
const CONTINUATION: u8 = 0;
const PING: u8 = 9;

/// The longest head of a client's frame, and the longest payload of a control frame.
const HEAD_BYTES_MAX: usize = 14;
const CONTROL_BYTES_MAX: u64 = 125;

/// The head of a server's frame.
#[derive(Clone, Copy, Debug, Default)]
pub struct Head {
    bytes: [u8; 10],
    len: usize,
}

impl Head {
    /// The head for a payload of this length.
    pub fn new(opcode: u8, payload_len: usize) -> Self {
        let (mark, more) = match payload_len {
            0..126 => (payload_len as u8, 0),
            126..65_536 => (126, 2),
            _ => (127, 8),
        };
        let mut bytes = [0x80 | opcode, mark, 0, 0, 0, 0, 0, 0, 0, 0];
        bytes[2..2 + more].copy_from_slice(&(payload_len as u64).to_be_bytes()[8 - more..]);
        Self { bytes, len: 2 + more }
    }

    /// Its bytes. The default has none.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

/// Decodes the frames of a client.
#[derive(Debug, Default)]
pub struct Decoder {
    /// The bytes of the next head that have arrived.
    head: [u8; HEAD_BYTES_MAX],
    head_len: usize,
    opcode: u8,
    /// How many bytes of the current payload have not arrived.
    missing: u64,
    /// Rotated, so that it begins with the mask of the next byte.
    mask: [u8; 4],
    /// Whether the last frame with data has announced a continuation.
    expects_continuation: bool,
    /// The payload of the current control frame.
    control: Vec<u8>,
    ping: Option<Vec<u8>>,
    is_closed: bool,
}

impl Decoder {
    /// Replaces the next bytes of the connection with the data that they carry. Returns the length of that data.
    ///
    /// # Errors
    /// If a frame is invalid, or has text.
    pub fn decode(&mut self, bytes: &mut [u8]) -> Result<usize, DecodeError> {
        let mut read = 0;
        let mut written = 0;
        while read < bytes.len() && !self.is_closed {
            if self.missing == 0 {
                self.head[self.head_len] = bytes[read];
                self.head_len += 1;
                read += 1;
                if !self.begin_frame()? {
                    continue;
                }
            }
            let end = read + (bytes.len() - read).min(self.missing.try_into().unwrap_or(usize::MAX));
            self.unmask(&mut bytes[read..end]);
            if self.opcode < CLOSE {
                bytes.copy_within(read..end, written);
                written += end - read;
            } else {
                self.control.extend_from_slice(&bytes[read..end]);
            }
            self.missing -= (end - read) as u64;
            read = end;
            if self.missing == 0 && self.opcode >= CLOSE {
                let payload = std::mem::take(&mut self.control);
                self.ping = (self.opcode == PING).then_some(payload).or(self.ping.take());
                self.is_closed = self.opcode == CLOSE;
            }
        }
        Ok(written)
    }

    /// The payload of the last ping that has no answer yet.
    pub fn take_ping(&mut self) -> Option<Vec<u8>> {
        self.ping.take()
    }

    /// Whether the client has sent its last frame.
    pub fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Reads the head. Returns `false` if it is incomplete.
    fn begin_frame(&mut self) -> Result<bool, DecodeError> {
        let [first, second, ref rest @ ..] = self.head[..self.head_len] else { return Ok(false) };
        if first & 0x70 != 0 || second & 0x80 == 0 {
            return Err(malformed("a WebSocket frame has a reserved bit, or no mask"));
        }
        let (short, length_bytes) = match second & 0x7f {
            126 => (0, 2),
            127 => (0, 8),
            short => (short.into(), 0),
        };
        let Some((length, &[a, b, c, d])) = rest.split_at_checked(length_bytes) else { return Ok(false) };
        let len = length.iter().fold(short, |len: u64, byte| len << 8 | u64::from(*byte));
        let opcode = first & 0xf;
        let is_final = first & 0x80 != 0;
        match (opcode, self.expects_continuation) {
            (BINARY, false) | (CONTINUATION, true) => self.expects_continuation = !is_final,
            (CLOSE | PING | PONG, _) if is_final && len <= CONTROL_BYTES_MAX => {}
            _ => return Err(forbidden("a WebSocket frame is neither binary data nor a valid control frame")),
        }
        self.opcode = opcode;
        self.missing = len;
        self.mask = [a, b, c, d];
        self.head_len = 0;
        Ok(true)
    }

    fn unmask(&mut self, payload: &mut [u8]) {
        let (words, rest) = payload.as_chunks_mut::<4>();
        let mask = u32::from_ne_bytes(self.mask);
        words.iter_mut().for_each(|word| *word = (u32::from_ne_bytes(*word) ^ mask).to_ne_bytes());
        rest.iter_mut().zip(self.mask).for_each(|(byte, mask)| *byte ^= mask);
        self.mask.rotate_left(rest.len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(first: u8, payload: &[u8]) -> Vec<u8> {
        let mut frame = Head::new(0, payload.len()).bytes().to_vec();
        let mask = [1, 20, 3, 200];
        (frame[0], frame[1]) = (first, frame[1] | 0x80);
        frame.extend(mask);
        frame.extend(payload.iter().zip(mask.iter().cycle()).map(|(byte, mask)| byte ^ mask));
        frame
    }

    #[test]
    fn the_data_is_the_same_wherever_the_reads_end() {
        let long = Vec::from_iter((0..70_000).map(|number| number as u8));
        let frames = [
            (0x02, &b"abcde"[..]),
            (0x89, b"hi"),
            (0x00, b""),
            (0x80, &long[..300]),
            (0x82, &long),
            (0x88, b""),
            (0x82, b"x"),
        ];
        let stream = frames.map(|(first, payload)| frame(first, payload)).concat();
        for step in [1, 2, 3, 7, 4096, stream.len()] {
            let mut decoder = Decoder::default();
            let mut data = Vec::new();
            for piece in stream.clone().chunks_mut(step) {
                let len = decoder.decode(piece).unwrap();
                data.extend_from_slice(&piece[..len]);
            }
            assert!(data == [b"abcde", &long[..300], &long].concat(), "{step}");
            assert_eq!((decoder.take_ping(), decoder.is_closed()), (Some(b"hi".into()), true));
        }
    }

    #[test]
    fn invalid_frames_are_refused() {
        let unmasked = vec![0x82, 1, b'x'];
        let interrupted = [frame(0x02, b"a"), frame(0x82, b"b")].concat();
        let others = [(0x81, 1), (0xc2, 1), (0x80, 1), (0x83, 1), (0x09, 1), (0x89, 126)];
        for mut bytes in
            others.map(|(first, len)| frame(first, &vec![0; len])).into_iter().chain([unmasked, interrupted])
        {
            assert!(Decoder::default().decode(&mut bytes).is_err(), "{bytes:?}");
        }
    }

    #[test]
    fn a_head_has_the_shortest_length() {
        assert_eq!(Head::new(BINARY, 125).bytes(), [0x82, 125]);
        assert_eq!(Head::new(BINARY, 126).bytes(), [0x82, 126, 0, 126]);
        assert_eq!(Head::new(BINARY, 65_536).bytes(), [0x82, 127, 0, 0, 0, 0, 0, 1, 0, 0]);
    }
}
