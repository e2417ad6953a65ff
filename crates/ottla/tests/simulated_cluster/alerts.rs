//! Alerts and heartbeats, with a receiver of the test's own. The simulation makes their minutes short.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    sync::{Arc, Mutex},
    thread::{self, JoinHandle},
    time::Duration,
};

use ottla_engine::operator::OperatorCall;
use ottla_simulator::{simulate, simulated_time};
use ottla_storage::SHARDS;
use ottla_storage_cluster::Options;
use serde_json::{Value, json};

use super::site::{Member, Site, until};

const SETTINGS: [&str; 2] =
    ["alert.group.stuck.ms=20000", "alert.ignore=broker-lost,left-cluster,group-stuck:batch"];

struct Receiver {
    address: String,
    log: Arc<Mutex<Log>>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct Log {
    /// The state, the code and the subjects of each alert, by message.
    messages: Vec<String>,
    heartbeats: usize,
    /// While this is set, the receiver keeps each connection here, and does not answer.
    hanging: Option<Vec<TcpStream>>,
    has_ended: bool,
}

impl Receiver {
    fn start() -> Self {
        let (listener, log) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::<Mutex<Log>>::default());
        let (address, shared) = (listener.local_addr().unwrap().to_string(), log.clone());
        let thread = thread::spawn(move || {
            for stream in listener.incoming() {
                let mut log = shared.lock().unwrap();
                match &mut *log {
                    Log { has_ended: true, .. } => return,
                    Log { hanging: Some(open), .. } => open.push(stream.unwrap()),
                    log => log.answer(stream.unwrap()),
                }
            }
        });
        Self { address, log, thread: Some(thread) }
    }

    fn join(&self, site: &Site, id: i32) -> Member {
        let urls =
            ["alert.url", "alert.heartbeat.url"].map(|it| format!("{it}=http://{}/secret", self.address));
        site.join(id, &[SETTINGS[0], SETTINGS[1], &urls[0], &urls[1]], Options::new)
    }

    /// The messages of the next minutes.
    fn take_after(&self, minutes: u64) -> Vec<String> {
        let end = simulated_time() + Duration::from_secs(60 * minutes);
        while simulated_time() < end {
            thread::park_timeout(Duration::from_secs(1));
        }
        std::mem::take(&mut self.log.lock().unwrap().messages)
    }
}

impl Log {
    fn answer(&mut self, stream: TcpStream) {
        let (mut stream, mut head) = (BufReader::new(stream), String::new());
        while stream.read_line(&mut head).unwrap() > 2 {}
        match head.lines().find_map(|it| it.strip_prefix("content-length: ")) {
            None => self.heartbeats += 1,
            Some(len) => {
                let body: Value =
                    serde_json::from_reader(stream.by_ref().take(len.parse().unwrap())).unwrap();
                let line = |it: &Value| {
                    let subjects = it["cases"].as_array().unwrap().iter().map(|case| &case["subject"]);
                    let words = [&it["state"], &it["code"]].into_iter().chain(subjects);
                    Vec::from_iter(words.filter_map(Value::as_str)).join(" ").trim().to_owned()
                };
                self.messages
                    .push(Vec::from_iter(body["alerts"].as_array().unwrap().iter().map(line)).join(", "));
            }
        }
        stream.get_mut().write_all(b"HTTP/1.1 204 X\r\n\r\n").unwrap();
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        self.log.lock().unwrap().has_ended = true;
        drop(TcpStream::connect(&self.address));
        self.thread.take().map(JoinHandle::join);
    }
}

fn post(member: &Member, path: &str, body: Value) {
    let (status, answer) = member.call("POST", &format!("/api/v1/{path}"), &body);
    assert!(status < 300, "{path}: {answer}");
}

fn commit_all(member: &Member, group: &str) {
    post(member, &format!("groups/{group}/offsets"), json!({"topic": "t", "to": "latest"}));
}

