//! The routes for the workers of a queue.

use std::{
    fs::{self, File},
    io::{BufRead, BufReader, Read, Write},
    net::{Shutdown, TcpStream},
    process::{Command, Stdio},
    time::Duration,
};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use ottla_records::{Compression, crc::crc32c};
use ottla_testing_internal::{Process, Signal, TestBroker, eventually};
use serde_json::{Value, json};

use super::{
    admin::{allow, secured},
    api::records::append_values,
    queues::{ACCEPT, Member, client, post, records},
    web::Web,
};
use crate::serve::process::{ONE_THREAD, Ottla, dir};

fn with_queue(web: Web) -> Web {
    client(&web, "queue create q");
    client(&web, "config set --group q share.retry.backoff.ms=0");
    web
}

fn add(web: &Web, topic: &str, values: &[&str]) {
    let records = Value::from_iter(values.iter().map(|it| json!({"value": it, "partition": 0})));
    post(web, &format!("/api/v1/topics/{topic}/records"), json!({ "records": records }));
}

fn call(web: &Web, action: &str, body: Value) -> (u16, Value) {
    web.call("POST", &format!("/api/v1/queues/q/{action}"), &body)
}

fn receive(web: &Web) -> Value {
    post(web, "/api/v1/queues/q/receive", Value::Null)["jobs"][0].take()
}

fn settle(web: &Web, action: &str, job: &Value) -> u16 {
    call(web, action, json!({"receipt": job["receipt"]})).0
}

fn is_empty(web: &Web) -> bool {
    call(web, "receive", json!({"wait_ms": 0})) == (200, json!({"jobs": []}))
}

/// The value and the delivery count.
fn brief(job: &Value) -> (&str, u64) {
    (job["value"].as_str().unwrap(), job["deliveries"].as_u64().unwrap())
}

/// A connection whose request waits for a job.
struct Waiting(BufReader<TcpStream>);

impl Waiting {
    fn start(web: &Web) -> Self {
        let socket = TcpStream::connect(web.url.trim_start_matches("http://")).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        let mut waiting = Self(BufReader::new(socket));
        waiting.send(web, 0);
        assert_eq!(waiting.answer(), (200, json!({"jobs": []})));
        waiting.send(web, 300_000);
        // One thread serves HTTP, so it has read the request before it has answered this one.
        assert_eq!(web.status("/healthz"), 200);
        waiting
    }

