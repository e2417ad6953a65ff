//! Reads for sessions: old records for those that are behind or whose queue has dropped a message from memory, and retained
//! messages for new subscriptions. Sessions take turns, one page each.

use std::{error::Error, time::Duration};

use ottla_engine::records::Page;
use ottla_records::Offset;
use ottla_storage::ReadError;
use tokio::{task::yield_now, time::sleep};

use crate::{
    follower::Purpose,
    hub::{Need, Refill},
    record::{Location, Message},
    server::Server,
};

/// The pause between two checks for free memory.
const MEMORY_PAUSE: Duration = Duration::from_millis(10);

impl Server {
    /// Serves the sessions that need messages, for ever.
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
            if let Err(error) = self.serve_refill(&refill).await {
                self.broker().failures().failed("reading messages for an MQTT session", &error);
                self.hub.borrow_mut().postpone_refill(refill);
            }
            yield_now().await;
        }
    }

    async fn serve_refill(&self, refill: &Refill) -> Result<(), Box<dyn Error>> {
        match &refill.need {
            Need::Backlog(from) => {
                let page = self.read_old(*from, Purpose::Backlog).await?;
                self.hub.borrow_mut().catch_up(*from, page);
            }
            Need::Record(from) => {
                let page = self.read_old(*from, Purpose::Entries).await?;
                self.hub.borrow_mut().finish_refill(refill, |hub, id| hub.load_records(id, *from, page));
            }
            Need::Retained(topic) => {
                let (mut index, key) = (self.index.lock().await, String::from(&****topic));
                let found = index.run(move |db| db.retained(&key)).await?;
                self.hub.borrow_mut().finish_refill(refill, |hub, id| hub.load_retained(id, topic, found));
            }
            Need::Scan => {
                let mut index = self.index.lock().await;
                self.index_retained(&mut index).await?;
                let request = self.hub.borrow().scan_request(refill);
                let filters = request.filters();
                let from = request.from.clone();
                let pages = index.run(move |db| db.scan_all(&filters, from)).await?;
                self.hub
                    .borrow_mut()
                    .finish_refill(refill, |hub, id| hub.continue_scans(id, &request, pages));
            }
        }
        Ok(())
    }

    /// Reads records that the follower has passed. If they are gone, the page is empty and ends with the log.
    async fn read_old(&self, from: Location, purpose: Purpose) -> Result<Page<Message>, ReadError> {
        let end = self.log(from.log).map_or(Offset::ZERO, |(_, next)| next).max(from.offset.plus(1));
        match self.read(from.log, from.offset..end, purpose).await {
            // A repair can shorten a log.
            Err(ReadError::Deleted | ReadError::OutOfRange { .. }) => Ok(Page::empty(Offset(i64::MAX))),
            page => page,
        }
    }
}