/// The groups `mail` and `batch` stop reading the topic `t`, which grows in all its partitions.
fn let_groups_fall_behind(member: &Member, receiver: &Receiver) {
    post(member, "topics", json!({"name": "t", "partitions": 8}));
    // A lag that does not grow neither causes an alert nor keeps one from ending.
    post(member, "topics", json!({"name": "former", "partitions": 1}));
    post(member, "topics/former/records", json!({"records": vec![json!({"value": "a"}); 50]}));
    post(member, "groups/mail/offsets", json!({"topic": "former", "to": "earliest"}));
    ["mail", "batch"].into_iter().for_each(|group| commit_all(member, group));
    assert_eq!(receiver.take_after(2), [""; 0]);
    let records = (0..24).map(|it| json!({"partition": it % 8, "value": "a"}));
    post(member, "topics/t/records", json!({"records": Value::from_iter(records)}));
}

#[test]
fn a_cluster_sends_one_message_and_one_at_the_end_although_its_sender_dies() {
    simulate(1, |_| {
        let (receiver, site) = (Receiver::start(), Site::new());
        let [one, other] = [1, 2].map(|id| receiver.join(&site, id));
        until(|| one.shards() == SHARDS / 2 && other.shards() == SHARDS / 2);
        let_groups_fall_behind(&one, &receiver);
        assert_eq!(receiver.take_after(3), ["begun group-stuck mail"]);
        assert!(other.has_metric(r#"ottla_condition_cases{code="group-stuck"} 2"#));
        drop(one);
        assert_eq!(receiver.take_after(4), [""; 0]);
        commit_all(&other, "mail");
        assert_eq!(receiver.take_after(3), ["ended group-stuck mail"]);
        assert!((17..=19).contains(&receiver.log.lock().unwrap().heartbeats));
    });
}

#[test]
fn a_receiver_that_hangs_gets_the_message_later() {
    simulate(1, |_| {
        let (receiver, site) = (Receiver::start(), Site::new());
        let member = receiver.join(&site, 1);
        let broker = member.kafka.broker();
        let test = || site.runtime.block_on(broker.operator().operate(OperatorCall::TestAlerts)).unwrap();
        assert_eq!(
            test(),
            json!([{"setting": "alert.url", "error": null}, {"setting": "alert.heartbeat.url", "error": null}])
        );
        assert_eq!(receiver.take_after(0), [""]);
        let_groups_fall_behind(&member, &receiver);
        receiver.log.lock().unwrap().hanging = Some(Vec::new());
        receiver.take_after(4);
        for code in ["alerts-fail", "heartbeat-fails"] {
            assert_eq!(broker.conditions().cases(code)[0].detail, "no response in 10 seconds");
        }
        assert!(!member.get("/api/v1/settings?limit=1000").1.contains("/secret"));
        receiver.log.lock().unwrap().hanging = None;
        let messages = receiver.take_after(6);
        assert!(messages[0].starts_with("begun group-stuck mail") && messages.len() <= 2, "{messages:?}");
        assert!(broker.conditions().cases("alerts-fail").is_empty());
    });
}

#[test]
fn one_stuck_partition_is_enough_for_an_alert() {
    simulate(1, |_| {
        let (receiver, site) = (Receiver::start(), Site::new());
        let member = receiver.join(&site, 1);
        post(&member, "topics", json!({"name": "t", "partitions": 2}));
        commit_all(&member, "mail");
        for _ in 0..24 {
            post(
                &member,
                "topics/t/records",
                json!({"records": [{"partition": 0, "value": "a"}, {"partition": 1, "value": "a"}]}),
            );
            post(&member, "groups/mail/offsets", json!({"topic": "t", "partition": 0, "to": "latest"}));
            thread::park_timeout(Duration::from_secs(5));
        }
        assert_eq!(receiver.take_after(0), ["begun group-stuck mail"]);
    });
}
