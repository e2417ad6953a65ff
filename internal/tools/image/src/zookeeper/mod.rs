//! The small part of ZooKeeper's protocol that `peers` needs: a session that creates, reads and writes one ephemeral node.
//!
//! `session` is the client, and `dialer` opens it. `stand_in` is the server behind the image's `zookeeper-server-start`. This file has the frames.

mod dialer;
mod session;
mod stand_in;

use std::{
    io::{self, Read, Write},
    net::TcpStream,
};

pub use dialer::Dialer;
pub use session::Session;
pub use stand_in::serve_as_zookeeper;

const CREATE: i32 = 1;
const GET_DATA: i32 = 4;
const SET_DATA: i32 = 5;

const OK: i32 = 0;
const NO_NODE: i32 = -101;
const NODE_EXISTS: i32 = -110;

const SESSION_TIMEOUT_MS: i32 = 10_000;
const FRAME_BYTES_MAX: usize = 4096;

/// Reads the bytes as answers, and as requests. Returns whether they begin with the data of a node.
pub fn parse_frames(input: &[u8]) -> bool {
    let mut requests = input;
    let mut created = None;
    let nodes = stand_in::Nodes::default();
    while let Ok(request) = Fields::receive(&mut requests) {
        drop(stand_in::respond(request, &nodes, &mut created));
    }
    let answer = Fields::receive(&mut &*input).and_then(|it| session::outcome(it, 1));
    answer.is_ok_and(|fields| fields.is_some_and(|mut it| it.bytes().is_ok()))
}

/// A frame to send.
#[derive(Default)]
struct Frame(Vec<u8>);

/// The unread rest of a received frame.
struct Fields(io::Cursor<Vec<u8>>);

impl Frame {
    fn int(self, value: i32) -> Self {
        self.raw(&value.to_be_bytes())
    }

    fn long(self, value: i64) -> Self {
        self.raw(&value.to_be_bytes())
    }

    fn flag(self, value: bool) -> Self {
        self.raw(&[value.into()])
    }

    fn bytes(self, value: &[u8]) -> Self {
        self.int(i32::try_from(value.len()).unwrap_or(i32::MAX)).raw(value)
    }

    fn raw(mut self, bytes: &[u8]) -> Self {
        self.0.extend(bytes);
        self
    }

    fn send(self, mut connection: &TcpStream) -> io::Result<()> {
        connection.write_all(&Self::default().bytes(&self.0).0)
    }
}

impl Fields {
    fn receive(mut source: impl Read) -> io::Result<Self> {
        Ok(Self(io::Cursor::new(read_bytes(&mut source)?)))
    }

    fn int(&mut self) -> io::Result<i32> {
        read_array(&mut self.0).map(i32::from_be_bytes)
    }

    fn long(&mut self) -> io::Result<i64> {
        read_array(&mut self.0).map(i64::from_be_bytes)
    }

    fn bytes(&mut self) -> io::Result<Vec<u8>> {
        read_bytes(&mut self.0)
    }
}

fn read_array<const N: usize>(source: &mut dyn Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    source.read_exact(&mut bytes).map(|()| bytes)
}

/// Reads a length and that many bytes. A negative length stands for null.
fn read_bytes(source: &mut dyn Read) -> io::Result<Vec<u8>> {
    let length = usize::try_from(i32::from_be_bytes(read_array(source)?)).unwrap_or(0);
    if length > FRAME_BYTES_MAX {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut bytes = vec![0; length];
    source.read_exact(&mut bytes).map(|()| bytes)
}

#[cfg(test)]
mod tests {
    use ottla_storage::{Random, SeededRandom};

    use super::*;

    fn answer(request: i32, code: i32) -> Vec<u8> {
        Frame::default().bytes(&Frame::default().int(request).long(7).int(code).bytes(b"data").0).0
    }

    #[test]
    fn only_a_whole_answer_to_the_request_has_data() {
        let whole = answer(1, OK);
        assert!(parse_frames(&whole));
        assert!(!parse_frames(&answer(2, OK)) && !parse_frames(&answer(1, NO_NODE)));
        assert!((0..whole.len()).all(|length| !parse_frames(&whole[..length])));
    }

    #[test]
    fn changed_frames_cause_no_panic_and_no_large_field() {
        let request = |operation| Frame::default().int(1).int(operation).bytes(b"/a").bytes(b"data").0;
        let requests = [CREATE, GET_DATA, SET_DATA].map(|it| Frame::default().bytes(&request(it)).0);
        let valid = [answer(1, OK), requests.concat()].concat();
        let random = SeededRandom::new(1);
        let below = |end: usize| usize::from(random.next_16()[0]) % end;
        for _ in 0..10_000 {
            let mut input = valid.clone();
            for _ in 0..=below(3) {
                input[below(valid.len())] = [0, 1, 0x7f, 0xff, random.next_16()[0]][below(5)];
            }
            // Only the lengths, the number of the request and the code decide.
            let is_intact = input[..8] == valid[..8] && input[16..24] == valid[16..24];
            assert!(parse_frames(&input) || !is_intact, "{input:?}");
            let endless = &mut input.as_slice().chain(io::repeat(0));
            assert!(read_bytes(endless).unwrap_or_default().len() <= FRAME_BYTES_MAX);
        }
    }
}
