//! Replays the fuzzer's corpus of whole connections, and stops each seed after every byte.

use std::net::TcpListener;

use ottla_fuzz_checks::connections::{OPEN, RAW_TLS, SASL, SASL_IN_TLS, check_connection};
use ottla_fuzz_checks::corpus::{check_seed, replay};
use ottla_sweep::sample_or_full;
use ottla_testing_internal::Authority;

fn sized(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}

/// A request whose correlation id is its key.
fn request(key: u8, version: u8, body: &[u8]) -> Vec<u8> {
    sized(&[&[0, key, 0, version, 0, 0, 0, key, 0, 0], body].concat())
}

/// The seeds: name, input, and the number of responses.
fn seeds() -> Vec<(&'static str, Vec<u8>, usize)> {
    let versions = || request(18, 0, b"");
    let metadata = || request(3, 1, &[0xff; 4]);
    let shake =
        |version, name: &str| request(17, version, &[&[0, name.len() as u8], name.as_bytes()].concat());
    let say = |text: &str| request(36, 1, &sized(text.as_bytes()));
    let plain = || [versions(), shake(1, "PLAIN"), say("\0alice\0secret"), metadata()].concat();
    let seeds = [
        ("pipelined", OPEN, [versions(), metadata(), request(16, 0, b""), metadata()].concat(), 4),
        ("unauthenticated", SASL, [versions(), metadata()].concat(), 1),
        ("plain-twice", SASL, plain().repeat(2), 8),
        ("plain-in-tls", SASL_IN_TLS, plain(), 4),
        ("without-headers", SASL, [shake(0, "PLAIN"), sized(b"\0alice\0secret"), metadata()].concat(), 3),
        (
            "scram",
            SASL,
            [shake(1, "SCRAM-SHA-256"), say("n,,n=alice,r=a"), say("c=biws,r=a,p=AAAA")].concat(),
            3,
        ),
        ("token", SASL, [shake(1, "OAUTHBEARER"), say("n,,\x01auth=Bearer a.b.c\x01\x01")].concat(), 2),
        (
            "client-hello",
            RAW_TLS,
            [&[22, 3, 1, 0, 45, 1, 0, 0, 41, 3, 3][..], &[7; 32], &[0, 0, 2, 0xc0, 0x2b, 1, 0]].concat(),
            0,
        ),
    ];
    seeds
        .map(|(name, listener, sent, responses)| (name, [vec![listener, 0], sent].concat(), responses))
        .into()
}

#[test]
fn seeds_of_connections_can_stop_anywhere() {
    for (name, mut seed, responses) in seeds() {
        check_seed("connections", name, &seed);
        for piece in [1, 7, 0] {
            seed[1] = piece;
            assert_eq!(check_connection(&seed), responses, "{name} in pieces of {piece}");
        }
        let mut ends = (0..seed.len()).step_by(sample_or_full(7, 1));
        assert!(ends.all(|end| check_connection(&seed[..end]) <= responses), "{name}");
    }
    assert!(replay("connections", |input| _ = check_connection(input)) >= seeds().len());
}

#[test]
fn a_tls_handshake_can_stop_anywhere() {
    let nobody = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut client = Authority::new().stream(nobody.local_addr().unwrap(), None);
    let mut input = vec![RAW_TLS, 0];
    assert!(client.conn.write_tls(&mut input).unwrap() > 100);
    for end in (0..=input.len()).rev().step_by(5) {
        check_connection(&input[..end]);
    }
}
