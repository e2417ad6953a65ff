//! The sessions of the console. They exist only in the memory of this broker.

use std::{cell::RefCell, collections::HashMap, rc::Rc, time::Duration};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use ottla_engine::diagnostics::metrics::Listed;

use crate::reply::Error;

const LIFETIME: Duration = Duration::from_secs(12 * 3600);
/// The most sessions of all users, and of one. Each takes less than 2 KiB, outside the budget: an operator must be able to sign in
/// while memory is short.
const SESSIONS_MAX: usize = 500;
const SESSIONS_OF_USER_MAX: usize = 20;
const TOKEN_BYTES: usize = 32;

pub(crate) struct Session {
    pub(crate) user: String,
    /// The stored key of the password with which the user has signed in.
    pub(crate) key: Vec<u8>,
    /// Tells whether the user was removed or disconnected.
    pub(crate) listed: Listed,
    /// On the monotonic clock.
    pub(crate) started: Duration,
}

impl Session {
    /// Whether it has neither expired nor been revoked.
    pub(crate) fn lasts(&self, now: Duration) -> bool {
        now < self.started + LIFETIME && !self.listed.is_revoked()
    }
}

/// The sessions by their tokens. Requests keep only weak references, so a session ends when it leaves this table.
#[derive(Default)]
pub(crate) struct Sessions(RefCell<HashMap<String, Rc<Session>>>);

impl Sessions {
    /// Returns the token of the new session. At a limit, the oldest session ends.
    pub(crate) fn start(&self, new: Session) -> Result<String, Error> {
        let mut random = [0; TOKEN_BYTES];
        let filled = rustls::crypto::aws_lc_rs::default_provider().secure_random.fill(&mut random);
        filled.map_err(|_| Error::unavailable("the broker gets no random numbers"))?;

        let mut all = self.0.borrow_mut();
        all.retain(|_, it| it.lasts(new.started));
        let has_many = all.values().filter(|it| it.user == new.user).count() >= SESSIONS_OF_USER_MAX;
        if has_many || all.len() >= SESSIONS_MAX {
            let candidates = all.iter().filter(|(_, it)| !has_many || it.user == new.user);
            let oldest = candidates.min_by_key(|(_, it)| it.started).map(|(token, _)| token.clone());
            all.remove(&oldest.unwrap_or_default());
        }
        let token = URL_SAFE_NO_PAD.encode(random);
        all.insert(token.clone(), Rc::new(new));
        Ok(token)
    }

    pub(crate) fn get(&self, token: &str) -> Option<Rc<Session>> {
        self.0.borrow().get(token).cloned()
    }

    pub(crate) fn end(&self, token: &str) {
        self.0.borrow_mut().remove(token);
    }
}

#[cfg(test)]
mod tests {
    use ottla_engine::diagnostics::metrics::Connections;
    use ottla_records::TimestampMs;

    use super::*;

    fn start(sessions: &Sessions, user: &str, started: Duration) -> String {
        let listed = Connections::default().add(([127, 0, 0, 1], 1).into(), "HTTP", "", TimestampMs(0));
        sessions.start(Session { user: user.into(), key: Vec::new(), listed, started }).unwrap()
    }

    #[test]
    fn a_session_expires() {
        let sessions = Sessions::default();
        let token = start(&sessions, "ann", Duration::ZERO);
        let lasts = |now| sessions.get(&token).unwrap().lasts(now);
        assert_eq!([LIFETIME - Duration::from_secs(1), LIFETIME].map(lasts), [true, false]);
        start(&sessions, "bob", LIFETIME);
        assert!(sessions.get(&token).is_none());
    }

    #[test]
    fn the_oldest_session_makes_space() {
        let sessions = Sessions::default();
        let start = |number: usize| start(&sessions, &number.to_string(), Duration::from_secs(number as u64));
        let tokens = Vec::from_iter((0..=SESSIONS_MAX).map(start));
        assert!(sessions.get(&tokens[0]).is_none());
        assert!(tokens[1..].iter().all(|token| sessions.get(token).is_some()));
    }
}
