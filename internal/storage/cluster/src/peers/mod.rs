//! Calls between brokers. This module queues them, packs them into parcels, and matches the answers. [`Meta`](crate::meta::Meta)
//! carries the parcels.
//!
//! Nothing is sent twice, and one statement sends at a time, which keeps the order. Receiving never waits for a service.

mod memory;
pub(crate) mod message;

use std::{
    collections::{BTreeMap, VecDeque},
    convert::Infallible,
    future::ready,
    pin::pin,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt, stream::FuturesUnordered};
use ottla_storage::{BoxFuture, PEER_BYTES_MAX, PeerCall, PeerError, PeerService, conditions::Case};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, mpsc, oneshot},
    time::{Instant, timeout},
};

use self::{
    memory::{CallMemory, CallReservation, Queue},
    message::{MESSAGE_BYTES, Message, MessageKind},
};
use crate::{
    cache::Cache,
    conditions::{Outage, broker_subject},
    incarnation::Incarnation,
    meta::{BrokerRow, Lost, Parcel, Roster},
    objects::IncarnationId,
};

/// A statement takes no further message when it has this size.
const STATEMENT_BYTES: usize = 1 << 20;

type Outcome = Result<Bytes, PeerError>;

/// The calls of one broker. They have a lock of their own, so a caller may hold that of the storage.
#[derive(Default)]
pub(crate) struct Peers {
    state: Arc<Mutex<PeersState>>,
    to_send: Notify,
    memory: CallMemory,
    bytes_max: usize,
}

#[derive(Default)]
struct PeersState {
    incarnation: Option<Arc<Incarnation>>,
    services: BTreeMap<u8, mpsc::Sender<PeerCall>>,
    last_number: u64,
    /// The calls of this broker that wait for answers, with their receivers.
    pending: BTreeMap<u64, (IncarnationId, oneshot::Sender<Outcome>)>,
    unsent: VecDeque<(IncarnationId, Message, CallReservation)>,
    /// The brokers whose latest calls have timed out.
    silent: BTreeMap<IncarnationId, Outage>,
}

/// Forgets a call when its caller stops waiting.
struct PendingCall {
    state: Arc<Mutex<PeersState>>,
    number: u64,
}

impl PendingCall {
    fn time_out(self, receiver: IncarnationId) {
        let silent = &mut self.state.lock().silent;
        silent.insert(receiver, Outage::extend(silent.get(&receiver).copied()));
    }
}

impl Drop for PendingCall {
    fn drop(&mut self) {
        self.state.lock().pending.remove(&self.number);
    }
}

impl Peers {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    /// See [`Cluster::ask`](ottla_storage::Cluster::ask).
    pub(crate) fn ask(
        &self,
        cache: &Cache,
        node: i32,
        service: PeerService,
        body: Bytes,
        patience: Duration,
    ) -> BoxFuture<Outcome> {
        let mut state = self.state.lock();
        let number = state.last_number + 1;
        let call = Message { kind: MessageKind::Call(service as u8), number, body };
        let receiver = if call.body.len() > PEER_BYTES_MAX {
            Err("the call is too large")
        } else if let Some(reservation) = self.reservation_in(cache, Queue::UnsentCalls, call.memory()) {
            state.receiver(node).map(|receiver| (receiver, reservation))
        } else {
            Err("too many calls wait for the database")
        };
        let (receiver, reservation) = match receiver {
            Ok(found) => found,
            Err(why) => return Box::pin(ready(Err(PeerError::Unreachable(why.into())))),
        };
        let (sender, outcome) = oneshot::channel();
        state.last_number = number;
        state.pending.insert(number, (receiver, sender));
        state.unsent.push_back((receiver, call, reservation));
        drop(state);
        self.to_send.notify_one();
        let pending = PendingCall { state: self.state.clone(), number };
        let began = Instant::now();
        Box::pin(async move {
            match timeout(patience.saturating_sub(began.elapsed()), outcome).await {
                Ok(outcome) => outcome.unwrap_or(Err(PeerError::Unanswered)),
                Err(_) => {
                    pending.time_out(receiver);
                    Err(PeerError::Unanswered)
                }
            }
        })
    }

