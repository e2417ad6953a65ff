//! Keeps a client in the cluster that has answered first. An advertised address such as `localhost:9092` may lead to another.

use std::sync::OnceLock;

use ottla_protocol::{ErrorCode, messages::metadata::MetadataRequest};

use super::{
    versions::{EMPTY_IS_NONE_FROM, Versions},
    wire::Wire,
};
use crate::{Error, ErrorKind};

/// The id in the first metadata.
#[derive(Debug, Default)]
pub(crate) struct FirstClusterId(OnceLock<Option<String>>);

impl FirstClusterId {
    /// Remembers the first id, and refuses any other.
    pub(crate) fn accept(&self, id: Option<&str>) -> Result<(), Error> {
        let first = self.0.get_or_init(|| id.map(String::from)).as_deref();
        if first == id {
            return Ok(());
        }
        let [id, first] = [id, first].map(|id| id.unwrap_or("without an id"));
        let what = format!(
            "the address leads to the cluster {id}, but the bootstrap address led to the cluster {first}"
        );
        Err(Error::new(ErrorKind::Auth, what).with_code(ErrorCode::INCONSISTENT_CLUSTER_ID))
    }

    /// Checks a new connection. Before the first metadata, connections only ask for that.
    pub(super) async fn check(&self, wire: &mut Wire, versions: &Versions) -> Result<(), Error> {
        if self.0.get().is_none() {
            return Ok(());
        }
        let request = MetadataRequest { topics: Some(Vec::new()), ..MetadataRequest::default() };
        let answer = wire.call(versions.from::<MetadataRequest>(EMPTY_IS_NONE_FROM)?, &request).await?;
        self.accept(answer.cluster_id.as_deref())
    }
}
