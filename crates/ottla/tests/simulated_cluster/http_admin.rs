//! The operator's routes of HTTP, where other brokers have a part of the topic or of the transaction.

use std::process::Stdio;

use ottla_simulator::simulate;
use ottla_testing_internal::Process;
use serde_json::{Value, json};

use super::site::{Member, Site, until};
use crate::cli::shell::Shell;

pub fn get(member: &Member, path: &str) -> Value {
    let (status, text) = member.get(&format!("/api/v1/{path}"));
    assert_eq!(status, 200, "{path}: {text}");
    text.parse().unwrap()
}

pub fn create(member: &Member, partitions: usize) {
    assert_eq!(member.call("POST", "/api/v1/topics", &json!({"name": "a", "partitions": partitions})).0, 201);
}

#[test]
fn a_broker_empties_a_topic_of_which_it_leads_only_a_part() {
    simulate(1, |_| {
        let site = Site::new();
        let [one, _other] = site.start();
        create(&one, 32);
        let records = json!({"records": vec![json!({"value": "v"}); 32]});
        assert_eq!(one.call("POST", "/api/v1/topics/a/records", &records).0, 200);
        assert_eq!(get(&one, "topics/a")["records"], 32);
        assert_eq!(one.call("DELETE", "/api/v1/topics/a/records", &Value::Null), (200, "{}\n".into()));
        assert_eq!(get(&one, "topics/a")["records"], 0);
    });
}

#[test]
fn a_transaction_of_another_coordinator_does_not_hang() {
    let site = Site::new();
    let members: [Member; 2] = site.start();
    create(&members[0], 1);
    let log = |member: &Member| Some(member.kafka.broker().topics().named("a")?.partitions[0].clone());
    let leads =
        |member: &&Member| log(member).is_some_and(|log| member.kafka.broker().ownership().leads(&log));
    until(|| members.iter().any(|it| leads(&it)));
    let leader = members.iter().find(leads).unwrap();
    let coordinator = members.iter().find(|it| !leads(it)).unwrap();
    let id = (0..)
        .map(|number| format!("id-{number}"))
        .find(|id| coordinator.kafka.broker().ownership().coordinates(id))
        .unwrap();
    let shell = Shell::new(leader.kafka.address());
    let mut command = shell.command("ottla");
    command.args(["produce", "a", "--transactional-id", &id]).stdin(Stdio::piped()).stderr(Stdio::null());
    let mut producer = Process::spawn(&mut command).unwrap();
    producer.write_line("v").unwrap();
    until(|| get(coordinator, "open-transactions")["total"] == 1);

    assert_eq!(get(leader, "transactions?state=Ongoing")["items"][0]["id"], id);
    let open = get(coordinator, "open-transactions")["items"][0].take();
    assert_eq!(json!([open["id"], open["hanging"]]), json!([id, false]));
    assert_eq!(coordinator.call("DELETE", "/api/v1/open-transactions/a/0/0", &Value::Null).0, 409);
    let abort = format!("/api/v1/transactions/{id}/abort");
    assert_eq!([leader, coordinator].map(|it| it.call("POST", &abort, &Value::Null).0), [200, 409]);
    until(|| get(leader, "open-transactions")["total"] == 0);
}
