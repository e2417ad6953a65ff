//! Creating, describing and deleting ACLs (KIP-140).

use std::sync::Arc;

use ottla_protocol::messages::{
    create_acls::{AclCreation, CreateAclsRequest, CreateAclsResponse},
    delete_acls::{DeleteAclsFilter, DeleteAclsFilterResult, DeleteAclsRequest, DeleteAclsResponse},
    describe_acls::{DescribeAclsRequest, DescribeAclsResponse},
};

use super::{
    Acl, AclFilter, AclOperation, AclPattern, AclPermission, AclResourceType, Admin, check,
    split_request::{Answers, SplitRequest, ask_all},
};
use crate::{
    error::{Error, ErrorKind},
    kafka::Whom,
};

/// The first version of the three requests that has prefixes (KIP-290, Kafka 2.0).
const PATTERNS_FROM: i16 = 1;
/// The protocol's number for a field of a filter that matches everything.
const ANY: i8 = 1;

impl Admin {
    /// Creates ACLs. Returns the results in the given order. An ACL that already exists is no error.
    ///
    /// # Errors
    /// No broker responds in time. `Config`: an ACL contains `Unknown` or `Match`. Each ACL has its own
    /// result: `Broker` with SECURITY_DISABLED if the cluster has no authorizer.
    pub async fn create_acls(
        &self,
        acls: impl IntoIterator<Item = Acl>,
    ) -> Result<Vec<(Acl, Result<(), Error>)>, Error> {
        let asked: Vec<_> = acls.into_iter().map(|acl| (acl, ())).collect();
        for (acl, ()) in &asked {
            wire(&acl.clone().into())?;
            if acl.pattern == AclPattern::Match {
                return Err(Error::new(ErrorKind::Config, "only a filter can have the pattern Match"));
            }
        }
        ask_all::<CreateAcls>(&self.kafka, &[], asked).await
    }

    /// Returns the ACLs that a filter selects, sorted.
    ///
    /// # Errors
    /// No broker responds in time, or the request is refused. `Config`: the filter contains `Unknown`.
    pub async fn describe_acls(&self, filter: AclFilter) -> Result<Vec<Acl>, Error> {
        let filter = wire(&filter)?;
        let request = DescribeAclsRequest {
            resource_type_filter: filter.resource_type_filter,
            resource_name_filter: filter.resource_name_filter,
            pattern_type_filter: filter.pattern_type_filter,
            principal_filter: filter.principal_filter,
            host_filter: filter.host_filter,
            operation: filter.operation,
            permission_type: filter.permission_type,
            ..Default::default()
        };
        let judge = |told: &DescribeAclsResponse| {
            check(told.error_code, told.error_message.as_deref(), || "describing ACLs".into())
        };
        let told = self.kafka.call(Whom::Any, PATTERNS_FROM, &request, self.kafka.deadline(), judge).await?;
        let mut acls = Vec::new();
        for resource in told.resources {
            // Shared, so that a long name with many entries does not multiply the size of the response.
            let name: Arc<str> = resource.resource_name.as_str().into();
            acls.extend(resource.acls.into_iter().map(|told| Acl {
                resource_type: AclResourceType::numbered(resource.resource_type),
                name: name.clone(),
                pattern: AclPattern::numbered(resource.pattern_type),
                principal: told.principal.into(),
                host: told.host.into(),
                operation: AclOperation::numbered(told.operation),
                permission: AclPermission::numbered(told.permission_type),
            }));
        }
        acls.sort();
        Ok(acls)
    }

    /// Deletes the ACLs that filters select. Returns the deleted ACLs of each filter, in the given order. If
    /// a response is lost, the ACLs that it listed are missing from the result.
    ///
    /// # Errors
    /// No broker responds in time. `Config`: a filter contains `Unknown`. Each filter has its own result. One
    /// that fails may have deleted some of its ACLs.
    pub async fn delete_acls(
        &self,
        filters: impl IntoIterator<Item = AclFilter>,
    ) -> Result<Vec<(AclFilter, Result<Vec<Acl>, Error>)>, Error> {
        let asked =
            filters.into_iter().map(|it| wire(&it).map(|wire| (it, wire))).collect::<Result<_, _>>()?;
        ask_all::<DeleteAcls>(&self.kafka, &[], asked).await
    }
}

