//! Divides the host's memory for sockets.
//!
//! The kernel lets the receive buffer of a quick client grow to several MiB. If the broker then holds back work, all these buffers
//! fill at once, and no admission can prevent that. So a buffer counts with its size, and not with its content.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use super::{Headroom, Host, HostUsage, MIB};

/// The first size of a receive buffer on Linux.
const OWN_BYTES_MIN: usize = 128 << 10;
/// The broker needs this much of a host for itself. A larger host has memory to spare.
const SMALL_HOST_BYTES: usize = 256 * MIB;

#[derive(Default)]
pub(super) struct Sockets {
    /// The limit of the last measurement, or 0.
    host_bytes: AtomicUsize,
    open: AtomicUsize,
    /// The sum of [`SocketShare::borrowed`].
    lent: AtomicUsize,
}

impl Sockets {
    /// Notes a measurement, and adds what it lacks.
    pub(super) fn complete(&self, usage: HostUsage, host: &dyn Host) -> HostUsage {
        self.host_bytes.store(usage.limit, Relaxed);
        HostUsage { used: usage.used + self.open.load(Relaxed) * host.hidden_socket_bytes(), ..usage }
    }

    fn host_bytes(&self) -> Option<usize> {
        Some(self.host_bytes.load(Relaxed)).filter(|bytes| *bytes > 0)
    }
}

/// The memory of one socket. It counts until this is dropped.
#[derive(Debug)]
pub struct SocketShare {
    headroom: Headroom,
    /// The part of the receive buffer that comes from the pool of all sockets.
    borrowed: usize,
}

impl SocketShare {
    pub fn new(headroom: &Headroom) -> Self {
        headroom.0.sockets.open.fetch_add(1, Relaxed);
        Self { headroom: headroom.clone(), borrowed: 0 }
    }

    /// The bytes that every socket may hold in each direction. `None` if the host's memory is unknown.
    pub fn own_bytes(&self) -> Option<usize> {
        self.headroom.0.sockets.host_bytes().map(own_bytes)
    }

    /// Counts a receive buffer of this size, as far as the pool allows. Returns the size at which the caller must fix it, or `None`
    /// if it may grow further.
    pub fn resize(&mut self, bytes: usize) -> Option<usize> {
        let sockets = &self.headroom.0.sockets;
        let host = sockets.host_bytes()?;
        let own = own_bytes(host);
        let pool = (host / 16).max(host.saturating_sub(SMALL_HOST_BYTES) / 4);
        let before = self.borrowed;
        let wanted = bytes.saturating_sub(own);
        if wanted != before {
            let _ = sockets.lent.try_update(Relaxed, Relaxed, |lent| {
                self.borrowed = wanted.min(before + pool.saturating_sub(lent));
                Some(lent - before + self.borrowed)
            });
        }
        // A buffer that shrinks drops packets. So the second half of the pool is for those that have begun to grow.
        let may_grow = self.borrowed == wanted && (wanted > 0 || sockets.lent.load(Relaxed) <= pool / 2);
        (!may_grow).then_some(own + self.borrowed)
    }
}

impl Drop for SocketShare {
    fn drop(&mut self) {
        self.headroom.0.sockets.open.fetch_sub(1, Relaxed);
        self.headroom.0.sockets.lent.fetch_sub(self.borrowed, Relaxed);
    }
}

fn own_bytes(host_bytes: usize) -> usize {
    (host_bytes >> 10).max(OWN_BYTES_MIN)
}
