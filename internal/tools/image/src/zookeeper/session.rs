//! A blocking client. It sends no pings, so its user must call it every few seconds.

use std::{
    io,
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use super::{CREATE, Fields, Frame, GET_DATA, NO_NODE, NODE_EXISTS, OK, SESSION_TIMEOUT_MS, SET_DATA};

const TIMEOUT: Duration = Duration::from_secs(3);
const ALL_PERMISSIONS: i32 = 31;
const EPHEMERAL: i32 = 1;
const ANY_VERSION: i32 = -1;

pub struct Session {
    connection: TcpStream,
    last_request: i32,
}

impl Session {
    pub fn open(addresses: &[SocketAddr]) -> io::Result<Self> {
        let connection = addresses.iter().find_map(|it| TcpStream::connect_timeout(it, TIMEOUT).ok());
        let connection = connection.ok_or(io::ErrorKind::NotConnected)?;
        connection.set_read_timeout(Some(TIMEOUT))?;
        connection.set_write_timeout(Some(TIMEOUT))?;
        // The version, the last seen transaction, the timeout, no earlier session, its password, and whether reading is enough.
        let request = Frame::default().int(0).long(0).int(SESSION_TIMEOUT_MS).long(0).bytes(&[0; 16]);
        request.flag(false).send(&connection)?;
        Fields::receive(&connection)?;
        Ok(Self { connection, last_request: 0 })
    }

    /// `None` if the node does not exist.
    pub fn read(&mut self, path: &str) -> io::Result<Option<Vec<u8>>> {
        let no_watch = Frame::default().flag(false);
        self.call(GET_DATA, path, &no_watch)?.map(|mut fields| fields.bytes()).transpose()
    }

    /// Replaces the data of a node. A missing node is created, and lasts as long as this session.
    pub fn write(&mut self, path: &str, data: &[u8]) -> io::Result<()> {
        let set = Frame::default().bytes(data).int(ANY_VERSION);
        let create =
            Frame::default().bytes(data).int(1).int(ALL_PERMISSIONS).bytes(b"world").bytes(b"anyone");
        let create = create.int(EPHEMERAL);
        // Another session can create the node between the first two calls.
        for (operation, rest) in [(SET_DATA, &set), (CREATE, &create), (SET_DATA, &set)] {
            if self.call(operation, path, rest)?.is_some() {
                return Ok(());
            }
        }
        Err(io::ErrorKind::NotFound.into())
    }

    /// `None` if the node is missing, or exists before its creation.
    fn call(&mut self, operation: i32, path: &str, rest: &Frame) -> io::Result<Option<Fields>> {
        // Negative numbers have special meanings.
        self.last_request = self.last_request % i32::MAX + 1;
        let request = Frame::default().int(self.last_request).int(operation).bytes(path.as_bytes());
        request.raw(&rest.0).send(&self.connection)?;
        outcome(Fields::receive(&self.connection)?, self.last_request)
    }
}

/// Reads the header of the answer to this request.
pub(super) fn outcome(mut response: Fields, request: i32) -> io::Result<Option<Fields>> {
    let is_expected = response.int()? == request;
    let _transaction = response.long()?;
    match response.int()? {
        OK if is_expected => Ok(Some(response)),
        NO_NODE | NODE_EXISTS if is_expected => Ok(None),
        _ => Err(io::ErrorKind::InvalidData.into()),
    }
}
