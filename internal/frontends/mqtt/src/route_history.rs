//! The routes of earlier runs of the server. Sessions may still wait for the records that those routes have placed.

use std::{collections::BTreeSet, mem, sync::Arc};

use ottla_engine::Broker;

use crate::{
    backlog::Positions,
    record::{Location, LogIds},
    routes::Routes,
};

/// The current routes, and the former ones whose records still exist.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct RouteHistory {
    pub(crate) current: Routes,
    /// No two have the same routes, so takeovers back and forth do not make it longer.
    pub(crate) former: Vec<FormerRoutes>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct FormerRoutes {
    pub(crate) routes: Routes,
    /// The ends of their logs when they were last replaced.
    pub(crate) ends: Positions,
}

impl RouteHistory {
    pub(crate) fn new(current: Routes) -> Self {
        Self { current, former: Vec::new() }
    }

    /// Makes these routes the current ones, and forgets the former ones without records. The result is valid only if the broker
    /// leads all [`topics`](Self::topics).
    pub(crate) fn continued_with(mut self, routes: &Routes, broker: &Broker, ids: &LogIds) -> Self {
        let topics = broker.topics();
        let bounds = |routes: &Routes| {
            let logs = routes.topics().into_iter().filter_map(|name| topics.named(name));
            Vec::from_iter(logs.flat_map(|it| &it.partitions).map(|log| (ids.of(log.id()), log.bounds())))
        };
        if self.current != *routes {
            let routes = mem::replace(&mut self.current, routes.clone());
            let ends =
                bounds(&routes).into_iter().map(|(log, it)| Location { log, offset: it.high_watermark });
            self.former.retain(|former| former.routes != routes);
            self.former.push(FormerRoutes { ends: ends.collect(), routes });
        }
        self.former.retain(|FormerRoutes { routes, ends }| {
            bounds(routes).into_iter().any(|(log, it)| ends.covers(Location { log, offset: it.log_start }))
        });
        self
    }

    /// The Kafka topics of all these routes.
    pub(crate) fn topics(&self) -> BTreeSet<&Arc<str>> {
        self.former.iter().flat_map(|former| former.routes.topics()).chain(self.current.topics()).collect()
    }

    /// The routes that may have placed this record.
    pub(crate) fn at(&self, location: Location) -> impl Iterator<Item = &Routes> {
        let former = self.former.iter().filter(move |former| former.ends.covers(location));
        [&self.current].into_iter().chain(former.map(|former| &former.routes))
    }
}
