//! Messages for a topic that validates schemas.

use ottla_engine::RefusedFor;
use ottla_protocol::messages::alter_configs::{AlterConfigsRequest, AlterConfigsResource, AlterableConfig};
use ottla_testing_internal::{
    TestBroker,
    schemas::{IDS, ORDER, OTHER, PAYLOADS, TRUNCATED, VALID},
};

use crate::{
    client::{Client, Got, Hello, Message},
    support::{connect, publish, records, setup, start, start_with_clock, subscriber},
};

const PAYLOAD_FORMAT_INVALID: u8 = 0x99;

pub fn validate(broker: &TestBroker, settings: &[(&str, &str)]) {
    broker.register("mqtt-value", "AVRO", ORDER);
    let configs = settings
        .iter()
        .map(|&(name, value)| AlterableConfig {
            name: name.into(),
            value: Some(value.into()),
            ..Default::default()
        })
        .collect();
    let resources = vec![AlterConfigsResource {
        resource_type: 2,
        resource_name: "mqtt".into(),
        configs,
        ..Default::default()
    }];
    let answer = broker.client().call(1, &AlterConfigsRequest { resources, ..Default::default() });
    assert_eq!(answer.responses[0].error_message, None);
}

fn keys(broker: &TestBroker) -> Vec<String> {
    records(broker, "mqtt").into_iter().map(|it| it.key).collect()
}

#[test]
fn an_invalid_message_fails_alone_and_mqtt_3_has_it_set_aside() {
    for (settings, wrong) in [(&[IDS][..], OTHER), (&[IDS, PAYLOADS], TRUNCATED)] {
        let (broker, clock) = start_with_clock(&[]);
        validate(&broker, settings);
        let mut client = connect(&broker, "c");
        let refused = PAYLOAD_FORMAT_INVALID;
        let messages = [(VALID, 1), (wrong, 0), (wrong, 1), (VALID, 0), (wrong, 2), (VALID, 1)];
        for (id, (payload, qos)) in (1..).zip(messages) {
            client.send_message(&Message { id, ..Message::new(&id.to_string(), payload, qos) });
        }
        for (first, id, reason) in [(0x40, 1, 0), (0x40, 3, refused), (0x50, 5, refused), (0x40, 6, 0)] {
            assert_eq!(client.receive(), Got::Ack(first, id, reason));
        }
        client.publish(&Message { id: 5, ..Message::new("again", VALID, 2) });
        for qos in [1, 2] {
            let mut old = Client::connect(broker.mqtt_address(), &Hello { version: 4, ..Hello::new("old") });
            old.publish(&Message::new("dropped", wrong, 0));
            old.publish(&Message::new("refused", wrong, qos));
            assert_eq!(records(&broker, "__mqtt_refused").len(), usize::from(qos));
            old.publish(&Message::new("old", VALID, qos));
        }
        let kept = records(&broker, "__mqtt_refused").remove(1);
        assert_eq!((&*kept.key, kept.value.as_deref()), ("refused", Some(wrong)));
        let headers = Vec::from_iter(kept.headers.iter().map(|(name, value)| format!("{name}={value}")));
        assert_eq!(headers[2..], ["mqtt.refused.user=ANONYMOUS", "mqtt.refused.client=old"]);
        assert!(headers[1].starts_with("mqtt.refused.reason=") && headers[1].contains("refuses the value"));
        assert_eq!(keys(&broker), ["1", "4", "6", "again", "old", "old"]);
        assert_eq!(broker.broker().refused().refused_records()[0], ("mqtt".into(), RefusedFor::Schema, 7));
        broker.expect_passing_case(&clock, "refused-messages", "device \"old\"");
    }
}

#[test]
fn an_invalid_message_replaces_no_retained_one_but_an_empty_one_deletes_it() {
    let broker = start(&setup(&[]));
    validate(&broker, &[IDS, PAYLOADS]);
    let mut client = connect(&broker, "c");
    client.publish(&Message::retained("r", VALID, 1));
    assert_eq!(client.try_publish(&Message::retained("r", TRUNCATED, 1)), PAYLOAD_FORMAT_INVALID);
    let mut reader = subscriber(&broker, "reader", "r", 1);
    reader.expect(&[VALID]);
    client.publish(&Message::retained("r", "", 1));
    reader.expect(&[""]);
}

#[test]
fn an_invalid_will_is_never_published() {
    let broker = start(&setup(&[]));
    let dial = |id, version, payload| {
        let will = Some(Message::new(id, payload, 1));
        let mut client = Client::dial(broker.mqtt_address(), &Hello { version, will, ..Hello::new(id) });
        (client.code(), client)
    };
    let earlier = dial("earlier", 5, "offline");
    validate(&broker, &[IDS, PAYLOADS]);
    assert_eq!(dial("new", 5, TRUNCATED).0, PAYLOAD_FORMAT_INVALID);
    for (code, mut client) in [earlier, dial("old", 4, TRUNCATED), dial("valid", 5, VALID)] {
        assert_eq!(code, 0);
        // An invalid packet ends the connection with its will.
        client.send(0, &[]);
        while client.receive() != Got::Closed {}
    }
    publish(&broker, "end", VALID);
    assert_eq!(keys(&broker), ["valid", "end"]);
}
