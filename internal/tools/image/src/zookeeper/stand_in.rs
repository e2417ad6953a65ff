//! A server for [`Session`](super::Session). Any other request closes the connection, so health checks see only an open port.

use std::{
    collections::BTreeMap,
    io,
    net::{TcpListener, TcpStream},
    sync::Arc,
    thread,
    time::Duration,
};

use parking_lot::Mutex;

use super::{CREATE, Fields, Frame, GET_DATA, NO_NODE, NODE_EXISTS, OK, SESSION_TIMEOUT_MS, SET_DATA};

const CONNECTIONS_MAX: usize = 256;
/// The times and versions of a node, which the client does not read.
const STAT: [u8; 68] = [0; 68];

/// The data by path. Each connection can create one node.
pub(super) type Nodes = Mutex<BTreeMap<Vec<u8>, Vec<u8>>>;

/// Serves until the process ends.
pub fn serve_as_zookeeper(listener: &TcpListener) {
    let nodes = Arc::new(Nodes::default());
    for connection in listener.incoming() {
        match connection {
            Ok(connection) if Arc::strong_count(&nodes) <= CONNECTIONS_MAX => {
                let nodes = nodes.clone();
                // A failure closes the connection, and the client tries again.
                let _ = thread::Builder::new().spawn(move || {
                    let mut created = None;
                    let _ = converse(&connection, &nodes, &mut created);
                    if let Some(path) = created {
                        nodes.lock().remove(&path);
                    }
                });
            }
            Ok(_) => {}
            // The process may have no free descriptor.
            Err(_) => thread::park_timeout(Duration::from_secs(1)),
        }
    }
}

fn converse(connection: &TcpStream, nodes: &Nodes, created: &mut Option<Vec<u8>>) -> io::Result<()> {
    let timeout = Some(Duration::from_millis(SESSION_TIMEOUT_MS.unsigned_abs().into()));
    connection.set_read_timeout(timeout)?;
    connection.set_write_timeout(timeout)?;
    Fields::receive(connection)?;
    Frame::default().int(0).int(SESSION_TIMEOUT_MS).long(1).bytes(&[0; 16]).flag(false).send(connection)?;
    loop {
        respond(Fields::receive(connection)?, nodes, created)?.send(connection)?;
    }
}

pub(super) fn respond(
    mut request: Fields,
    nodes: &Nodes,
    created: &mut Option<Vec<u8>>,
) -> io::Result<Frame> {
    let header = Frame::default().int(request.int()?).long(0);
    let operation = request.int()?;
    let path = request.bytes()?;
    let mut nodes = nodes.lock();
    Ok(match (operation, nodes.get_mut(&path)) {
        (CREATE, Some(_)) => header.int(NODE_EXISTS),
        (CREATE, None) if created.is_none() => {
            nodes.insert(path.clone(), request.bytes()?);
            header.int(OK).bytes(created.insert(path))
        }
        (GET_DATA, Some(data)) => header.int(OK).bytes(data).raw(&STAT),
        (SET_DATA, Some(data)) => {
            *data = request.bytes()?;
            header.int(OK).raw(&STAT)
        }
        (GET_DATA | SET_DATA, None) => header.int(NO_NODE),
        _ => return Err(io::ErrorKind::Unsupported.into()),
    })
}
