//! The schema registry in an export.

use ottla_records::RecordBatch;
use ottla_storage::{SchemaChange, SchemaKey, Storage};
use ottla_transfer::{export, import};
use serde_json::{Value, json};

use crate::{kafka::*, ottla::*};

/// The subject `a` refers to the second version of `b`. Both are soft-deleted.
async fn with_registry(kafka: &Kafka) -> Ottla {
    let row = |key, head: Value| SchemaChange { key, head: Some(head.to_string()), body: None };
    let schema = |id, references: Value, body: Value| {
        let hash = "00000000-0000-0000-0000-000000000000";
        let head = json!({"format": "AVRO", "guid": hash, "fingerprint": hash, "normalized": hash, "references": references});
        SchemaChange { body: Some(body.to_string()), ..row(SchemaKey::Schema(id), head) }
    };
    let version = |subject: &str, number, id: i32, deleted: bool| {
        row(SchemaKey::Version(subject.into(), number), json!({"id": id, "deleted": deleted}))
    };
    let references = json!([{"name": "B", "subject": "b", "version": 2}]);
    let changes = vec![
        schema(1, json!([["b", 2]]), json!({"schemaType": "AVRO", "schema": "A", "references": references})),
        schema(2, json!([]), json!({"schemaType": "AVRO", "schema": "B"})),
        version("a", 1, 1, true),
        version("b", 2, 2, true),
        version("b", 1, 2, false),
        SchemaChange { head: None, ..version("removed", 1, 2, true) },
        row(SchemaKey::Settings(String::new()), json!({"config": {"compatibilityLevel": "FULL"}})),
        row(SchemaKey::Settings("\"".into()), json!({"mode": "READONLY"})),
    ];
    let ottla = Ottla::imported(kafka);
    let broker = ottla.start();
    assert!(broker.schemas().change_schemas(0, changes).await.unwrap());
    broker.close().await.unwrap();
    ottla
}

/// Also returns the output of both commands.
fn round_trip(ottla: &Ottla, topics: &[&str]) -> (Ottla, String) {
    let copy = Ottla::new();
    let dirs = [copy.root.path().join("kafka")];
    let output = ottla.run(topics, |job| export(job, &dirs[0], 1, false)).unwrap()
        + &copy.run(&[], |job| import(job, &dirs, &[], false)).unwrap();
    (copy, output)
}

#[tokio::test]
async fn the_registry_becomes_a_compacted_topic() {
    let ottla = with_registry(&Kafka::with(&["t"])).await;
    let (copy, output) = round_trip(&ottla, &[]);
    says(&output, "_schemas has the schema registry, with 3 versions");
    says(&output, "`ottla schema import --topic _schemas`");
    assert_eq!(copy.stored().topics[0].settings["cleanup.policy"], "compact");
    let mut texts = Vec::new();
    for batch in &copy.read().await["_schemas-0"].batches {
        let batch = RecordBatch::parse(batch.clone().into()).unwrap();
        let record = batch.records().unwrap().next().unwrap().unwrap();
        texts.extend([record.key, record.value].map(|it| String::from_utf8(it.unwrap().to_vec()).unwrap()));
    }
    let expected = [
        r#"{"keytype":"SCHEMA","subject":"b","version":1,"magic":1}"#,
        r#"{"deleted":false,"id":2,"schema":"B","schemaType":"AVRO","subject":"b","version":1}"#,
        r#"{"keytype":"SCHEMA","subject":"b","version":2,"magic":1}"#,
        r#"{"deleted":false,"id":2,"schema":"B","schemaType":"AVRO","subject":"b","version":2}"#,
        r#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1}"#,
        r#"{"deleted":true,"id":1,"references":[{"name":"B","subject":"b","version":2}],"schema":"A","schemaType":"AVRO","subject":"a","version":1}"#,
        r#"{"keytype":"SCHEMA","subject":"b","version":2,"magic":1}"#,
        r#"{"deleted":true,"id":2,"schema":"B","schemaType":"AVRO","subject":"b","version":2}"#,
        r#"{"keytype":"CONFIG","subject":null,"magic":0}"#,
        r#"{"compatibilityLevel":"FULL"}"#,
        r#"{"keytype":"MODE","subject":"\"","magic":0}"#,
        r#"{"mode":"READONLY","subject":"\""}"#,
    ];
    assert_eq!(texts, expected);
    for topic in ["t", "_schemas"] {
        let (copy, output) = round_trip(&ottla, &[topic]);
        assert!(copy.stored().topics.iter().map(|it| &it.name).eq([topic]));
        assert_eq!(output.contains("unless you add --topic _schemas"), topic == "t");
    }
}

#[tokio::test]
async fn the_topic_of_another_registry_stays_as_it_is() {
    let kafka = Kafka::with(&["_schemas"]);
    kafka.segment("_schemas-0", 0, &[batch(0)]);
    let (copy, output) = round_trip(&with_registry(&kafka).await, &[]);
    says(&output, "(Karapace) to _schemas-ottla");
    says(&output, "`ottla schema import --topic _schemas-ottla`");
    let seen = copy.read().await;
    assert_eq!((&seen["_schemas-0"].batches, seen["_schemas-ottla-0"].bounds), (&vec![batch(0)], (0, 6)));
}
