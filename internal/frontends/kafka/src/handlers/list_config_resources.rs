//! ListConfigResources (74), versions 0 and 1: lists what has settings: topics, brokers and their loggers, and the
//! groups and client metrics that have settings of their own. Version 0 lists client metrics only.

use std::collections::BTreeSet;

use ottla_engine::rules::Operation;
use ottla_protocol::{
    EncodeError, ErrorCode, Str,
    messages::list_config_resources::{
        ConfigResource, ListConfigResourcesRequest, ListConfigResourcesResponse,
    },
};

use super::config_resource::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC};
use crate::{
    context::{Call, Context},
    reply::{Frame, frame},
};

const ALL: [i8; 5] = [TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP];

pub(crate) fn handle(
    context: &Context,
    call: Call,
    request: ListConfigResourcesRequest,
) -> Result<Frame, EncodeError> {
    let kinds: BTreeSet<i8> = match &request.resource_types[..] {
        _ if call.version == 0 => [CLIENT_METRICS].into(),
        [] => ALL.into(),
        given => given.iter().copied().collect(),
    };
    let mut response = ListConfigResourcesResponse::default();
    if let Err(denied) = context.check_cluster(Operation::DescribeConfigs) {
        response.error_code = denied;
    } else if kinds.iter().any(|kind| !ALL.contains(kind)) {
        response.error_code = ErrorCode::UNSUPPORTED_VERSION;
    } else {
        for kind in kinds {
            let named = |name: Str| ConfigResource {
                resource_name: name,
                resource_type: kind,
                ..ConfigResource::default()
            };
            response.config_resources.extend(names(context, kind).into_iter().map(named));
        }
    }
    frame(call.correlation_id, call.version, &response)
}

fn names(context: &Context, kind: i8) -> Vec<Str> {
    let broker = context.broker();
    let text = |names: Vec<std::sync::Arc<str>>| names.iter().map(|name| (&**name).into()).collect();
    match kind {
        TOPIC => broker.topics().listed().map(|topic| (&*topic.name).into()).collect(),
        BROKER | BROKER_LOGGER => vec![context.identity.node_id.to_string().into()],
        CLIENT_METRICS => text(broker.live_settings().client_metrics_names()),
        GROUP => text(broker.live_settings().groups_with_settings()),
        _ => Vec::new(),
    }
}
