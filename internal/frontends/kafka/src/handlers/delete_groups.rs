//! DeleteGroups (42), versions 0 to 3: deletes groups without members, and their offsets (KIP-229). A group
//! that is listed several times gets one result.

use ottla_engine::{
    admin::queues::delete_group,
    rules::{Operation, ResourceKind},
};
use ottla_protocol::{
    EncodeError, ErrorCode,
    messages::delete_groups::{DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse},
};

use super::groups::{code, each_once, reason};
use crate::{
    context::{Call, Context},
    permissions::DENIED,
    reply::{Frame, Reply, frame},
};

pub(crate) fn handle(context: &Context, call: Call, request: DeleteGroupsRequest) -> Reply {
    let context = context.clone();
    Reply::Later(Box::pin(answer(context, call, request)))
}

async fn answer(context: Context, call: Call, request: DeleteGroupsRequest) -> Result<Frame, EncodeError> {
    let mut results = Vec::new();
    for group_id in each_once(request.groups_names) {
        let (error_code, error_message) =
            match context.check(Operation::Delete, ResourceKind::Group, &group_id) {
                Ok(()) => {
                    match delete_group(context.broker(), &context.groups, &context.requester(), &group_id)
                        .await
                    {
                        Ok(()) => {
                            context.audit_change("deleted a group", &group_id);
                            (ErrorCode::NONE, None)
                        }
                        Err(error) => (code(context.broker(), "deleting a group", &error), reason(&error)),
                    }
                }
                Err(denied) => (denied, reason(&DENIED)),
            };
        results.push(DeletableGroupResult {
            group_id,
            error_code,
            error_message,
            ..DeletableGroupResult::default()
        });
    }
    let response = DeleteGroupsResponse { results, ..DeleteGroupsResponse::default() };
    frame(call.correlation_id, call.version, &response)
}
