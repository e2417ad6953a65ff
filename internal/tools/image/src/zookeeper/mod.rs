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
    fn receive(mut connection: &TcpStream) -> io::Result<Self> {
        Ok(Self(io::Cursor::new(read_bytes(&mut connection)?)))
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
