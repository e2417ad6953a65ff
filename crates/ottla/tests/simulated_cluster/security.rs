//! Brokers follow the stored permissions and the mark of secured data.

use ottla_simulator::simulate;
use ottla_storage::{AccessMark, AclRow, IfMarked, SecurityChange};
use ottla_storage_cluster::Options;
use serde_json::{Value, json};

use super::site::{Member, Site};

const CHECKED: &[&str] =
    &["authorizer.class.name=kafka.security.authorizer.AclAuthorizer", "allow.everyone.if.no.acl.found=true"];
const PERMISSIONS: &str = "/api/v1/permissions";

fn get(member: &Member, path: &str) -> Value {
    serde_json::from_str(&member.get(path).1).unwrap()
}

fn row(permission: &str, host: &str) -> AclRow {
    AclRow {
        resource_type: "TOPIC".into(),
        pattern_type: "LITERAL".into(),
        resource_name: "t".into(),
        principal: "User:ann".into(),
        host: host.into(),
        operation: "READ".into(),
        permission: permission.into(),
    }
}

#[test]
fn an_older_brokers_allow_for_a_network_counts_once_it_is_added_again() {
    simulate(1, |_| {
        let site = Site::new();
        let members = [1, 2].map(|id| site.join(id, CHECKED, Options::new));
        let store = members[0].kafka.broker().storage().security();
        let as_older_broker = |change| site.runtime.block_on(store.change_security(vec![change])).unwrap();
        let check = |allowed: [bool; 3], flaws: usize| {
            for member in &members {
                let broker = member.kafka.broker();
                site.runtime.block_on(broker.controller().catch_up()).unwrap();
                let found = ["10.0.0.1", "10.9.0.1", "11.0.0.1"].map(|host| {
                    let path = format!(
                        "{PERMISSIONS}/check?user=ann&operation=read&resource_type=topic&name=t&host={host}"
                    );
                    get(member, &path)["allowed"].as_bool().unwrap()
                });
                assert_eq!((found, broker.conditions().cases("acl-never-matches").len()), (allowed, flaws));
            }
        };
        as_older_broker(SecurityChange::AddAcl(row("ALLOW", "10.0.0.0/8")));
        check([false; 3], 1);
        let listed = get(&members[0], PERMISSIONS)["items"].take();
        assert!(listed[0]["warning"].as_str().unwrap().contains("add it again"));
        let change = |method| members[0].call(method, PERMISSIONS, &json!({"permissions": listed}));
        assert_eq!(change("POST").0, 200);
        check([true, true, false], 0);
        as_older_broker(SecurityChange::AddAcl(row("DENY", "10.9.0.0/16")));
        check([true, false, false], 0);

        // The confirmation ends with the permission.
        assert_eq!(change("DELETE").0, 200);
        as_older_broker(SecurityChange::AddAcl(row("ALLOW", "10.0.0.0/8")));
        check([false; 3], 1);
        assert_eq!(change("POST").0, 200);
        as_older_broker(SecurityChange::RemoveAcl(row("ALLOW", "10.0.0.0/8")));
        check([false; 3], 0);
    });
}

#[test]
fn an_open_broker_notices_that_another_has_secured_the_cluster() {
    simulate(1, |_| {
        let site = Site::new();
        let member = site.join(1, &[], Options::new);
        let broker = member.kafka.broker();
        for (mark, cases) in [(AccessMark::Secured { config: String::new() }, 1), (AccessMark::Open, 0)] {
            site.runtime.block_on(broker.storage().security().mark_access(mark, IfMarked::Replace)).unwrap();
            site.runtime.block_on(broker.controller().catch_up()).unwrap();
            assert_eq!(broker.conditions().cases("secured-data-open").len(), cases);
        }
    });
}
