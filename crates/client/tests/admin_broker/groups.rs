//! Groups, their members, offsets and settings.

use ottla_client::{
    admin::{ConfigChanges, ConfigResource, ConfigSource, GroupOffsets, MemberToRemove},
    config::GroupProtocol,
};

use super::*;

#[test]
fn members_of_both_protocols_are_described_and_removed() {
    let AdminSession { kafka, admin, name, .. } = &AdminSession::new();
    let protocols =
        [(GroupProtocol::Classic, "classic", "range"), (GroupProtocol::Consumer, "consumer", "uniform")];
    for (protocol, kind, assignor) in protocols.into_iter().take(1 + usize::from(has_kip848())) {
        let id = &format!("{name}-{kind}");
        let builder = kafka.consumer().group_id(id).group_instance_id("first").group_protocol(protocol);
        let mut consumer = builder.subscribe([name]).unwrap();
        becomes(2, || {
            consumer.try_recv().unwrap();
            consumer.assignment().len()
        });
        let group = one(admin.describe_groups([id])).unwrap();
        assert_eq!((&*group.group_type, &*group.state, &*group.assignor), (kind, "Stable", assignor));
        let [member] = &group.members[..] else { panic!("{group:?}") };
        assert_eq!((member.instance_id.as_deref(), &*member.client_id), (Some("first"), "ottla-client"));
        assert_eq!(member.assignment, [(name.as_str().into(), 0), (name.as_str().into(), 1)]);
        assert_eq!(member.target_assignment, (kind == "consumer").then(|| member.assignment.clone()));
        let listed = run(admin.list_groups()).groups.into_iter().find(|it| it.id == *id).unwrap();
        assert_eq!((listed.group_type.as_deref(), listed.state.as_deref()), (Some(kind), Some("Stable")));

        refused(&one(admin.delete_groups([id])), ErrorKind::Broker, "NON_EMPTY_GROUP");
        refused(&at(admin.alter_group_offsets(id, [(&**name, 0, 1)])), ErrorKind::Fenced, "members first");
        refused(&at(admin.delete_group_offsets(id, [(&**name, 0)])), ErrorKind::Broker, "SUBSCRIBED");

        // A static member stays in the group when it closes.
        block_on(consumer.close()).unwrap();
        let members = [MemberToRemove::MemberId("nobody".into()), MemberToRemove::InstanceId("first".into())];
        let removed = run(admin.remove_members(id, members));
        refused(&removed[0].1, ErrorKind::Fenced, "nobody");
        removed[1].1.as_ref().unwrap();
        assert_eq!(one(admin.describe_groups([id])).map_or(0, |it| it.members.len()), 0);
    }
}

#[test]
fn offsets_are_changed_and_deleted() {
    let AdminSession { admin, name, .. } = &AdminSession::new();
    let name = name.as_str();
    let changed = run(admin.alter_group_offsets(name, [(name, 1, 7), ("missing", 0, 1), (name, 0, 5)]));
    refused(&changed[1].2, ErrorKind::UnknownTopic, "missing");
    let mut offsets = GroupOffsets::from([((name.into(), 0), 5), ((name.into(), 1), 7)]);
    assert_eq!(one(admin.list_group_offsets([name])).unwrap(), offsets);
    at(admin.delete_group_offsets(name, [(name, 0)])).unwrap();
    offsets.pop_first();
    assert_eq!(one(admin.list_group_offsets([name])).unwrap(), offsets);
    refused(&block_on(admin.alter_group_offsets(name, [(name, 0, -1)])), ErrorKind::Config, "negative");
}

/// With several brokers, these groups have different coordinators.
#[test]
fn each_of_many_groups_has_its_own_result() {
    let AdminSession { admin, name, .. } = &AdminSession::new();
    let ids: Vec<_> = (0..240).map(|n| format!("{name}-{n}")).collect();
    for (n, id) in ids.iter().enumerate().step_by(20) {
        at(admin.alter_group_offsets(id, [(&**name, 0, n as i64)])).unwrap();
    }
    let count = || run(admin.list_groups()).groups.iter().filter(|it| it.id.starts_with(name)).count();
    assert_eq!(count(), 12);
    let described = run(admin.describe_groups(&ids));
    let offsets = run(admin.list_group_offsets(&ids));
    let deleted = run(admin.delete_groups(&ids));
    for (n, id) in ids.iter().enumerate() {
        assert_eq!([&described[n].0, &offsets[n].0, &deleted[n].0], [id; 3]);
        let offset = offsets[n].1.as_ref().unwrap().values().next().copied();
        assert_eq!(offset, (n % 20 == 0).then_some(n as i64));
        if offset.is_some() {
            assert_eq!(described[n].1.as_ref().unwrap().state, "Empty");
            deleted[n].1.as_ref().unwrap();
        } else {
            refused(&described[n].1, ErrorKind::Broker, "GROUP_ID_NOT_FOUND");
            refused(&deleted[n].1, ErrorKind::Broker, "GROUP_ID_NOT_FOUND");
        }
    }
    assert_eq!(count(), 0);
}

#[test]
fn a_kip848_group_has_settings() {
    if !has_kip848() {
        return;
    }
    let AdminSession { admin, name, .. } = &AdminSession::new();
    let group = ConfigResource::group(name);
    let setting = "consumer.session.timeout.ms";
    one(admin.alter_configs([ConfigChanges::of(group.clone()).set(setting, "50000")])).unwrap();
    becomes((Some("50000".into()), ConfigSource::DynamicGroupConfig), || {
        let entry = one(admin.describe_configs([group.clone()])).unwrap().get(setting).unwrap().clone();
        (entry.value, entry.source)
    });
}