/// Converts a filter. Refuses unknown values, because Kafka would close the connection.
fn wire(filter: &AclFilter) -> Result<DeleteAclsFilter, Error> {
    let number = |number: Option<i8>| match number {
        Some(0) => Err(Error::new(ErrorKind::Config, "an ACL or a filter contains the value Unknown")),
        number => Ok(number.unwrap_or(ANY)),
    };
    Ok(DeleteAclsFilter {
        resource_type_filter: number(filter.resource_type.map(|it| it as i8))?,
        resource_name_filter: filter.name.as_deref().map(Into::into),
        pattern_type_filter: number(filter.pattern.map(|it| it as i8))?,
        principal_filter: filter.principal.as_deref().map(Into::into),
        host_filter: filter.host.as_deref().map(Into::into),
        operation: number(filter.operation.map(|it| it as i8))?,
        permission_type: number(filter.permission.map(|it| it as i8))?,
        ..Default::default()
    })
}

struct CreateAcls;

impl SplitRequest for CreateAcls {
    type Key = Acl;
    type Question = ();
    type Request = CreateAclsRequest;
    type Answer = ();

    const VERSION_MIN: i16 = PATTERNS_FROM;

    fn name(key: &Acl) -> String {
        format!("the ACL of {} for {}", key.principal, key.name)
    }

    fn request(part: &[(&Acl, &())]) -> CreateAclsRequest {
        let creations = part.iter().map(|(acl, ())| AclCreation {
            resource_type: acl.resource_type as i8,
            resource_name: (&*acl.name).into(),
            resource_pattern_type: acl.pattern as i8,
            principal: acl.principal.as_str().into(),
            host: acl.host.as_str().into(),
            operation: acl.operation as i8,
            permission_type: acl.permission as i8,
            ..Default::default()
        });
        CreateAclsRequest { creations: creations.collect(), ..Default::default() }
    }

    fn answers(response: CreateAclsResponse, part: &[(&Acl, &())]) -> Result<Answers<Self>, Error> {
        let answers = part.iter().zip(response.results).map(|(&(acl, ()), told)| {
            let doing = || format!("creating {}", Self::name(acl));
            (acl.clone(), check(told.error_code, told.error_message.as_deref(), doing))
        });
        Ok(answers.collect())
    }
}

struct DeleteAcls;

impl SplitRequest for DeleteAcls {
    type Key = AclFilter;
    type Question = DeleteAclsFilter;
    type Request = DeleteAclsRequest;
    type Answer = Vec<Acl>;

    const VERSION_MIN: i16 = PATTERNS_FROM;

    fn name(key: &AclFilter) -> String {
        format!("{key:?}")
    }

    fn request(part: &[(&AclFilter, &DeleteAclsFilter)]) -> DeleteAclsRequest {
        DeleteAclsRequest {
            filters: part.iter().map(|&(_, wire)| wire.clone()).collect(),
            ..Default::default()
        }
    }

    fn answers(
        response: DeleteAclsResponse,
        part: &[(&AclFilter, &DeleteAclsFilter)],
    ) -> Result<Answers<Self>, Error> {
        let filters = part.iter().map(|&(filter, _)| filter.clone());
        Ok(filters.zip(response.filter_results.into_iter().map(deleted)).collect())
    }
}

fn deleted(told: DeleteAclsFilterResult) -> Result<Vec<Acl>, Error> {
    check(told.error_code, told.error_message.as_deref(), || "deleting ACLs".into())?;
    let mut acls = Vec::new();
    for told in told.matching_acls {
        let acl = Acl {
            resource_type: AclResourceType::numbered(told.resource_type),
            name: told.resource_name.as_str().into(),
            pattern: AclPattern::numbered(told.pattern_type),
            principal: told.principal.into(),
            host: told.host.into(),
            operation: AclOperation::numbered(told.operation),
            permission: AclPermission::numbered(told.permission_type),
        };
        check(told.error_code, told.error_message.as_deref(), || {
            format!("deleting {}", CreateAcls::name(&acl))
        })?;
        acls.push(acl);
    }
    acls.sort();
    Ok(acls)
}
