//! ListGroups (16), versions 0 to 5: lists the groups of all kinds. Clients can filter them by state
//! from version 4 on (KIP-518), and by type from version 5 on (KIP-848). Both filters ignore case and unknown
//! values.

use ottla_engine::{
    groups::GroupOverview,
    rules::{Operation, ResourceKind},
};
use ottla_protocol::{
    EncodeError, ErrorCode, Str,
    messages::list_groups::{ListGroupsRequest, ListGroupsResponse, ListedGroup},
};

use super::groups::code;
use crate::{
    context::{Call, Context},
    permissions::CLUSTER,
    reply::{Frame, Reply, frame},
};

pub(crate) fn handle(context: &Context, call: Call, request: ListGroupsRequest) -> Reply {
    let context = context.clone();
    Reply::Later(Box::pin(answer(context, call, request)))
}

async fn answer(context: Context, call: Call, request: ListGroupsRequest) -> Result<Frame, EncodeError> {
    let was_loading = context.broker().ownership().has_incomplete_lists();
    let response = match context.groups.list().await {
        Ok(_) if was_loading => ListGroupsResponse {
            error_code: ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
            ..ListGroupsResponse::default()
        },
        Ok(groups) => {
            // A client that may describe the cluster sees every group.
            let sees_all = context.allows_silently(Operation::Describe, ResourceKind::Cluster, CLUSTER);
            let wanted = |group: &GroupOverview| {
                passes(&request.states_filter, group.state)
                    && passes(&request.types_filter, group.kind.name())
                    && (sees_all
                        || context.allows_silently(Operation::Describe, ResourceKind::Group, &group.id))
            };
            ListGroupsResponse {
                groups: groups.into_iter().filter(wanted).map(listed).collect(),
                ..ListGroupsResponse::default()
            }
        }
        Err(error) => ListGroupsResponse {
            error_code: match code(context.broker(), "listing groups", &error) {
                // The client did not look for a coordinator. Java's admin client retries only this error
                // here.
                ErrorCode::NOT_COORDINATOR => ErrorCode::COORDINATOR_NOT_AVAILABLE,
                code => code,
            },
            ..ListGroupsResponse::default()
        },
    };
    frame(call.correlation_id, call.version, &response)
}

fn passes(filter: &[Str], name: &str) -> bool {
    filter.is_empty() || filter.iter().any(|wanted| wanted.trim().eq_ignore_ascii_case(name))
}

fn listed(group: GroupOverview) -> ListedGroup {
    ListedGroup {
        group_id: Str::from(&*group.id),
        protocol_type: group.protocol_type.into(),
        group_state: Str::from_static(group.state),
        group_type: Str::from_static(group.kind.name()),
        ..ListedGroup::default()
    }
}