    /// See [`Cluster::serve`](ottla_storage::Cluster::serve).
    pub(crate) fn serve(&self, service: PeerService) -> mpsc::Receiver<PeerCall> {
        let (sender, calls) = mpsc::channel(self.bytes_max / MESSAGE_BYTES);
        self.state.lock().services.insert(service as u8, sender);
        calls
    }

    /// See [`Cluster::is_member`](ottla_storage::Cluster::is_member).
    pub(crate) fn is_member(&self, node: i32) -> bool {
        self.is_member_with(node, |_| true)
    }

    /// Whether a broker is a member, and its release has an ability.
    pub(crate) fn is_member_with(&self, node: i32, ability: fn(&BrokerRow) -> bool) -> bool {
        self.state.lock().incarnation.as_ref().is_some_and(|it| {
            it.roster.borrow().brokers.iter().any(|row| row.node.id == node && ability(row))
        })
    }

    /// Queues the reply to a call. If there is no memory even to say so, the caller waits until its patience ends.
    fn reply(&self, cache: &Cache, caller: IncarnationId, mut reply: Message) {
        let queue = if reply.kind == MessageKind::Answer { Queue::Answers } else { Queue::Failures };
        let reservation = (reply.body.len() <= PEER_BYTES_MAX)
            .then(|| self.reservation_in(cache, queue, reply.memory()))
            .flatten();
        let reservation = reservation.or_else(|| {
            reply.kind = MessageKind::Silence;
            reply.body = Bytes::new();
            self.reservation_in(cache, Queue::Failures, reply.memory())
        });
        if let Some(reservation) = reservation {
            self.state.lock().unsent.push_back((caller, reply, reservation));
            self.to_send.notify_one();
        }
    }

    /// Takes the memory for a message. `None` if its queue is full.
    fn reservation_in(&self, cache: &Cache, queue: Queue, bytes: usize) -> Option<CallReservation> {
        let reservation = self.memory.take(queue, bytes, self.bytes_max)?;
        cache.set_call_bytes(self.bytes());
        Some(reservation)
    }

    /// The memory of all waiting calls and replies.
    pub(crate) fn bytes(&self) -> usize {
        self.memory.bytes()
    }

    /// Fails all calls of the previous incarnation.
    pub(crate) fn set_incarnation(&self, incarnation: Option<Arc<Incarnation>>) {
        let mut state = self.state.lock();
        state.pending.clear();
        state.incarnation = incarnation;
        state.unsent = VecDeque::new();
    }

    /// A case for each running broker whose calls keep timing out. Forgets the brokers that have left.
    pub(crate) fn silent_brokers(&self, roster: &Roster) -> Vec<Case> {
        let silent = &mut self.state.lock().silent;
        silent.retain(|id, _| roster.brokers.iter().any(|row| row.incarnation == *id));
        let rows =
            roster.brokers.iter().filter(|row| silent.get(&row.incarnation).is_some_and(Outage::is_lasting));
        rows.map(|row| Case::new(&broker_subject(row.node.id), &"it sends heartbeats, but calls time out"))
            .collect()
    }

    /// Ends the services.
    pub(crate) fn close(&self) {
        self.state.lock().services.clear();
    }

    fn hand_to_service(
        &self,
        service: u8,
        from: i32,
        body: Bytes,
    ) -> Result<oneshot::Receiver<Bytes>, &'static str> {
        let (answer, answered) = oneshot::channel();
        match self.state.lock().services.get(&service).map(|it| it.try_send(PeerCall { from, body, answer }))
        {
            Some(Ok(())) => Ok(answered),
            Some(Err(mpsc::error::TrySendError::Full(_))) => Err("it is busy"),
            _ => Err("it does not serve such calls now"),
        }
    }

    fn finish_call(&self, Message { kind, number, body }: Message) {
        let mut state = self.state.lock();
        let Some((receiver, caller)) = state.pending.remove(&number) else { return };
        state.silent.remove(&receiver);
        drop(state);
        let _ = caller.send(match kind {
            MessageKind::Answer => Ok(body),
            MessageKind::Refusal => Err(PeerError::Unreachable(String::from_utf8_lossy(&body).into())),
            MessageKind::Silence | MessageKind::Call(_) => Err(PeerError::Unanswered),
        });
    }
}

