//! Invalid packets with their exact errors, and unusual packets that are valid.

use ottla_mqtt_protocol::{
    Connect, DecodeError, Packet, Reason,
    Version::{self, V5, V31, V311},
    packet_len,
};

const MALFORMED: Reason = Reason::MALFORMED_PACKET;
const FORBIDDEN: Reason = Reason::PROTOCOL_ERROR;
const EARLY_END: &str = "the packet ends too early";
const LATE_END: &str = "the packet has bytes after its end";
const PADDED: &str = "a variable integer has more bytes than it needs";
const NO_TEXT: &str = "a string is not UTF-8, or has a control character";
const MISPLACED: &str = "a property is unknown, or not allowed in this packet";
const ZERO: &str = "a property is 0, but must be positive";
const NO_FLAG: &str = "a property is neither 0 nor 1";

/// A reason, its explanation, and packets that must get both.
type Row<'a, P> = (Reason, &'static str, &'a [P]);

#[test]
fn invalid_packets_get_their_reason() {
    let table: &[Row<'_, (Version, &str)>] = &[
        (
            MALFORMED,
            "the type or the flags of a packet are invalid",
            &[
                (V5, "00 _"),
                (V5, "41 _ 0001"),
                (V5, "60 _ 0001"),
                (V311, "6a _ 0001"),
                (V311, "80 _ 0001 0001 61 00"),
                (V5, "a0 _ 0001 00 0001 61"),
                (V31, "c1 _"),
                (V5, "e8 _"),
            ],
        ),
        (
            FORBIDDEN,
            "a client must not send this packet here",
            &[
                (V311, "10 _ 0004 4d515454 04 02 0000 0000"),
                (V311, "20 _ 0000"),
                (V311, "90 _ 0001 00"),
                (V311, "b0 _ 0001"),
                (V5, "d0 _"),
                (V5, "f0 _"),
            ],
        ),
        (
            MALFORMED,
            EARLY_END,
            &[
                (V5, ""),
                (V5, "30"),
                (V5, "30 80"),
                (V311, "30 ffffff7f"),
                (V311, "30 _ ffff 61"),
                (V311, "32 _ 0001 61 00"),
                (V5, "30 _ 0001 61"),
                (V5, "30 _ 0001 61 ffffff7f"),
                (V5, "30 _ 0001 61 02 02 00000001"),
                (V5, "30 _ 0001 61 04 26 0001 61"),
                (V311, "40 _ 00"),
                (V311, "82 _ 0001 0001 61"),
            ],
        ),
        (
            MALFORMED,
            LATE_END,
            &[
                (V5, "c0 00 00"),
                (V5, "c0 _ 00"),
                (V311, "40 _ 0001 00"),
                (V5, "40 _ 0001 00 00 00"),
                (V311, "e0 _ 00"),
            ],
        ),
        (
            MALFORMED,
            "a variable integer has more than four bytes",
            &[(V311, "30 8080808000"), (V5, "30 _ 0001 61 8080808000")],
        ),
        (
            MALFORMED,
            PADDED,
            &[(V5, "c0 8000"), (V5, "30 _ 0001 61 8000"), (V5, "82 _ 0001 03 0b 8100 0001 61 00")],
        ),
        (
            MALFORMED,
            NO_TEXT,
            &[
                (V311, "30 _ 0001 00"),
                (V311, "30 _ 0001 ff"),
                (V311, "30 _ 0002 c080"),
                (V311, "30 _ 0003 eda080"),
                (V311, "a2 _ 0001 0003 efbfbf"),
                (V5, "30 _ 0001 61 06 26 0000 0001 0a"),
            ],
        ),
        (MALFORMED, "there is no QoS 3", &[(V311, "36 _ 0001 61 0001")]),
        (MALFORMED, "a message of QoS 0 is marked as a duplicate", &[(V311, "38 _ 0001 61")]),
        (
            FORBIDDEN,
            "a packet id is 0",
            &[
                (V311, "32 _ 0001 61 0000"),
                (V5, "50 _ 0000"),
                (V311, "82 _ 0000 0001 61 00"),
                (V311, "a2 _ 0000 0001 61"),
            ],
        ),
        (FORBIDDEN, "the packet has no filter", &[(V311, "82 _ 0001"), (V5, "a2 _ 0001 00")]),
        (
            MALFORMED,
            "the options of a subscription have a reserved bit",
            &[(V311, "82 _ 0001 0001 61 04"), (V5, "82 _ 0001 00 0001 61 00 0001 62 40")],
        ),
        (
            FORBIDDEN,
            "a subscription has QoS 3 or retain handling 3",
            &[(V5, "82 _ 0001 00 0001 61 03"), (V5, "82 _ 0001 00 0001 61 30")],
        ),
        (
            FORBIDDEN,
            "the reason code is not allowed in this packet",
            &[(V5, "40 _ 0001 92"), (V5, "62 _ 0001 80"), (V5, "e0 _ 01")],
        ),
        (
            MALFORMED,
            MISPLACED,
            &[
                (V5, "30 _ 0001 61 01 00"),
                (V5, "30 _ 0001 61 01 ff"),
                (V5, "30 _ 0001 61 05 18 00000001"),
                (V5, "a2 _ 0001 02 0b 01 0001 61"),
                (V5, "40 _ 0001 00 05 11 00000001"),
            ],
        ),
        (
            FORBIDDEN,
            "a property occurs twice",
            &[(V5, "30 _ 0001 61 04 0100 0100"), (V5, "82 _ 0001 04 0b01 0b02 0001 61 00")],
        ),
        (
            FORBIDDEN,
            "a client must not publish with a subscription identifier",
            &[(V5, "30 _ 0001 61 02 0b01")],
        ),
        (
            FORBIDDEN,
            "the response topic is not a valid name",
            &[(V5, "30 _ 0001 61 04 08 0001 23"), (V5, "30 _ 0001 61 03 08 0000")],
        ),
        (FORBIDDEN, NO_FLAG, &[(V5, "30 _ 0001 61 02 0102")]),
        (FORBIDDEN, ZERO, &[(V5, "82 _ 0001 02 0b00 0001 61 00")]),
    ];
    for &(reason, why, packets) in table {
        for &(version, hex) in packets {
            assert_eq!(
                Packet::decode(&bytes(hex), version).err(),
                Some(DecodeError { reason, why }),
                "{hex}"
            );
        }
    }
}

