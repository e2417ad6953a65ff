//! Queues the batches that this broker relays.

use ottla_records::LogId;
use ottla_storage::{AppendError, Leader, Produced, Ticket};

use crate::{
    state::{Opened, SMALL_BYTES_MAX, Terms},
    write::Writer,
};

impl Writer {
    /// Appends a batch if this broker serves its log, and relays it otherwise.
    pub(crate) fn append_anywhere(&self, appender: Option<usize>, log: &Opened, batch: &Produced) -> Ticket {
        let order_view = batch.order_view.as_ref().map(|view| view.id());
        let is_own = {
            let state = self.state.read();
            // The batch must not overtake those that this broker has relayed to the previous owner.
            state.epoch(log.id).is_some() && !state.pending.has_relayed(order_view.unwrap_or(log.id))
        };
        if is_own || log.is_deleted() {
            let terms = Terms {
                may_overtake: true,
                must_upload: batch.bytes.len() > SMALL_BYTES_MAX,
                ..Terms::default()
            };
            return self.append(appender, log, batch, terms);
        }
        if !self.status.is_serving() {
            return self.refuse_relay(log.id, batch, AppendError::NotLeader);
        }
        let leader = self.status.leader(log.id);
        self.relay_to(leader, log.id, batch)
    }

    pub(super) fn relay_to(&self, leader: Leader, log: LogId, batch: &Produced) -> Ticket {
        self.relay(leader, log, batch).unwrap_or_else(|error| self.refuse_relay(log, batch, error))
    }

    pub(super) fn refuse_relay(&self, log: LogId, batch: &Produced, error: AppendError) -> Ticket {
        self.state.note_refusal(log, &batch.header, Some(&error));
        Ticket::done(Err(error))
    }

    fn relay(&self, leader: Leader, log: LogId, batch: &Produced) -> Result<Ticket, AppendError> {
        batch.check_size(self.limits.pending)?;
        let is_peer = |node: &i32| *node != self.node && self.peers.is_member(*node);
        let owner = leader.node.filter(is_peer).ok_or(AppendError::NotLeader)?;
        self.state.relay((owner, leader.epoch), log, batch, &self.capacity())
    }
}