impl PeersState {
    fn receiver(&self, node: i32) -> Result<IncarnationId, &'static str> {
        let incarnation = self.incarnation.as_ref().ok_or("this broker has no connection to the database")?;
        let roster = incarnation.roster.borrow();
        let row = roster.brokers.iter().find(|row| row.node.id == node && row.is_connected);
        row.map(|row| row.incarnation).ok_or("it is not running")
    }

    /// Takes the messages for one statement.
    fn take_unsent(&mut self) -> Vec<(IncarnationId, Message, CallReservation)> {
        let mut taken = Vec::new();
        let mut bytes = 0;
        while bytes < STATEMENT_BYTES
            && let Some(next) = self.unsent.pop_front()
        {
            bytes += next.1.memory();
            taken.push(next);
        }
        taken
    }
}

/// Carries calls and answers until the incarnation ends.
pub(crate) async fn run(peers: &Peers, cache: &Cache, incarnation: &Incarnation) -> Result<Infallible, Lost> {
    tokio::select! {
        biased;
        lost = receive(peers, cache, incarnation) => lost,
        lost = send(peers, cache, incarnation) => lost,
        never = fail_calls_to_the_dead(peers, incarnation) => Ok(never),
    }
}

async fn send(peers: &Peers, cache: &Cache, incarnation: &Incarnation) -> Result<Infallible, Lost> {
    loop {
        cache.set_call_bytes(peers.bytes());
        let (messages, mut parcels) = (peers.state.lock().take_unsent(), BTreeMap::new());
        for (receiver, message, _reservation) in messages {
            message.encode(parcels.entry(receiver).or_default());
        }
        if parcels.is_empty() {
            peers.to_send.notified().await;
        } else {
            incarnation.meta.send_parcels(parcels).await?;
        }
    }
}

async fn receive(peers: &Peers, cache: &Cache, incarnation: &Incarnation) -> Result<Infallible, Lost> {
    let mut replies = FuturesUnordered::new();
    loop {
        let mut arriving = pin!(incarnation.meta.receive_parcels());
        let parcels = loop {
            tokio::select! {
                biased;
                Some((caller, reply)) = replies.next() => peers.reply(cache, caller, reply),
                parcels = &mut arriving => break parcels?,
            }
        };
        for Parcel { sender, node, bytes } in parcels {
            let mut rest = &bytes[..];
            while let Some(message) = Message::decode(&mut rest) {
                let MessageKind::Call(service) = message.kind else {
                    peers.finish_call(message);
                    continue;
                };
                let number = message.number;
                let handed = match peers.reservation_in(cache, Queue::Service(service), message.memory()) {
                    Some(reservation) => {
                        peers.hand_to_service(service, node, message.body).map(|it| (it, reservation))
                    }
                    None => Err("it is busy"),
                };
                match handed {
                    Ok((answered, reservation)) => replies.push(async move {
                        let _reservation = reservation;
                        (sender, await_reply(number, answered).await)
                    }),
                    Err(why) => peers.reply(
                        cache,
                        sender,
                        Message { kind: MessageKind::Refusal, number, body: why.into() },
                    ),
                }
            }
        }
    }
}

async fn await_reply(number: u64, answered: oneshot::Receiver<Bytes>) -> Message {
    match answered.await {
        Ok(body) => Message { kind: MessageKind::Answer, number, body },
        Err(_) => Message { kind: MessageKind::Silence, number, body: Bytes::new() },
    }
}

async fn fail_calls_to_the_dead(peers: &Peers, incarnation: &Incarnation) -> Infallible {
    let mut rosters = incarnation.roster.subscribe();
    loop {
        // The incarnation has the sender.
        let _ = rosters.changed().await;
        let mut state = peers.state.lock();
        let roster = rosters.borrow_and_update();
        let lives = |id| roster.brokers.iter().any(|row| row.incarnation == id && row.is_connected);
        state.pending.retain(|_, (receiver, _)| lives(*receiver));
    }
}
