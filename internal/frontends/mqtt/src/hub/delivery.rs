//! Takes messages from a queue for sending, and follows their acknowledgements.
//!
//! With QoS 2, the session is saved before PUBLISH and before PUBREL. So a client never gets a message under two packet ids,
//! and never again after it has released it.

use ottla_mqtt_protocol::{Ack, QoS, Reason};

use super::{Ending, Entry, Hub, SessionId, Stage};
use crate::commit::Commit;

impl Hub {
    /// The next entry, if it can be sent now. The caller must then call [`mark_sent`](Self::mark_sent) or [`skip`](Self::skip).
    pub(crate) fn next_entry(&mut self, id: SessionId) -> Option<&Entry> {
        if self.sessions[id].queue.waiting() == 0 {
            self.borrow_from_groups(id);
        }
        self.want_refill(id);
        let session = &mut self.sessions[id];
        session.queue.trim();
        let queue = &session.queue;
        let window = session.link.as_ref()?.window;
        let fits =
            |it: &Entry| queue.sent < window || it.qos == QoS::AtMostOnce || it.stage == Stage::Release;
        queue.entries.get(queue.sent).filter(|it| !it.needs_message() && fits(it) && !session.holds_back(it))
    }

    /// Notes that the next entry is sent. Returns its packet id, and the commit that the packet must wait for.
    pub(crate) fn mark_sent(&mut self, id: SessionId) -> (u16, Option<Commit>) {
        let queue = &mut self.sessions[id].queue;
        let at = queue.sent;
        if queue.entries[at].qos == QoS::AtMostOnce {
            queue.remove(at);
            return (0, None);
        }
        let packet_id = Some(queue.entries[at].id).filter(|id| *id != 0).unwrap_or_else(|| queue.new_id());
        queue.sent += 1;
        let entry = &mut queue.entries[at];
        entry.id = packet_id;
        entry.message = None;
        if entry.qos == QoS::AtLeastOnce {
            self.mark_dirty(id);
            return (packet_id, None);
        }
        // No other member may get it now.
        let of_group = entry.group.take().and_then(|group| self.save_soon(group));
        (packet_id, self.save_if_persistent(id).or(of_group))
    }

    /// Drops the next entry, because the client must not get its message.
    pub(crate) fn skip(&mut self, id: SessionId) {
        let queue = &mut self.sessions[id].queue;
        let at = queue.sent;
        if !queue.entries[at].give_up() {
            self.complete(id, at);
        }
    }

    /// Handles PUBACK, PUBREC or PUBCOMP. Returns the reason for a PUBREL, and the commit that this must wait for.
    pub(crate) fn acknowledge(
        &mut self,
        id: SessionId,
        kind: Ack,
        packet_id: u16,
        reason: Reason,
    ) -> Result<Option<(Reason, Option<Commit>)>, Ending> {
        let queue = &mut self.sessions[id].queue;
        let found = queue.find(packet_id).map(|at| (at, queue.entries[at].qos, queue.entries[at].stage));
        match (kind, found) {
            (Ack::PubAck, Some((at, QoS::AtLeastOnce, _)))
            | (Ack::PubComp, Some((at, _, Stage::Release))) => self.complete(id, at),
            (Ack::PubRec, Some((at, QoS::ExactlyOnce, _))) if reason.is_failure() => self.complete(id, at),
            (Ack::PubRec, Some((at, QoS::ExactlyOnce, _))) => {
                (queue.entries[at].stage, queue.entries[at].message) = (Stage::Release, None);
                let was_sent = at < queue.sent;
                let saved = self.save_if_persistent(id);
                return Ok(was_sent.then_some((Reason::SUCCESS, saved)));
            }
            (Ack::PubRec, None) if !reason.is_failure() => {
                return Ok(Some((Reason::PACKET_IDENTIFIER_NOT_FOUND, None)));
            }
            (_, Some((at, ..))) if at < queue.sent => {
                let why = "an acknowledgement does not fit the QoS of its message";
                return Err(Ending::Refused(Reason::PROTOCOL_ERROR, why.into()));
            }
            _ => {}
        }
        Ok(None)
    }

    fn complete(&mut self, id: SessionId, at: usize) {
        let group = self.sessions[id].queue.remove(at).and_then(|entry| entry.group);
        self.mark_dirty(group.unwrap_or(id));
    }
}

impl Entry {
    /// Gives up the message. Returns whether the entry must stay, because the client may wait for the release of its packet id.
    pub(crate) fn give_up(&mut self) -> bool {
        self.stage = Stage::Release;
        self.message = None;
        self.qos == QoS::ExactlyOnce && self.id != 0
    }
}