    fn send(&mut self, web: &Web, wait_ms: u32) {
        let body = json!({ "wait_ms": wait_ms }).to_string();
        let login = String::from_iter(web.headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")));
        let head = "POST /api/v1/queues/q/receive HTTP/1.1\r\nHost: localhost";
        let request = format!("{head}\r\n{login}Content-Length: {}\r\n\r\n{body}", body.len());
        self.0.get_mut().write_all(request.as_bytes()).unwrap();
    }

    fn answer(&mut self) -> (u16, Value) {
        let head = Vec::from_iter((&mut self.0).lines().map(Result::unwrap).take_while(|it| !it.is_empty()));
        let length = head.iter().find_map(|it| it.strip_prefix("content-length: ")).unwrap();
        let body = serde_json::from_reader((&mut self.0).take(length.parse().unwrap())).unwrap();
        (head[0].split(' ').nth(1).unwrap().parse().unwrap(), body)
    }
}

#[test]
fn a_large_compressed_batch_gives_each_job_once() {
    let web = &Web::start(&[]);
    client(web, "queue create t");
    let values = Vec::from_iter((0..200).map(|it| format!("job {it}")));
    let values = Vec::from_iter(values.iter().map(String::as_str));
    append_values(web, Compression::Zstd, &values);
    let receive = |body| post(web, "/api/v1/queues/t/receive", body)["jobs"].take();
    for expected in values.chunks(7) {
        let jobs = receive(json!({"max_jobs": 7}));
        let jobs = Vec::from_iter(jobs.as_array().unwrap().iter().map(brief));
        assert_eq!(jobs, Vec::from_iter(expected.iter().map(|it| (*it, 1))));
    }
    assert_eq!(receive(json!({"wait_ms": 0})), json!([]));
}

#[test]
fn each_action_has_its_effect_once() {
    let web = &with_queue(Web::start(&[]));
    add(web, "q", &["a", "b", "c"]);
    let jobs = call(web, "receive", json!({"max_jobs": 2})).1["jobs"].take();
    let [a, b] = [&jobs[0], &jobs[1]];
    let c = &receive(web);
    assert_eq!([a, b, c].map(brief), [("a", 1), ("b", 1), ("c", 1)]);
    assert_eq!(a["lock_ms"], 30_000);
    assert_eq!(
        ["extend", "accept", "accept", "release", "extend"].map(|it| settle(web, it, a)),
        [200, 200, 409, 409, 409]
    );
    assert_eq!(["reject", "accept"].map(|it| settle(web, it, b)), [200, 409]);
    assert!(eventually(|| records(web, "dlq.q").first().is_some_and(|it| it.starts_with("b "))));

    let mut waiting = Waiting::start(web);
    assert_eq!(call(web, "release", json!({"receipt": c["receipt"], "delay_ms": 50})).0, 200);
    let again = &waiting.answer().1["jobs"][0];
    assert_eq!((brief(again), settle(web, "accept", c)), (("c", 2), 409));
    assert_eq!(call(web, "release", json!({"receipt": again["receipt"], "delay_ms": 3_600_000})).0, 200);
    assert!(is_empty(web));
    assert_eq!(web.get("/api/v1/groups/q")["lag"], 1);
}

#[test]
fn a_late_accept_counts_unless_it_is_forged() {
    let web = &with_queue(Web::start(&[]));
    add(web, "q", &["a", "b"]);
    let (a, b) = (receive(web), receive(web));
    for job in [&a, &b] {
        assert_eq!(call(web, "extend", json!({"receipt": job["receipt"], "lock_ms": 1})).0, 200);
    }
    assert!(eventually(|| web.get("/api/v1/groups/q")["in_flight"] == 0));
    let bytes = URL_SAFE_NO_PAD.decode(a["receipt"].as_str().unwrap()).unwrap();
    let accept = |bytes: &[u8]| call(web, "accept", json!({"receipt": URL_SAFE_NO_PAD.encode(bytes)})).0;
    for at in 1..bytes.len() - 4 {
        let mut forged = bytes.clone();
        forged[at] ^= 1;
        assert_eq!([accept(&forged), accept(&bytes[..at])], [400, 400]);
        forged.truncate(bytes.len() - 4);
        forged.extend(crc32c(&[&forged[..], b"q"].concat()).to_be_bytes());
        let is_topic_id = at <= 16;
        assert_eq!(accept(&forged), if is_topic_id { 404 } else { 409 }, "byte {at}");
    }
    assert_eq!(web.call("POST", "/api/v1/queues/other/accept", &json!({"receipt": a["receipt"]})).0, 400);
    assert_eq!(accept(&bytes), 200);
    assert_eq!(brief(&receive(web)), ("b", 2));
}

#[test]
fn a_restart_ends_waits_and_receipts() {
    let web = with_queue(Web::start(&[]));
    add(&web, "q", &["a"]);
    let old = receive(&web);
    let mut waiting = Waiting::start(&web);
    web.broker.stop(Signal::TERM);
    assert_eq!(waiting.answer(), (503, json!({"error": "the broker is stopping"})));
    let web = &Web::start_in(web.dir, &["--listen", "127.0.0.1:0"]);
    assert_eq!(settle(web, "accept", &old), 409);
    let new = receive(web);
    assert_eq!([&old, &new].map(|it| settle(web, "accept", it)), [409, 200]);
}

#[test]
fn mistakes_get_their_reasons() {
    let web = &with_queue(Web::start(&[]));
    add(web, "q", &["a"]);
    let receipt = &receive(web)["receipt"];
    for (path, body, status, reason) in [
        ("typo/receive", json!({}), 404, "no topic \"typo\""),
        ("typo/receive", json!({"topic": "q"}), 404, "no such share group"),
        ("/receive", json!({"topic": "q", "wait_ms": 0}), 404, "no such share group"),
        ("q/receive", json!({"max_jobs": 0}), 400, "from 1 to 1000"),
        ("q/receive", json!({"wait_ms": u64::MAX}), 400, "at most 300000"),
        ("q/receive", json!({"wait": 1}), 400, "wait_ms"),
        ("q/accept", json!({"receipt": "?"}), 400, "receipt is not valid"),
        ("q/accept", json!({"receipt": receipt, "delay_ms": 1}), 400, "only release"),
        ("q/release", json!({"receipt": receipt, "delay_ms": u64::MAX}), 400, "at most 43200000"),
    ] {
        let answer = web.call("POST", &format!("/api/v1/queues/{path}"), &body);
        assert!(
            answer.0 == status && answer.1["error"].as_str().unwrap().contains(reason),
            "{body}: {answer:?}"
        );
    }
}

#[test]
fn the_default_topic_is_the_only_one_of_the_group() {
    let web = &Web::start(&[]);
    client(web, "queue create q --topic t");
    add(web, "t", &["a", "b"]);
    assert_eq!(brief(&receive(web)), ("a", 1));
    client(web, "topic create q");
    assert_eq!(brief(&receive(web)), ("b", 1));
}

#[test]
fn describe_and_the_switch_of_a_mirror_notice_workers() {
    let web = &with_queue(Web::start(&[]));
    let target = TestBroker::start(&[]);
    let _waiting = Waiting::start(web);
    let from = &web.broker.addresses[0];
    let to = target.address();
    for line in [
        format!("queue describe q -b {from}"),
        format!("mirror switch-group q --wait 1ms --from {from} --to {to}"),
    ] {
        let output = Command::new(env!("CARGO_BIN_EXE_ottla"))
            .env_clear()
            .env("HOME", web.dir.path())
            .args(line.split(' '))
            .output()
            .unwrap();
        let notes = String::from_utf8_lossy(&output.stderr);
        assert!(notes.contains("HTTP workers") && !notes.contains("cannot tell"), "{notes}");
    }
}

#[test]
fn workers_share_a_group_with_kafka_clients() {
    let web = &Web::start(&[]);
    client(web, "topic create t --partitions 1");
    client(web, "config set --group q share.auto.offset.reset=earliest");
    add(web, "t", &["a", "b", "c"]);
    let mut member = Member::join(web);
    let wanted = json!({"topic": "t", "wait_ms": 0});
    let job = &call(web, "receive", wanted.clone()).1["jobs"][0];
    assert_eq!((brief(job), member.take()), (("a", 1), vec![1, 2]));
    assert_eq!(call(web, "receive", wanted).1, json!({"jobs": []}));
    member.answer(&[(1, ACCEPT), (2, ACCEPT)]);
    assert_eq!(settle(web, "accept", job), 200);
    assert_eq!(web.get("/api/v1/groups/q")["lag"], 0);
}

#[test]
fn a_waiting_worker_notices_new_partitions_resets_and_deletions() {
    let web = &with_queue(Web::start(&[]));
    let mut waiting = Waiting::start(web);
    assert_eq!(web.call("PATCH", "/api/v1/topics/q", &json!({"partitions": 20})).0, 200);
    post(web, "/api/v1/topics/q/records", json!({"records": [{"value": "a", "partition": 19}]}));
    assert_eq!(settle(web, "accept", &waiting.answer().1["jobs"][0]), 200);
    waiting = Waiting::start(web);
    post(web, "/api/v1/groups/q/offsets", json!({"to": "earliest"}));
    let job = waiting.answer().1["jobs"][0].take();
    assert_eq!(brief(&job), ("a", 1));
    assert_eq!(web.call("POST", "/api/v1/groups/q/offsets", &json!({"to": "earliest"})).0, 409);
    assert_eq!(web.call("POST", "/api/v1/groups/q/delete-queue", &json!({})).0, 409);
    assert_eq!(web.call("DELETE", "/api/v1/groups/q", &Value::Null).0, 409);
    assert_eq!(settle(web, "accept", &job), 200);
    waiting = Waiting::start(web);
    assert_eq!(web.call("POST", "/api/v1/groups/q/delete-queue", &json!({})).0, 200);
    assert_eq!(waiting.answer().0, 404);
}

#[test]
fn permissions_apply_before_and_after_the_wait() {
    let mut web = with_queue(secured());
    for kind in ["GROUP", "TOPIC"] {
        web.log_in("ann", "secret");
        assert_eq!(call(&web, "receive", json!({})).0, 403);
        web.log_in("admin", "secret");
        allow(&web, "READ", kind, "q");
    }
    web.log_in("ann", "secret");
    let [mut first, mut second] = [(); 2].map(|()| Waiting::start(&web));
    web.log_in("admin", "secret");
    assert_eq!(web.call("DELETE", "/api/v1/users/ann/connections", &Value::Null).0, 200);
    assert_eq!([first.answer().0, second.answer().0], [401, 401]);

    web.log_in("ann", "secret");
    let mut waiting = Waiting::start(&web);
    web.log_in("admin", "secret");
    let rule = json!({"principal": "User:ann", "operation": "READ", "resource_type": "TOPIC", "name": "q"});
    assert_eq!(web.call("DELETE", "/api/v1/permissions", &json!({"permissions": [rule]})).0, 200);
    add(&web, "q", &["a"]);
    assert_eq!(waiting.answer().0, 403);
    let job = receive(&web);
    assert_eq!(brief(&job), ("a", 1));
    web.log_in("ann", "secret");
    assert_eq!(["accept", "release", "reject", "extend"].map(|it| settle(&web, it, &job)), [403; 4]);
}

#[test]
fn many_workers_wait_in_order_beside_other_clients_and_one_that_has_left_takes_no_job() {
    // Other HTTP clients get 32 connections, and 128 changes may run.
    let dir = dir();
    let args = [ONE_THREAD, ["--set", "http.listen=127.0.0.1:0"]].concat();
    let web = &with_queue(Web::of(Ottla::start_limited(dir.path(), "ulimit -n 1024", &args), dir));
    let mut all = Vec::from_iter((0..150).map(|_| Waiting::start(web)));
    for mut gone in all.drain(..5) {
        gone.0.get_ref().shutdown(Shutdown::Write).unwrap();
        assert_eq!(gone.0.fill_buf().unwrap(), b"");
    }
    assert_eq!(["/", "/readyz", "/api/v1/topics"].map(|it| web.status(it)), [200; 3]);
    add(web, "q", &["a"; 145]);
    for (offset, waiting) in all.iter_mut().enumerate() {
        let job = &waiting.answer().1["jobs"][0];
        assert_eq!((brief(job), &job["offset"]), (("a", 1), &json!(offset)));
    }
}

#[test]
fn a_worker_beyond_the_limit_learns_the_setting() {
    let web = &with_queue(Web::start(&[]));
    let settings = json!({"settings": {"max.connections": 10}});
    let _waiting = [(); 10].map(|()| Waiting::start(web));
    assert_eq!(web.call("PATCH", "/api/v1/settings", &settings).0, 200);
    let (status, answer) = call(web, "receive", json!({}));
    assert!(status == 429 && answer.to_string().contains("max.connections"), "{answer}");
}

#[test]
#[ignore = "needs Python, Node, curl and jq: run .ci/check-ignored"]
fn the_workers_of_the_manual_accept_good_jobs_and_release_bad_ones() {
    let page =
        fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/use/queue-workers.md")).unwrap();
    for (kind, program, file) in
        [("python", "python3", "worker.py"), ("js", "node", "worker.mjs"), ("bash", "bash", "worker")]
    {
        let web = &with_queue(Web::start(&[]));
        let code = match kind {
            "python" => include_str!("../../../../examples/python-queue/worker.py"),
            _ => page.split("```").find_map(|it| it.strip_prefix(&format!("{kind}\n"))).unwrap(),
        };
        let [source, output] = [file, "output"].map(|it| web.dir.path().join(it));
        fs::write(&source, code.replace("http://127.0.0.1:9080", &web.url).replace("/emails", "/q")).unwrap();
        let mut command = Command::new(program);
        command.arg(source).env("no_proxy", "*").stdout(File::create(&output).unwrap()).stderr(Stdio::null());
        let _worker = Process::spawn(&mut command).unwrap();
        add(web, "q", &["hello", "", "\"é\" $HOME"]);
        assert!(
            eventually(|| web.get("/api/v1/groups/q")["lag"] == 0 && records(web, "dlq.q").len() == 1),
            "{kind}"
        );
        assert_eq!(fs::read_to_string(output).unwrap(), "sent hello\nsent \"é\" $HOME\n", "{kind}");
    }
}
