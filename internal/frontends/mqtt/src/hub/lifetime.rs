//! How sessions begin, change their connection and end, and when wills are due.

use std::{rc::Rc, sync::Arc};

use ottla_mqtt_protocol::Reason;
use ottla_records::TimestampMs;

use super::{Hub, Link, Session, SessionId, Will, event::Event};
use crate::memory::Use;

/// The most deadlines that one tick handles.
const DEADLINES_AT_ONCE: usize = 2000;

/// A client that has sent CONNECT.
pub(crate) struct Arrival {
    /// See [`Session::key`].
    pub(crate) key: Arc<str>,
    /// For a new session.
    pub(crate) token: u64,
    pub(crate) clean_start: bool,
    pub(crate) expiry: u32,
    pub(crate) will: Option<Box<Will>>,
    pub(crate) link: Rc<Link>,
}

impl Hub {
    /// Gives a client its session, and tells whether that existed. `None` if there is no memory for the session and for
    /// a connection of this size.
    pub(crate) fn attach(&mut self, arrival: Arrival, connection_bytes: usize) -> Option<(SessionId, bool)> {
        let Arrival { ref key, token, clean_start, expiry, will, link } = arrival;
        let earlier = self.sessions.find(key).map(|id| &self.sessions[id]);
        let freed = earlier.map_or(0, |it| {
            Session::bytes(key, it.will.as_deref()) + if it.link.is_some() { connection_bytes } else { 0 }
        });
        let more = (Session::bytes(key, will.as_deref()) + connection_bytes).saturating_sub(freed);
        if more > 0 && !self.memory.has_space(Use::Clients, more) {
            return None;
        }
        if let Some((id, old)) =
            self.sessions.find(key).and_then(|id| Some((id, self.sessions[id].link.clone()?)))
        {
            self.dismiss(id, &old, Reason::SESSION_TAKEN_OVER, "another connection has the same client id");
        }
        if let Some(id) = self.sessions.find(key) {
            self.meet_deadline(id);
        }
        if let Some(id) = self.sessions.find(key).filter(|_| clean_start) {
            self.end_session(id);
        }
        let found = self.sessions.find(key);
        let id =
            found.unwrap_or_else(|| self.sessions.insert(Session::new(key.clone(), token, &self.memory)));
        self.clear_deadline(id);
        self.events.iter_mut().for_each(|events| events.push(Event::new(key, &link, None)));
        self.connected += 1;
        let session = &mut self.sessions[id];
        session.queue.resume(link.window);
        session.link = Some(link);
        session.left_at = None;
        session.expiry = expiry;
        session.will = will;
        self.reclaim_returned(id);
        self.sessions[id].recount();
        Some((id, found.is_some()))
    }

    /// Notes that a connection has ended. Its will becomes due, unless it has a delay.
    pub(crate) fn detach(&mut self, id: SessionId, link: &Rc<Link>, why: &str) {
        let now = self.now();
        let is_linked = |session: &&mut Session| session.link.as_ref().is_some_and(|it| Rc::ptr_eq(it, link));
        let Some(session) = self.sessions.get_mut(id).filter(is_linked) else { return };
        session.link = None;
        session.left_at = Some(now);
        session.returned = session.borrowed_ids().collect();
        self.events.iter_mut().for_each(|events| events.push(Event::new(&session.key, link, Some(why))));
        self.connected -= 1;
        self.return_borrowed(id, |_| true);
        self.sessions[id].queue.pause();
        self.save_soon(id);
        self.meet_deadline(id);
    }

    /// Ends a connection, and takes its session from it at once.
    pub(crate) fn dismiss(&mut self, id: SessionId, link: &Rc<Link>, reason: Reason, why: &'static str) {
        link.dismiss(reason, why);
        self.detach(id, link, why);
    }

    /// Ends all connections.
    pub(crate) fn dismiss_all(&self, reason: Reason, why: &'static str) {
        self.sessions
            .slots
            .iter()
            .flatten()
            .flat_map(|session| &session.link)
            .for_each(|link| link.dismiss(reason, why));
    }

    pub(super) fn meet_deadlines(&mut self) {
        let now = self.now();
        let due = self.deadlines.iter().take_while(|(at, _)| *at <= now).take(DEADLINES_AT_ONCE);
        Vec::from_iter(due.map(|(_, id)| *id)).into_iter().for_each(|id| self.meet_deadline(id));
    }

    /// Publishes the will of an absent session and ends the session, as far as that is due. Then sets its next deadline.
    pub(crate) fn meet_deadline(&mut self, id: SessionId) {
        self.clear_deadline(id);
        let now = self.now();
        let session = &mut self.sessions[id];
        let Some(left_at) = session.left_at else { return };
        if after(left_at, session.expiry) <= now {
            return self.end_session(id);
        }
        let will = session.will.take_if(|will| after(left_at, will.delay()) <= now);
        session.recount();
        self.deadlines.extend(deadline(session).map(|at| (at, id)));
        if let Some(will) = will {
            self.due_wills.push(*will);
            self.save_soon(id);
        }
    }

    pub(crate) fn end_session(&mut self, id: SessionId) {
        self.clear_deadline(id);
        self.sessions[id].scans = None;
        while let Some(text) = self.sessions[id].subscriptions.last().map(|it| it.text.clone()) {
            self.remove_subscription(id, &text);
        }
        self.return_kept(id);
        self.saved_at.remove(&id);
        let Some(session) = self.sessions.remove(id) else { return };
        self.changes.forget(id, &session);
        self.due_wills.extend(session.will.map(|will| *will));
    }

    /// Ends the sessions whose keys have this prefix, with their connections. Their wills are dropped.
    pub(crate) fn erase_sessions(&mut self, prefix: &str) {
        let sessions = self.sessions.starting_at(prefix).take_while(|it| it.key.starts_with(prefix));
        for id in Vec::from_iter(sessions.filter_map(|it| self.sessions.find(&it.key))) {
            self.clear_deadline(id);
            self.sessions[id].will = None;
            if let Some(link) = self.sessions[id].link.clone() {
                self.dismiss(id, &link, Reason::NOT_AUTHORIZED, "its user was removed");
            }
            if self.sessions.get(id).is_some() {
                self.end_session(id);
            }
        }
    }

    pub(super) fn clear_deadline(&mut self, id: SessionId) {
        if let Some(at) = deadline(&self.sessions[id]) {
            self.deadlines.remove(&(at, id));
        }
    }
}

/// When the will of a session without a connection is due, or else its end.
pub(crate) fn deadline(session: &Session) -> Option<TimestampMs> {
    Some(after(
        session.left_at?,
        session.will.as_ref().map_or(u32::MAX, |will| will.delay()).min(session.expiry),
    ))
}

fn after(time: TimestampMs, seconds: u32) -> TimestampMs {
    TimestampMs(time.0.saturating_add(1000 * i64::from(seconds)))
}
