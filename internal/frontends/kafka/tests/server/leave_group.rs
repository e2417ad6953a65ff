//! LeaveGroup, versions 0 to 5.

use ottla_protocol::{
    ErrorCode, Message,
    messages::{
        heartbeat::HeartbeatRequest,
        join_group::JoinGroupRequest,
        leave_group::{LeaveGroupRequest, LeaveGroupResponse, MemberIdentity},
    },
};

use crate::members::{Member, alone, alone_as, beating, broker, enter, joining};

fn leaving(version: i16, group: &str, member_id: &str) -> LeaveGroupRequest {
    let mut request = LeaveGroupRequest { group_id: group.into(), ..LeaveGroupRequest::default() };
    if version >= 3 {
        request.members = vec![identity(member_id, None)];
    } else {
        request.member_id = member_id.into();
    }
    request
}

fn identity(member_id: &str, instance: Option<&str>) -> MemberIdentity {
    MemberIdentity {
        member_id: member_id.into(),
        group_instance_id: instance.map(Into::into),
        reason: Some("closed by its user".into()),
        ..MemberIdentity::default()
    }
}

/// The error of the one member that leaves.
fn outcome(version: i16, answer: &LeaveGroupResponse) -> ErrorCode {
    assert_eq!(answer.throttle_time_ms, 0);
    if version < 3 {
        return answer.error_code;
    }
    assert_eq!(answer.error_code, ErrorCode::NONE);
    let [member] = &answer.members[..] else { panic!("{answer:?}") };
    assert_eq!(member.group_instance_id, None);
    member.error_code
}

#[test]
fn a_member_can_leave_in_every_version() {
    let broker = broker();
    let mut client = broker.client();
    for version in LeaveGroupRequest::VERSIONS {
        let member = alone(&mut client, "readers");
        let request = leaving(version, "readers", &member.id);
        assert_eq!(outcome(version, &client.call(version, &request)), ErrorCode::NONE);
        let beating = HeartbeatRequest {
            group_id: "readers".into(),
            generation_id: member.generation,
            member_id: member.id.clone(),
            ..HeartbeatRequest::default()
        };
        assert_eq!(client.call(4, &beating).error_code, ErrorCode::UNKNOWN_MEMBER_ID);
        let again = outcome(version, &client.call(version, &request));
        assert_eq!(again, ErrorCode::UNKNOWN_MEMBER_ID);
    }
}

#[test]
fn unknown_members_are_refused_in_every_version() {
    let broker = broker();
    let mut client = broker.client();
    let Member { id, .. } = alone(&mut client, "readers");
    for version in LeaveGroupRequest::VERSIONS {
        let answer = client.call(version, &leaving(version, "", &id));
        assert_eq!(answer.error_code, ErrorCode::INVALID_GROUP_ID);
        assert!(answer.members.is_empty());
        for (group, member_id) in [("no such group", &*id), ("readers", "stranger"), ("readers", "")] {
            let answer = client.call(version, &leaving(version, group, member_id));
            assert_eq!(outcome(version, &answer), ErrorCode::UNKNOWN_MEMBER_ID, "version {version}: {group}");
        }
    }
}

/// Administrators remove members this way.
#[test]
fn a_member_of_a_kip_848_group_can_be_removed_in_every_version() {
    let broker = broker();
    let mut client = broker.client();
    for version in LeaveGroupRequest::VERSIONS {
        let joined = enter(&mut client, "readers", "m", &["orders"]);
        enter(&mut client, "readers", "stays", &["orders"]);
        let answer = client.call(version, &leaving(version, "readers", "m"));
        assert_eq!(outcome(version, &answer), ErrorCode::NONE);
        let gone = client.call(1, &beating("readers", "m", joined.member_epoch));
        assert_eq!(gone.error_code, ErrorCode::UNKNOWN_MEMBER_ID);
    }
}

#[test]
fn each_leaving_member_gets_its_own_outcome() {
    let broker = broker();
    let mut client = broker.client();
    for version in 3..=5 {
        let request =
            JoinGroupRequest { group_instance_id: Some("reader-1".into()), ..joining("readers", "") };
        alone_as(&mut client, "readers", request);
        let members = vec![
            identity("stranger", None),
            identity("other", Some("reader-1")),
            identity("", Some("reader-2")),
            // Administrators identify a static member by its instance id alone.
            identity("", Some("reader-1")),
            identity("", Some("reader-1")),
        ];
        let request =
            LeaveGroupRequest { group_id: "readers".into(), members, ..LeaveGroupRequest::default() };
        let answer = client.call(version, &request);
        assert_eq!(answer.error_code, ErrorCode::NONE);
        let outcomes: Vec<_> = answer
            .members
            .iter()
            .map(|it| (&*it.member_id, it.group_instance_id.as_deref(), it.error_code))
            .collect();
        assert_eq!(
            outcomes,
            [
                ("stranger", None, ErrorCode::UNKNOWN_MEMBER_ID),
                ("other", Some("reader-1"), ErrorCode::FENCED_INSTANCE_ID),
                ("", Some("reader-2"), ErrorCode::UNKNOWN_MEMBER_ID),
                ("", Some("reader-1"), ErrorCode::NONE),
                ("", Some("reader-1"), ErrorCode::UNKNOWN_MEMBER_ID),
            ],
        );
        let nobody = LeaveGroupRequest { group_id: "readers".into(), ..LeaveGroupRequest::default() };
        let answer = client.call(version, &nobody);
        assert!(answer.error_code.is_none() && answer.members.is_empty());
    }
}
