//! DescribeAcls (29), CreateAcls (30) and DeleteAcls (31), versions 0 to 3: list, add and remove permissions. Without
//! permissions on this broker, the response is SECURITY_DISABLED.

use ottla_engine::rules::{Acl, AclFilter, NameFilter, Operation, Pattern, Permission, ResourceKind};
use ottla_protocol::{
    EncodeError, ErrorCode, Str,
    messages::{
        create_acls::{AclCreation, AclCreationResult, CreateAclsRequest, CreateAclsResponse},
        delete_acls::{
            DeleteAclsFilter, DeleteAclsFilterResult, DeleteAclsMatchingAcl, DeleteAclsRequest,
            DeleteAclsResponse,
        },
        describe_acls::{AclDescription, DescribeAclsRequest, DescribeAclsResource, DescribeAclsResponse},
    },
};

use super::{config_resource::Refusal, durable};
use crate::{
    context::{Call, Context},
    errors,
    permissions::DENIED,
    reply::{Frame, Reply, frame},
};

/// "Any" in the fields of filters.
const ANY: i8 = 1;
/// The pattern of a filter that selects what counts for a name.
const MATCH: i8 = 2;

/// Whether the client may do this, and the broker has permissions at all.
fn check(context: &Context, operation: Operation) -> Result<(), Refusal> {
    if !context.allows_on_cluster(operation) {
        Err((ErrorCode::CLUSTER_AUTHORIZATION_FAILED, DENIED.into()))
    } else if context.broker().security().checks_permissions() {
        Ok(())
    } else {
        let why = "this broker checks no permissions: set authorizer.class.name, or let clients authenticate";
        Err((ErrorCode::SECURITY_DISABLED, why.into()))
    }
}

fn invalid(what: &str) -> Refusal {
    (ErrorCode::INVALID_REQUEST, format!("{what} is invalid"))
}

/// The value of a field of a filter; `None` for any.
fn filtered<T>(code: i8, from_code: impl Fn(i8) -> Option<T>, what: &str) -> Result<Option<T>, Refusal> {
    if code == ANY { Ok(None) } else { from_code(code).map(Some).ok_or_else(|| invalid(what)) }
}

/// Reads a filter from its fields in the protocol, which two requests have.
fn filter(
    (kind, name, pattern): (i8, Option<Str>, i8),
    (principal, host): (Option<Str>, Option<Str>),
    (operation, permission): (i8, i8),
) -> Result<AclFilter, Refusal> {
    let name = match (pattern, name) {
        (MATCH, Some(name)) => NameFilter::Matches(name.to_string()),
        (MATCH | ANY, None) => NameFilter::Any,
        (ANY, name) => NameFilter::Is(None, name.map(|name| name.to_string())),
        (pattern, name) => {
            let pattern = Pattern::from_code(pattern).ok_or_else(|| invalid("the type of the pattern"))?;
            NameFilter::Is(Some(pattern), name.map(|name| name.to_string()))
        }
    };
    Ok(AclFilter {
        kind: filtered(kind, ResourceKind::from_code, "the type of the resource")?,
        name,
        principal: principal.map(|principal| principal.to_string()),
        host: host.map(|host| host.to_string()),
        operation: filtered(operation, Operation::from_code, "the operation")?,
        permission: filtered(permission, Permission::from_code, "the type of the permission")?,
    })
}

pub(crate) fn describe(
    context: &Context,
    call: Call,
    request: DescribeAclsRequest,
) -> Result<Frame, EncodeError> {
    let found = check(context, Operation::Describe).and_then(|()| {
        let resource =
            (request.resource_type_filter, request.resource_name_filter, request.pattern_type_filter);
        let who = (request.principal_filter, request.host_filter);
        let filter = filter(resource, who, (request.operation, request.permission_type))?;
        Ok(context.broker().security().acls(&filter))
    });
    let mut response = DescribeAclsResponse { error_message: None, ..DescribeAclsResponse::default() };
    match found {
        // The permissions are sorted by resource.
        Ok(acls) => {
            for acl in acls {
                let kind = acl.kind.code();
                let pattern = acl.pattern.code();
                let is_same = response.resources.last().is_some_and(|last: &DescribeAclsResource| {
                    (last.resource_type, last.pattern_type) == (kind, pattern)
                        && *last.resource_name == acl.name
                });
                if !is_same {
                    response.resources.push(DescribeAclsResource {
                        resource_type: kind,
                        resource_name: acl.name.as_str().into(),
                        pattern_type: pattern,
                        ..DescribeAclsResource::default()
                    });
                }
                if let Some(resource) = response.resources.last_mut() {
                    resource.acls.push(AclDescription {
                        principal: acl.principal.into(),
                        host: acl.host.into(),
                        operation: acl.operation.code(),
                        permission_type: acl.permission.code(),
                        ..AclDescription::default()
                    });
                }
            }
        }
        Err((code, why)) => (response.error_code, response.error_message) = (code, Some(why.into())),
    }
    // Version 0 has no prefixes.
    if call.version == 0 {
        response.resources.retain(|resource| resource.pattern_type == Pattern::Literal.code());
    }
    frame(call.correlation_id, call.version, &response)
}