#[test]
fn invalid_connects_get_their_reason() {
    let table: &[Row<'_, &str>] = &[
        (FORBIDDEN, "the first packet is not CONNECT", &["c0 _", "11 _ MQTT 04 02 0000 0000"]),
        (MALFORMED, "the name of the protocol is not MQTT", &["10 _ 0004 6d717474 04 02 0000 0000"]),
        (
            Reason::UNSUPPORTED_PROTOCOL_VERSION,
            "the version is none of 3.1, 3.1.1 and 5.0",
            &["10 _ MQTT 03", "10 _ MQTT 06", "10 _ MQIsdp 04"],
        ),
        (
            MALFORMED,
            "the flags of CONNECT are invalid",
            &[
                "10 _ MQTT 05 03 0000 00 0000",
                "10 _ MQTT 04 0a 0000 0000",
                "10 _ MQTT 04 22 0000 0000",
                "10 _ MQTT 04 42 0000 0000 0000",
            ],
        ),
        (MALFORMED, "there is no QoS 3", &["10 _ MQTT 04 1e 0000 0000 0001 61 0000"]),
        (
            MALFORMED,
            EARLY_END,
            &[
                "10 _ MQTT 04 02 0000",
                "10 _ MQTT 04 06 0000 0000 0001 61",
                "10 _ MQTT 04 82 0000 0000",
                "10 _ MQTT 05 42 0000 00 0000",
            ],
        ),
        (MALFORMED, LATE_END, &["10 _ MQTT 04 02 0000 0000 0001 61"]),
        (MALFORMED, PADDED, &["10 8d00 MQTT 05 02 0000 00 0000"]),
        (MALFORMED, NO_TEXT, &["10 _ MQTT 04 02 0000 0001 00", "10 _ MQTT 04 82 0000 0000 0001 ff"]),
        (
            MALFORMED,
            MISPLACED,
            &["10 _ MQTT 05 02 0000 02 0100 0000", "10 _ MQTT 05 06 0000 00 0000 03 230001 0001 61 0000"],
        ),
        (
            FORBIDDEN,
            ZERO,
            &["10 _ MQTT 05 02 0000 03 210000 0000", "10 _ MQTT 05 02 0000 05 2700000000 0000"],
        ),
        (FORBIDDEN, NO_FLAG, &["10 _ MQTT 05 02 0000 02 1702 0000", "10 _ MQTT 05 02 0000 02 1902 0000"]),
        (FORBIDDEN, "there is authentication data, but no method", &["10 _ MQTT 05 02 0000 03 160000 0000"]),
    ];
    for &(reason, why, packets) in table {
        for hex in packets {
            assert_eq!(Connect::decode(&bytes(hex)).err(), Some(DecodeError { reason, why }), "{hex}");
        }
    }
    assert_eq!(Connect::version(&bytes("10 8700 MQTT 05")), Ok(V5));
}

#[test]
fn unusual_packets_are_valid() {
    for (version, hex) in [
        (V311, "c0 80808000"),
        (V31, "6a _ 0001"),
        (V31, "8a _ 0001 0001 61 00"),
        (V31, "aa _ 0001 0001 61"),
        (V5, "30 _ 0000 03 230001"),
        (V5, "40 _ 0001 00 00"),
        (V5, "e0 _ 00 04 1c 0001 61"),
    ] {
        assert_eq!(Packet::decode(&bytes(hex), version).err(), None, "{hex}");
    }
    for (hex, user) in
        [("10 _ MQIsdp 03 c2 0000 0001 61", None), ("10 _ MQIsdp 03 c2 0000 0001 61 0001 62", Some("b"))]
    {
        assert_eq!(Connect::decode(&bytes(hex)).map(|it| (it.user, it.password)), Ok((user, None)));
    }
}

#[test]
fn the_header_alone_gives_the_length() {
    for (hex, len) in [
        ("", None),
        ("30", None),
        ("30 ffffff", None),
        ("30 7f", Some(129)),
        ("30 8001", Some(131)),
        ("30 ffffff7f", Some(268_435_460)),
    ] {
        assert_eq!(packet_len(&bytes(hex)), Ok(len), "{hex}");
    }
    assert_eq!(packet_len(&bytes("30 ffffffff")).map_err(|error| error.reason), Err(MALFORMED));
}

/// Reads hexadecimal digits. `_` stands for the length of the rest, and the name of a protocol for its string.
fn bytes(text: &str) -> Vec<u8> {
    if let Some((first, rest)) = text.split_once('_') {
        let body = bytes(rest);
        return [bytes(first), vec![body.len() as u8], body].concat();
    }
    let hex = text.replace("MQTT", "00044d515454").replace("MQIsdp", "00064d5149736470").replace(' ', "");
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}
