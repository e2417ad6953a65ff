//! Row g: all devices reconnect at once after a restart. Each has a persistent session, a will and a subscription.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token};

use super::Figures;
use crate::broker::Broker;
use crate::clients::{self, IdleClients, Session};
use crate::process::Stop;
use crate::report::grouped;
use crate::{PATIENCE, Result, system, wire};

/// A refused device tries again after this time.
const RETRY_DELAY: Duration = Duration::from_secs(1);

pub fn measure(broker: &mut Broker, count: usize, figures: &mut Figures<'_>) -> Result<()> {
    let devices = clients::connect_with(broker.address, count, Session::Persistent, connect_packet)?;
    clients::subscribe(&devices, 1, IdleClients::topic)?;
    broker.restart(Stop::InOrder)?;
    drop(devices);

    let start = Instant::now();
    let (attempts, refusals) = connect_at_once(broker.address, count)?;
    let time = start.elapsed();
    let sockets = attempts.into_iter().map(Attempt::into_blocking).collect::<io::Result<_>>()?;
    IdleClients(sockets).check(broker.address)?;

    let name = format!("refusals when {} devices reconnect at once", grouped(count));
    figures.with_target(&name, &grouped(refusals), "0", refusals == 0);
    figures.time("time until the last CONNACK", time);
    Ok(())
}

fn connect_packet(index: usize) -> Vec<u8> {
    wire::connect_with_will(&format!("device{index}"), &format!("devices/{index}/status"))
}

/// Connects without waiting for answers. Returns each device's accepted attempt, and the number of refusals.
fn connect_at_once(broker: SocketAddr, count: usize) -> Result<(Vec<Attempt>, usize)> {
    let mut poll = Poll::new()?;
    let mut events = Events::with_capacity(1024);
    let mut attempts: Vec<Option<Attempt>> = (0..count).map(|_| None).collect();
    let mut accepted = 0;
    let mut refusals = 0;
    let mut last_progress = Instant::now();
    let mut due: VecDeque<_> = (0..count).map(|index| (last_progress, index)).collect();
    while accepted < count {
        system::check_interrupt()?;
        while let Some((_, index)) = due.pop_front_if(|(time, _)| *time <= Instant::now()) {
            attempts[index] = Some(Attempt::start(&poll, broker, index)?);
        }
        if last_progress.elapsed() > PATIENCE {
            let counts = format!("{accepted} of {count} devices are connected, after {refusals} refusals");
            return Err(format!("no progress for {PATIENCE:?}: {counts}").into());
        }
        match poll.poll(&mut events, Some(Duration::from_millis(10))) {
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            outcome => outcome?,
        }
        for Token(index) in events.iter().map(|event| event.token()) {
            let Some(attempt) = &mut attempts[index] else { continue };
            match attempt.advance() {
                Ok([wire::CONNACK, 2, 1, 0]) => {
                    poll.registry().deregister(&mut attempt.socket)?;
                    accepted += 1;
                    last_progress = Instant::now();
                }
                Ok([wire::CONNACK, 2, 0, 0]) => {
                    return Err(format!("device{index} has lost its session").into());
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Ok(_) | Err(_) => {
                    attempts[index] = None;
                    refusals += 1;
                    due.push_back((Instant::now() + RETRY_DELAY, index));
                }
            }
        }
    }
    Ok((attempts.into_iter().flatten().collect(), refusals))
}

/// A non-blocking connection, until it has its CONNACK.
struct Attempt {
    socket: TcpStream,
    unsent: Vec<u8>,
    answer: [u8; 4],
    answer_len: usize,
}

impl Attempt {
    fn start(poll: &Poll, broker: SocketAddr, index: usize) -> io::Result<Self> {
        let mut socket = TcpStream::connect(broker)?;
        system::reset_on_close(&socket)?;
        poll.registry().register(&mut socket, Token(index), Interest::READABLE | Interest::WRITABLE)?;
        let mut attempt = Self { socket, unsent: connect_packet(index), answer: [0; 4], answer_len: 0 };
        // Loopback usually connects at once. After an error, the socket's first event repeats the call.
        let _ = attempt.send();
        Ok(attempt)
    }

    fn send(&mut self) -> io::Result<()> {
        while !self.unsent.is_empty() {
            let count = self.socket.write(&self.unsent)?;
            self.unsent.drain(..count);
        }
        Ok(())
    }

    /// Returns the broker's answer, or `WouldBlock` while it is incomplete.
    fn advance(&mut self) -> io::Result<[u8; 4]> {
        self.send()?;
        while self.answer_len < self.answer.len() {
            match self.socket.read(&mut self.answer[self.answer_len..])? {
                0 => return Err(ErrorKind::UnexpectedEof.into()),
                count => self.answer_len += count,
            }
        }
        Ok(self.answer)
    }

    fn into_blocking(self) -> io::Result<std::net::TcpStream> {
        let socket = std::net::TcpStream::from(self.socket);
        socket.set_nonblocking(false)?;
        socket.set_read_timeout(Some(PATIENCE))?;
        Ok(socket)
    }
}
