//! The schema registry on several brokers.

use std::time::Duration;

use ottla_simulator::simulate;
use serde_json::Value;

use super::site::{Member, Site};
use crate::http::registry::schema_named;

#[test]
fn a_broker_never_denies_a_schema_that_another_has_just_registered() {
    simulate(1, |_| {
        let site = Site::new();
        let [one, slow] = site.start();
        slow.host.set_answer_delay(Duration::from_millis(100));
        for id in 1..4 {
            let subject = format!("/registry/subjects/s{id}");
            assert_eq!(
                one.call("POST", &format!("{subject}/versions"), &schema_named(&format!("s{id}"))).0,
                200
            );
            assert_eq!(slow.get(&format!("/registry/schemas/ids/{id}")).0, 200);
            assert_eq!(one.call("DELETE", &subject, &Value::Null).0, 200);
            assert_eq!(slow.get(&format!("{subject}/versions/latest")).0, 404);
        }
        slow.host.set_reaches_database(false);
        assert_eq!(one.call("POST", "/registry/subjects/last/versions", &schema_named("last")).0, 200);
        assert!(slow.get("/registry/schemas/ids/4").0 >= 500);
        slow.host.set_reaches_database(true);
        super::site::until(|| slow.get("/registry/schemas/ids/4").0 == 200);
    });
}

#[test]
fn ids_begin_with_1_on_any_broker_and_follow_the_clock_after_a_restart() {
    simulate(1, |_| {
        let register = |member: &Member, name: &str| {
            let path = format!("/registry/subjects/{name}/versions");
            let (_, answer) = member.call("POST", &path, &schema_named(name));
            answer.parse::<Value>().unwrap()["id"].as_i64().unwrap()
        };
        let site = Site::new();
        let [one, other] = site.start();
        assert_eq!([register(&other, "a"), register(&one, "b")], [1, 2]);

        let site = Site::new();
        drop(site.start::<2>());
        let [one, other] = site.start();
        let first = register(&other, "a");
        assert!(first > 1000 && register(&one, "b") > first, "{first}");
    });
}
