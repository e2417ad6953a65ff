//! Thousands of connections that send garbage, other protocols, huge lengths and half frames, and stay open.

#![expect(clippy::disallowed_methods, reason = "the load follows the time of the machine")]

use std::{
    fs,
    io::{ErrorKind, Read, Write},
    net::TcpStream,
    thread::sleep,
    time::{Duration, Instant},
};

use ottla_protocol::{ErrorCode, messages::metadata::MetadataRequest};
use ottla_testing_internal::{Authority, raise_file_limit};
use rustix::process::Signal;

use super::{
    process::{ONE_THREAD, Ottla, dir},
    security::log_in,
};

const CONNECTIONS: u32 = 6000;
const DURATION: Duration = Duration::from_secs(15);
const SETTINGS: &str = "
listeners=SASL_SSL://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0,PLAINTEXT://127.0.0.1:0
ssl.keystore.location=broker.pem
sasl.enabled.mechanisms=PLAIN
admin.password=secret
";

/// The bytes of a connection. Its half frames have `half` bytes.
fn hostile_bytes(number: u32, half: usize) -> Vec<u8> {
    match number % 8 {
        0 => (0..100).flat_map(|at| (number + at).wrapping_mul(0x9e37_79b9).to_be_bytes()).collect(),
        1 => b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n".into(),
        2 => b"SSH-2.0-OpenSSH_9.2\r\n".into(),
        3 => i32::MAX.to_be_bytes().into(),
        4 => Vec::new(),
        // TLS records with the beginning of a ClientHello of 65,000 bytes.
        5 => [&[22, 3, 1, 0x40, 0, 1, 0, 0xfd, 0xe8][..], &[0; 0x4000 - 4]].concat().repeat(3),
        _ => [&(half as u32 + 5000).to_be_bytes()[..], &vec![0; half]].concat(),
    }
}

#[test]
#[ignore = "needs 16384 open files: run .ci/check-ignored"]
fn hostile_connections_cost_little_memory_and_few_log_lines() {
    raise_file_limit();
    let dir = dir();
    let authority = Authority::new();
    fs::write(dir.path().join("broker.pem"), authority.sign("broker")).unwrap();
    fs::write(dir.path().join("server.properties"), SETTINGS).unwrap();
    let broker = Ottla::start_on(dir.path(), &["--config", "server.properties"]);
    let connect = || authority.client(broker.addresses[0], None);
    let mut old = connect();
    assert_eq!(log_in(&mut old, "admin", "secret"), ErrorCode::NONE);

    let before = broker.anonymous_bytes();
    let begun = Instant::now();
    let mut hostile = Vec::new();
    let mut most = before;
    for number in 0..CONNECTIONS {
        sleep((DURATION * number / CONNECTIONS).saturating_sub(begun.elapsed()));
        let listener = number as usize % 3;
        // A listener without authentication cannot tell half a frame from a slow producer. The budget counts the whole
        // announced length of those, and whether it is resident depends on the allocator. So they are short here.
        let bytes = hostile_bytes(number, if listener == 2 { 1000 } else { 60_000 });
        // The broker may close the connection before everything is written.
        hostile.push(if listener == 0 && number % 8 == 7 {
            let mut stream = authority.stream(broker.addresses[0], None);
            let _ = stream.write_all(&bytes);
            stream.sock
        } else {
            let mut stream = TcpStream::connect(broker.addresses[listener]).unwrap();
            let _ = stream.write_all(&bytes);
            stream
        });
        if number % 100 == 99 {
            assert_eq!(log_in(&mut connect(), "admin", "secret"), ErrorCode::NONE);
            assert_eq!(old.call(9, &MetadataRequest::default()).brokers.len(), 1);
            most = most.max(broker.anonymous_bytes());
        }
    }
    // These two have sent nothing, to the listeners with authentication.
    for mut silent in [&hostile[4], &hostile[12]] {
        silent.set_read_timeout(Some(DURATION)).unwrap();
        let read = silent.read(&mut [0]).map_err(|error| error.kind());
        assert!(matches!(read, Ok(0) | Err(ErrorKind::ConnectionReset)), "{read:?}");
    }
    broker.stop(Signal::TERM);
    let log = fs::read_to_string(dir.path().join("log")).unwrap();
    println!("memory grew by {} KiB; {} log lines", (most - before) >> 10, log.lines().count());
    assert!(most - before <= 32 << 20);
    assert!(log.lines().count() <= 100 && !log.contains("panicked"), "{log}");
}

#[test]
fn idle_connections_leave_files_for_storage() {
    let dir = dir();
    let broker = Ottla::start_limited(dir.path(), "ulimit -n 256", &ONE_THREAD);
    let mut idle: Vec<_> = (0..300).map(|_| broker.client()).collect();
    idle[299].expect_close();
    assert!(fs::read_dir(broker.proc("fd")).unwrap().count() <= 128);
    assert_eq!(idle[0].call(9, &MetadataRequest::default()).brokers.len(), 1);
    broker.stop(Signal::TERM);
}
