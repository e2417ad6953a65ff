//! The exact bytes of the server's answers, and the end of a connection after an invalid packet.

use super::{VERSIONS, Wire};
use crate::support::{setup, start};

#[test]
fn answers_have_the_id_of_their_request_and_no_properties() {
    let broker = start(&setup(&[]));
    for version in VERSIONS {
        let mut wire = Wire::connect(&broker, version);
        // UNSUBACK has codes only in MQTT 5.
        let unsuback = |head, codes| format!("{head} {}", if version == 5 { codes } else { "" });
        for (request, answer) in [
            ("82 _ 1234 P 0001 62 02 0001 63 00 0001 64 01", "90 _ 1234 P 02 00 01"),
            ("a2 _ 2345 P 0001 63 0001 78 0001 62 0001 62", &unsuback("b0 _ 2345 P", "00 11 00 11")),
            ("a2 _ 3456 P 0001 63", &unsuback("b0 _ 3456 P", "11")),
            ("32 _ 0001 61 4567 P", "40 _ 4567"),
            ("34 _ 0001 61 5678 P", "50 _ 5678"),
            ("62 _ 5678", "70 _ 5678"),
            ("30 _ 0001 64 P 78", "30 _ 0001 64 P 78"),
            ("c0 _", "d0 _"),
        ] {
            wire.send(&[request]);
            wire.expect(answer);
        }
        wire.send(&["e0 _"]);
        assert_eq!(wire.receive(), None);
    }
}

#[test]
fn refusals_have_a_code_of_their_packet_and_no_explanation() {
    let broker = start(&setup(&[]));
    let mut wire = Wire::open(&broker, 5);
    // Request Problem Information is 0.
    wire.send(&["10 _ MQTT 05 02 0000 02 1700 0001 63"]);
    wire.receive().unwrap();
    for (request, answer) in [
        // The topic is `$SYS/a`.
        ("32 _ 0006 245359532f61 0001 P", "40 _ 0001 87"),
        ("34 _ 0006 245359532f61 0002 P", "50 _ 0002 87"),
        ("50 _ 0003", "62 _ 0003 92"),
        ("62 _ 0004", "70 _ 0004 92"),
        ("82 _ 0005 P 0002 612b 01 0001 61 01", "90 _ 0005 P 8f 01"),
        ("a2 _ 0006 P 0002 612b 0001 61", "b0 _ 0006 P 8f 00"),
    ] {
        wire.send(&[request]);
        wire.expect(answer);
    }
}

#[test]
fn an_explanation_is_left_out_if_it_does_not_fit() {
    let broker = start(&setup(&[]));
    // Maximum Packet Size is 20. The first client also names an authentication method.
    let mut refused = Wire::open(&broker, 5);
    refused.send(&["10 _ MQTT 05 02 0000 09 2700000014 15000178 0001 63"]);
    refused.expect("20 _ 00 8c P");
    let mut accepted = Wire::open(&broker, 5);
    accepted.send(&["10 _ MQTT 05 02 0000 05 2700000014 0001 63", "00 _"]);
    assert_eq!(accepted.receive().unwrap()[3], 0);
    accepted.expect("e0 _ 81 P");
}

#[test]
fn an_invalid_packet_is_the_last_one_that_the_server_reads() {
    let broker = start(&setup(&[]));
    let in_both = [
        ("a second CONNECT", "10 _ MQTT V 02 0000 P 0000", 0x82),
        ("PUBACK with flags", "42 _ 0001", 0x81),
        ("PUBREL without its flag", "60 _ 0001", 0x81),
        ("SUBSCRIBE without its flag", "80 _ 0001 P 0001 61 00", 0x81),
        ("UNSUBSCRIBE without its flag", "a0 _ 0001 P 0001 61", 0x81),
        ("DISCONNECT with flags", "e1 _", 0x81),
        ("AUTH with flags", "f1 _", 0x81),
        ("QoS 3", "36 _ 0001 61 0001 P", 0x81),
        ("DUP with QoS 0", "38 _ 0001 61 P", 0x81),
        ("the packet id 0", "32 _ 0001 61 0000 P", 0x82),
        ("an empty topic", "30 _ 0000 P", 0x82),
        ("+ in a topic", "30 _ 0001 2b P", 0x90),
        ("# in a topic", "30 _ 0001 23 P", 0x90),
        ("a surrogate in a topic", "30 _ 0003 eda080 P", 0x81),
        ("NUL in a topic", "30 _ 0001 00 P", 0x81),
        ("SUBSCRIBE without a filter", "82 _ 0001 P", 0x82),
        ("SUBSCRIBE with invalid UTF-8", "82 _ 0001 P 0001 ff 00", 0x81),
        ("SUBSCRIBE with NUL", "82 _ 0001 P 0001 00 00", 0x81),
        ("SUBSCRIBE with a reserved option", "82 _ 0001 P 0001 61 40", 0x81),
        ("SUBSCRIBE with QoS 3", "82 _ 0001 P 0001 61 03", 0x82),
        ("UNSUBSCRIBE without a filter", "a2 _ 0001 P", 0x82),
        ("UNSUBSCRIBE with invalid UTF-8", "a2 _ 0001 P 0001 ff", 0x81),
    ];
    let in_v5 = [
        ("no length of the properties", "30 _ 0001 61", 0x81),
        ("a user property with an invalid name", "30 _ 0001 61 06 26 0001ff 0000", 0x81),
        ("a user property with an invalid value", "30 _ 0001 61 06 26 0000 0001ff", 0x81),
        ("an invalid content type", "30 _ 0001 61 04 03 0001ff", 0x81),
        ("an invalid response topic", "30 _ 0001 61 04 08 0001ff", 0x81),
        ("a wildcard in a response topic", "30 _ 0001 61 04 08 00012b", 0x82),
        ("a message with a subscription identifier", "30 _ 0001 61 02 0b01", 0x82),
    ];
    for (version, rows) in [(4, &in_both[..]), (5, &in_both), (5, &in_v5)] {
        for (what, packet, reason) in rows {
            let mut wire = Wire::connect(&broker, version);
            wire.send(&[packet, "c0 _"]);
            if version == 5 {
                let last = wire.receive().unwrap();
                // A Reason String fills the whole list of properties.
                assert_eq!(last[..7], [0xe0, last[1], *reason, last[1] - 2, 0x1f, 0, last[1] - 5], "{what}");
            }
            assert_eq!(wire.receive(), None, "version {version}: {what}");
        }
    }
}
