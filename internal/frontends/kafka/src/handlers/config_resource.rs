//! The resources that have settings, as requests name them.

use ottla_engine::{
    rules::{Operation, ResourceKind},
    settings::Brokers,
};
use ottla_protocol::{ErrorCode, Str};

use crate::{
    context::Context,
    permissions::{CLUSTER, DENIED},
};

/// Kafka's numbers for the types of resources.
pub(crate) const TOPIC: i8 = 2;
pub(crate) const BROKER: i8 = 4;
pub(crate) const BROKER_LOGGER: i8 = 8;
pub(crate) const CLIENT_METRICS: i8 = 16;
pub(crate) const GROUP: i8 = 32;

/// An error code, and a message for the user.
pub(crate) type Refusal = (ErrorCode, String);

/// A resource that has settings.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum ConfigResource<'a> {
    Topic(&'a str),
    /// This broker, or all brokers.
    Broker(Brokers),
    /// The levels of this broker's log.
    LogLevels,
    /// A subscription to metrics of clients.
    ClientMetrics(&'a str),
    Group(&'a str),
}

impl<'a> ConfigResource<'a> {
    /// Reads the type and the name of a resource, and checks that the client may describe or alter its settings.
    pub(crate) fn of(
        context: &Context,
        operation: Operation,
        kind: i8,
        name: &'a Str,
    ) -> Result<Self, Refusal> {
        let checked = match kind {
            TOPIC => context.check(operation, ResourceKind::Topic, name),
            GROUP => context.check(operation, ResourceKind::Group, name),
            BROKER | BROKER_LOGGER | CLIENT_METRICS => {
                context.check(operation, ResourceKind::Cluster, CLUSTER)
            }
            _ => Ok(()),
        };
        checked.map_err(|denied| (denied, DENIED.to_owned()))?;
        let refuse = |why: String| Err((ErrorCode::INVALID_REQUEST, why));
        let this_broker = |named: Self| match name.parse::<i32>() {
            Ok(id) if id == context.identity.node_id => Ok(named),
            Ok(id) => refuse(format!("this is broker {}, not {id}", context.identity.node_id)),
            Err(_) => refuse("the name must be the id of a broker".into()),
        };
        match kind {
            TOPIC => Ok(Self::Topic(name)),
            BROKER if name.is_empty() => Ok(Self::Broker(Brokers::All)),
            BROKER => this_broker(Self::Broker(Brokers::This)),
            BROKER_LOGGER => this_broker(Self::LogLevels),
            CLIENT_METRICS | GROUP if name.is_empty() => refuse("the name is missing".into()),
            CLIENT_METRICS => Ok(Self::ClientMetrics(name)),
            GROUP => Ok(Self::Group(name)),
            _ => refuse(format!("resources of type {kind} have no settings")),
        }
    }
}
