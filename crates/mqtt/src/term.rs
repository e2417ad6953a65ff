//! The right of one run of the server to write to its logs.
//!
//! The hub reads wrong bounds from a log that has moved. So the end of any tenure forbids appends to all logs.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

use ottla_records::LogId;
use ottla_storage::{AppendError, Cluster, Shard, Tenure};
use tokio::sync::mpsc;

/// The tenures of the server's shards. The default is that of a single broker, and never ends.
#[derive(Default)]
pub(crate) struct Term(RefCell<Rights>);

#[derive(Default)]
enum Rights {
    #[default]
    Unlimited,
    Held(BTreeMap<Shard, Tenure>, mpsc::Sender<()>),
    Ended,
}

/// The permission for one append. Hold it until the append has its outcome.
pub(crate) struct Appending {
    _sender: Option<mpsc::Sender<()>>,
}

impl Term {
    /// `None` unless this broker serves all these shards. The channel closes after the term and all its appends have ended.
    pub(crate) fn begin(
        cluster: &dyn Cluster,
        shards: &BTreeSet<Shard>,
    ) -> Option<(Self, mpsc::Receiver<()>)> {
        let tenures =
            shards.iter().map(|shard| Some((*shard, cluster.tenure(*shard)?))).collect::<Option<_>>()?;
        let (sender, appends) = mpsc::channel(1);
        Some((Self(Rights::Held(tenures, sender).into()), appends))
    }

    pub(crate) fn is_over(&self) -> bool {
        match &*self.0.borrow() {
            Rights::Unlimited => false,
            Rights::Held(tenures, _) => tenures.values().any(Tenure::is_over),
            Rights::Ended => true,
        }
    }

    /// Ends the term if it lacks the shard of this log.
    pub(crate) fn require(&self, log: LogId) {
        if matches!(&*self.0.borrow(), Rights::Held(tenures, _) if !tenures.contains_key(&Shard::of_log(log)))
        {
            self.end();
        }
    }

    /// The append must follow without a wait in between.
    pub(crate) fn permit(&self, log: LogId) -> Result<Appending, AppendError> {
        self.require(log);
        match &*self.0.borrow() {
            Rights::Unlimited => Ok(Appending { _sender: None }),
            Rights::Held(_, sender) if !self.is_over() => Ok(Appending { _sender: Some(sender.clone()) }),
            _ => Err(AppendError::Moved),
        }
    }

    /// Lets the shards go.
    pub(crate) fn end(&self) {
        self.0.replace(Rights::Ended);
    }
}
