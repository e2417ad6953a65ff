//! Reads old records for sessions. A session needs them if its queue has dropped a message from memory, or was full.
//! Sessions take turns, one page each.

use std::time::Duration;

use ottla_storage::ReadError;
use tokio::{task::yield_now, time::sleep};

use crate::{follower::Purpose, hub::Refill, page::Page, server::Server};

/// The pause between two checks for free memory.
const MEMORY_PAUSE: Duration = Duration::from_millis(10);

impl Server {
    /// Serves the sessions that need records, for ever.
    pub(crate) async fn refill(&self) {
        let wanted = self.hub.borrow().refills.wanted.clone();
        loop {
            while self.memory.is_short() {
                self.hub.borrow_mut().shed_messages();
                sleep(MEMORY_PAUSE).await;
            }
            let Some(refill) = self.hub.borrow_mut().next_refill() else {
                wanted.notified().await;
                continue;
            };
            let Refill { from, end, catches_up, .. } = refill;
            let purpose = if catches_up { Purpose::Subscriptions } else { Purpose::Entries };
            let nothing = Page { items: Vec::new(), next: end, skipped: 0, deleted: 0 };
            let page = if from.offset < end {
                self.read(from.log, from.offset..end, purpose).await
            } else {
                Err(ReadError::Deleted)
            };
            match page {
                Ok(page) => self.hub.borrow_mut().refill(&refill, page),
                // A repair can shorten a log.
                Err(ReadError::Deleted | ReadError::OutOfRange { .. }) => {
                    self.hub.borrow_mut().refill(&refill, nothing)
                }
                Err(error) => {
                    self.broker().notices().failed("reading records for an MQTT session", &error);
                    self.hub.borrow_mut().postpone_refill(&refill);
                }
            }
            yield_now().await;
        }
    }
}
