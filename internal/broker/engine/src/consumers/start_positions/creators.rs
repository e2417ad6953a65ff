//! Rule 1 for KafkaJS in a cluster: remembers the clients that have just created a topic by asking for it.
//!
//! KafkaJS creates its topic at one broker, and asks any other for its coordinator. So no connection shows both, and all brokers must know.

use std::{collections::HashMap, time::Duration};

use ottla_records::LogId;
use parking_lot::Mutex;

use crate::consumers::fetch_positions::Fetcher;

/// The call that announces a creation. The JSON of the client and of the newest log before it follows.
pub(crate) const CREATOR_CALL: &[u8] = b"creator ";
/// A consumer has joined its group this long after the creation.
const JOIN_TIME: Duration = Duration::from_secs(15);
const CLIENTS_MAX: usize = 1000;

/// For each client, the newest log that is older than its topics, and until when that counts.
#[derive(Default)]
pub(crate) struct Creators(Mutex<HashMap<Fetcher, (LogId, Duration)>>);

impl Creators {
    pub(crate) fn add(&self, fetcher: Fetcher, newest_log: LogId, now: Duration) {
        let mut all = self.0.lock();
        all.retain(|_, (_, until)| now < *until);
        if all.len() < CLIENTS_MAX {
            all.entry(fetcher).or_insert((newest_log, now)).1 = now + JOIN_TIME;
        }
    }

    /// Follows a [`CREATOR_CALL`].
    pub(crate) fn add_for_peer(&self, body: &[u8], now: Duration) {
        if let Ok((fetcher, newest_log)) = serde_json::from_slice(body) {
            self.add(fetcher, LogId(newest_log), now);
        }
    }

    /// The newest log that is older than the topics that the members of a group have just created.
    pub(crate) fn newest_log(&self, is_member: impl Fn(Fetcher) -> bool, now: Duration) -> Option<LogId> {
        let all = self.0.lock();
        all.iter()
            .filter(|(fetcher, (_, until))| now < *until && is_member(**fetcher))
            .map(|(_, (log, _))| *log)
            .min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_creation_of_a_member_counts_until_it_has_had_time_to_join() {
        let creators = Creators::default();
        let member = Fetcher::new("kafkajs", "::1");
        let at = Duration::from_secs;
        creators.add(Fetcher::new("other", "::1"), LogId(3), at(0));
        creators.add_for_peer(&serde_json::to_vec(&(member, 7)).unwrap(), at(0));
        creators.add(member, LogId(8), at(1));
        assert_eq!(
            [15, 16].map(|now| creators.newest_log(|it| it == member, at(now))),
            [Some(LogId(7)), None]
        );
    }
}