pub(crate) fn create(context: &Context, call: Call, request: CreateAclsRequest) -> Reply {
    Reply::Later(Box::pin(answer_create(context.clone(), call, request)))
}

async fn answer_create(
    context: Context,
    call: Call,
    request: CreateAclsRequest,
) -> Result<Frame, EncodeError> {
    let allowed = check(&context, Operation::Alter);
    let acls: Vec<Result<Acl, Refusal>> = match allowed {
        Ok(()) => request.creations.iter().map(acl).collect(),
        Err(refusal) => vec![Err(refusal); request.creations.len()],
    };
    let valid: Vec<Acl> = acls.iter().flatten().cloned().collect();
    let added = context.broker().controller().add_acls(valid).await.map_err(|error| errors::security(&error));
    let warning = ottla_engine::revocation_warning(context.broker().controller());
    let results = acls.into_iter().map(|acl| match acl.and_then(|acl| added.clone().map(|()| acl)) {
        Ok(acl) => {
            context.audit_change("added a permission", &acl);
            AclCreationResult {
                error_message: warning.map(|it| it.to_owned().into()),
                ..AclCreationResult::default()
            }
        }
        Err((error_code, why)) => {
            AclCreationResult { error_code, error_message: Some(why.into()), ..AclCreationResult::default() }
        }
    });
    let mut response = CreateAclsResponse { results: results.collect(), ..CreateAclsResponse::default() };
    durable::confirm(
        &context,
        response.results.iter_mut().map(|it| (&mut it.error_code, &mut it.error_message)),
    )
    .await;
    frame(call.correlation_id, call.version, &response)
}

fn acl(creation: &AclCreation) -> Result<Acl, Refusal> {
    let kind =
        ResourceKind::from_code(creation.resource_type).ok_or_else(|| invalid("the type of the resource"))?;
    let acl = Acl {
        kind,
        pattern: Pattern::from_code(creation.resource_pattern_type)
            .ok_or_else(|| invalid("the type of the pattern"))?,
        name: creation.resource_name.to_string(),
        principal: creation.principal.to_string(),
        host: creation.host.to_string(),
        operation: Operation::from_code(creation.operation).ok_or_else(|| invalid("the operation"))?,
        permission: Permission::from_code(creation.permission_type)
            .ok_or_else(|| invalid("the type of the permission"))?,
    };
    acl.check().map_err(invalid)?;
    Ok(acl)
}

pub(crate) fn delete(context: &Context, call: Call, request: DeleteAclsRequest) -> Reply {
    Reply::Later(Box::pin(answer_delete(context.clone(), call, request)))
}

async fn answer_delete(
    context: Context,
    call: Call,
    request: DeleteAclsRequest,
) -> Result<Frame, EncodeError> {
    let allowed = check(&context, Operation::Alter);
    let filters: Vec<Result<AclFilter, Refusal>> = request
        .filters
        .into_iter()
        .map(|wanted: DeleteAclsFilter| {
            allowed.clone()?;
            let resource =
                (wanted.resource_type_filter, wanted.resource_name_filter, wanted.pattern_type_filter);
            let who = (wanted.principal_filter, wanted.host_filter);
            filter(resource, who, (wanted.operation, wanted.permission_type))
        })
        .collect();
    let valid = filters.iter().flatten().cloned().collect();
    let removed = context.broker().controller().remove_acls(valid).await;
    let removed = removed.map_err(|error| errors::security(&error));
    let mut removed = removed.map(Vec::into_iter);
    let warning = ottla_engine::revocation_warning(context.broker().controller());
    let results = filters.into_iter().map(|filter| {
        let found = filter.and_then(|_| match &mut removed {
            Ok(removed) => {
                let removed = removed.next().unwrap_or_default();
                removed.iter().for_each(|acl| context.audit_change("removed a permission", acl));
                Ok(removed)
            }
            Err(refusal) => Err(refusal.clone()),
        });
        match found {
            Ok(acls) => DeleteAclsFilterResult {
                error_message: warning.map(|it| it.to_owned().into()),
                matching_acls: acls.into_iter().map(matching).collect(),
                ..DeleteAclsFilterResult::default()
            },
            Err((error_code, why)) => DeleteAclsFilterResult {
                error_code,
                error_message: Some(why.into()),
                ..DeleteAclsFilterResult::default()
            },
        }
    });
    let mut response =
        DeleteAclsResponse { filter_results: results.collect(), ..DeleteAclsResponse::default() };
    durable::confirm(
        &context,
        response.filter_results.iter_mut().map(|it| (&mut it.error_code, &mut it.error_message)),
    )
    .await;
    if call.version == 0 {
        for result in &mut response.filter_results {
            result.matching_acls.retain(|acl| acl.pattern_type == Pattern::Literal.code());
        }
    }
    frame(call.correlation_id, call.version, &response)
}

fn matching(acl: Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl {
        error_message: None,
        resource_type: acl.kind.code(),
        resource_name: acl.name.into(),
        pattern_type: acl.pattern.code(),
        principal: acl.principal.into(),
        host: acl.host.into(),
        operation: acl.operation.code(),
        permission_type: acl.permission.code(),
        ..DeleteAclsMatchingAcl::default()
    }
}
