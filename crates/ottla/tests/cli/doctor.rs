//! `ottla doctor` on planted faults and on healthy clusters.

use std::{
    fs,
    io::{Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::atomic::{AtomicUsize, Ordering},
    thread,
    time::{Duration, Instant},
};

use ottla_client::{Kafka, Record, block_on, blocking::GroupConsumer, config::Config, link::Links};
use ottla_protocol::{
    Encoder, Piece, RequestFrame, encode_response,
    messages::{
        api_versions::{ApiVersion, ApiVersionsResponse},
        describe_log_dirs::{
            DescribeLogDirsPartition, DescribeLogDirsResponse, DescribeLogDirsResult, DescribeLogDirsTopic,
        },
        metadata::{
            MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
        },
    },
};
use ottla_server::Server;
use ottla_testing::{Action, ApiKey, Cluster, ErrorCode, Filter, KafkaVersion, Proxy};
use ottla_testing_internal::{Authority, Security, TestBroker, time_limit};

use super::shell::{Shell, matches};

/// On an overloaded machine, a first TLS handshake or a list of many topics outlasts doctor's default of 3 s.
const TIMEOUT: &str = "--timeout 60s";

#[test]
fn each_bootstrap_address_is_tried() {
    let broker = TestBroker::start(&[]);
    let other = Cluster::builder().start();
    let shell = Shell::new(broker.address());
    let good = broker.address();
    let closed = Proxy::to(broker.address());
    shell.check(&format!("ottla doctor -b localhost:{} | tail -1", good.port()), "All is well.");

    closed.refuse();
    let web = serve(|mut stream| {
        stream.read_exact(&mut [0; 4]).ok()?;
        stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").ok()
    });
    // DNS cannot encode this name, so no query is sent.
    let name = "x".repeat(64);
    let closed = closed.address();
    let expected = [
        &*format!("unresolved|{name}:9092|[..]|nslookup {name}"),
        &format!("unreachable|{closed}|[..]refused[..]|ottla serve --listen {closed}"),
        &format!("not-kafka|{web}|[..]"),
    ];
    check(&shell, &format!("-b {name},{closed},{web},{good}"), &expected);
    shell.check(
        &format!("ottla doctor -b {closed} | tail -1"),
        "Found 1 problem. Could not complete 8 checks.\n[exit 6]",
    );
    check(&shell, &format!("-b {good},{}", other.address(1)), &["different-clusters|[..]|cluster [..]"; 2]);
}

#[test]
fn an_advertised_address_may_differ_but_must_lead_to_its_broker() {
    let cluster = Cluster::builder().nodes(1).start();
    let other = TestBroker::start(&[]);
    let shell = Shell::new(cluster.address(1));
    let proxy = Proxy::to(cluster.address(1));
    cluster.advertise(1, proxy.address());
    check(&shell, "", &[]);
    shell.check("ottla doctor | grep -c 'both work'", "1");
    let fix = format!("ottla serve --advertise {}", cluster.address(1));
    proxy.set_server(other.address());
    check(
        &shell,
        "--probe orders",
        &[&format!("advertised-elsewhere|broker 1|[..]leads to the cluster [..]|{fix}")],
    );
    proxy.refuse();
    check(&shell, "", &[&format!("advertised-unreachable|broker 1|{}: [..]|{fix}", proxy.address())]);

    let (cluster, shell) = three_brokers(3);
    cluster.advertise(3, cluster.address(1));
    check(&shell, "", &["advertised-elsewhere|broker 3|broker 1 also advertises [..]"]);
    shell.check("ottla doctor | grep -c 'does not tell which'", "1\n[exit 6]");
}

#[test]
fn a_load_balancer_that_sometimes_picks_another_broker_is_found() {
    let shell = Shell::new(serve(balanced_broker));
    let found =
        "advertised-elsewhere|broker 1|[..]another broker of the cluster answers there|[..] HOST:PORT";
    check(&shell, TIMEOUT, &[found]);
    shell.check(
        &format!("ottla doctor {TIMEOUT} | grep -c 'advertised .*reached 0 of 1 broker'"),
        "1\n[exit 6]",
    );
}

#[test]
fn each_broker_of_a_cluster_confirms_only_its_own_id() {
    let site = Server::builder().temporary().brokers(2).start_blocking().unwrap();
    let admin = Kafka::builder(site.bootstrap().split(',')).build().unwrap().admin();
    let cluster_id = block_on(admin.describe_cluster()).unwrap().cluster_id.unwrap();
    let config = Config::from_properties([("bootstrap.servers", &*site.bootstrap())]).unwrap();
    let links = Links::new(&config).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    for (id, ip) in site.brokers() {
        for (expected, _) in site.brokers() {
            let answer = runtime.block_on(links.is_broker(&ip.to_string(), *ip, &cluster_id, *expected));
            assert_eq!(answer.unwrap(), Some(id == expected));
        }
    }
}

#[test]
fn the_suggestions_lead_through_tls_and_sasl() {
    let authority = Authority::new();
    let mechanisms = &["PLAIN"];
    let users = &[("USER", "PASSWORD")];
    let broker = Security { tls: Some(authority.server()), mechanisms, users, ..Security::default() }.start();
    let shell = Shell::new(format!("localhost:{}", broker.address().port()));
    fs::write(shell.dir.path().join("CA.pem"), authority.pem()).unwrap();
    // A suggested command may repeat the flag.
    let check = |shell: &Shell, flags: &str, expected: &[&str]| {
        check(shell, &format!("{} {TIMEOUT}", flags.replace(TIMEOUT, "")), expected)
    };
    let mut flags = String::new();
    for expected in [
        "security-mismatch|[..]requires TLS[..]",
        "tls-failed|[..]",
        "security-mismatch|[..]requires SASL[..]",
    ] {
        flags = check(&shell, &flags, &[expected])[0].replace("ottla doctor", "");
    }
    // The broker advertises its IP address, which the certificate lacks.
    check(
        &shell,
        &flags,
        &["advertised-unreachable|[..]certificate[..]|ottla serve --advertise localhost:[..]"],
    );
    check(&shell, &format!("{flags} -X ssl.endpoint.identification.algorithm=none"), &[]);
    let fix = check(&shell, &flags.replace("PASSWORD", "hunter2"), &["login-failed|[..]"]);
    assert!(!fix[0].contains("hunter2"));

    let open = TestBroker::start(&[]);
    flags += &format!(" -b {}", open.address());
    for expected in
        ["security-mismatch|[..]does not use TLS[..]", "security-mismatch|[..]does not use SASL[..]"]
    {
        flags = check(&shell, &flags, &[expected])[0].replace("ottla doctor", "");
    }
    check(&shell, &flags, &[]);
}

#[test]
fn a_failed_login_is_not_taken_for_tls_because_of_its_words() {
    let broker = Security { mechanisms: &["OAUTHBEARER"], ..Security::default() }.start();
    let flags = "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=OAUTHBEARER \
        -X sasl.oauthbearer.token.endpoint.url=file:certificates/token";
    check(&Shell::new(broker.address()), flags, &["login-failed|[..]certificates/token[..]"]);
}

#[test]
fn a_check_without_permission_is_skipped() {
    let broker =
        TestBroker::start(&["authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"]);
    let expected = "skipped  controller [..]AUTHORIZATION_FAILED[..]\nskipped  disks [..]\nskipped  leaders [..]\n\
        skipped  replicas [..]\nskipped  groups [..]\nskipped  producers [..]\nskipped  conditions [..]\n\
        Found no fault. Could not complete 7 checks.";
    Shell::new(broker.address()).check("ottla doctor | grep -E '^(skipped|Found|All)'", expected);
}

#[test]
fn lost_replicas_and_leaders_are_found() {
    let (cluster, shell) = three_brokers(3);
    cluster.create_topic("events", 1);
    cluster.create_topic_with("orders", 3, &[("min.insync.replicas", "3")]);
    check(&shell, "--probe orders", &[]);
    cluster.kill(3);
    cluster.fence(3);
    cluster.remove_leader("orders", 2);
    let mut expected = [
        "no-leader|orders|partition 2, with replicas on brokers 1-3|ottla topic describe orders",
        "under-replicated|events|partition 0, on broker 3|ottla topic describe events",
        "below-min-in-sync|orders|partitions 0-1, 2 in sync of 3 required, without broker 3|[..]",
    ];
    shell.run(&check(&shell, "", &expected)[2]);
    expected[2] = "under-replicated|orders|[..]";
    check(&shell, "", &expected);
}

#[test]
fn dead_brokers_do_not_hide_other_faults() {
    let (cluster, _) = three_brokers(3);
    cluster.create_topic("orders", 1);
    cluster.remove_leader("orders", 0);
    cluster.freeze(1);
    cluster.kill(2);
    let start = Instant::now();
    let expected = [
        "advertised-unreachable|broker 1|[..]",
        "advertised-unreachable|broker 2|[..]",
        "no-leader|orders|[..]",
    ];
    check(&Shell::new(cluster.address(3)), "", &expected);
    assert!(start.elapsed() < time_limit(Duration::from_secs(20)));
}

#[test]
fn many_topics_with_one_replica_make_one_short_finding() {
    let (cluster, shell) = three_brokers(1);
    cluster.create_topic("-dash", 2);
    let flags = format!("-b {}", cluster.address(2));
    let one = format!("one-replica|-dash|partitions 0-1|ottla topic alter --replicas 3 {flags} -- -dash");
    let default = "one-replica-default|broker [..]|echo default.replication.factor=3 >> server.properties";
    check(&shell, &flags, &[&one, default, default, default]);

    (0..1100).for_each(|number| cluster.create_topic(&format!("t{number}"), 1));
    let text = shell.run(&format!("ottla doctor {TIMEOUT}"));
    assert!(text.lines().count() < 50 && text.contains("and 1096 more"), "{text}");
    let json = shell.run(&format!("ottla doctor -o json {TIMEOUT}"));
    let start = r#"{"status":"warning","checks":[{"name":"bootstrap","status":"ok""#;
    assert!(json.starts_with(start), "{json:.2000}");
    assert_eq!(json.matches(r#""command":"ottla topic alter"#).count(), 1101);
}

#[test]
fn mixed_versions_and_a_failed_probe_are_found() {
    let (cluster, shell) = three_brokers(3);
    cluster.create_topic("orders", 1);
    for (api, detail) in [(ApiKey::PRODUCE, ""), (ApiKey::FETCH, "the record was written")] {
        let hook = cluster.on_request(Filter::api(api), Action::Fail(ErrorCode::TOPIC_AUTHORIZATION_FAILED));
        check(&shell, "--probe orders", &[&format!("probe-failed|orders|{detail}[..]AUTHORIZATION[..]")]);
        hook.remove();
    }
    assert_eq!(cluster.records("orders", 0).len(), 1);
    cluster.set_version(2, KafkaVersion::V2_1);
    check(&shell, "", &["mixed-versions|broker 2|[..]version 10|[..]", "mixed-versions|brokers 1, 3|[..]"]);
}

#[test]
fn a_topic_that_cannot_take_the_probe_is_no_fault_of_the_cluster() {
    for topic in ["orders", "all"] {
        // The refused probe becomes a condition, which the next run would report.
        let broker = TestBroker::start(&[]);
        let shell = Shell::new(broker.address());
        shell.run(
            "ottla topic create orders --set order.view=all --set confluent.value.schema.validation=true",
        );
        check(
            &shell,
            &format!("--probe {topic}"),
            &[&format!("probe-failed|{topic}|[..]|ottla doctor --probe TOPIC")],
        );
    }
}

#[test]
fn faults_of_the_broker_itself_are_found() {
    for (controller, detail) in [(-1, "the brokers name no controller"), (1, "[..]no controller did in time")]
    {
        let expected = [
            "old-version|broker 1|[..]version 8|[..]",
            &format!("no-controller|cluster|{detail}|ottla doctor"),
            "disk-full|/a of broker 1|4 of 100 MiB are free, and topics hold 80 MiB|ottla topic describe logs",
            "disk-failed|/b of broker 1|[..]",
            "one-replica-internal|__consumer_offsets|partitions 0-1|ottla topic alter __consumer_offsets --replicas 2",
        ];
        check(&Shell::new(serve(move |stream| sick_broker(stream, controller))), "", &expected);
    }
}

#[test]
fn lag_and_lost_offsets_are_found_and_mended() {
    let (broker, shell) = broker_with_orders();
    let kafka = Kafka::builder([broker.address().to_string()]).build().unwrap();
    let commit = |group, offsets: [i64; 2]| {
        block_on(
            kafka.admin().alter_group_offsets(group, [("orders", 0, offsets[0]), ("orders", 1, offsets[1])]),
        )
        .unwrap()
    };
    commit("it's gone", [1, 2]);
    commit("slow\x1b[2J", [0, 0]);
    let member = join(&broker, "slow\x1b[2J", "classic");
    check(&shell, "--max-lag 10", &[]);
    let expected = [
        r"lag|slow\u{1b}[2J|10 records behind, with 1 member|[..]",
        r"lag-without-members|it's gone|7 records behind, with 0 members|ottla group describe 'it'\''s gone'",
    ];
    let fixes = check(&shell, "--max-lag 6", &expected);
    assert!(!shell.run("ottla doctor --max-lag 6").contains('\x1b'));
    shell.check(
        &format!("{0} >/dev/null && {1} -y >/dev/null", fixes[1], fixes[1].replace("describe", "delete")),
        "",
    );
    member.close().unwrap();
    commit("slow\x1b[2J", [5, 5]);

    commit("ahead", [5, 9]);
    commit("late", [1, 4]);
    block_on(kafka.admin().delete_records([("orders", 0, ottla_client::admin::RecordsToDelete::All)]))
        .unwrap();
    broker.review_groups();
    let lost = "records-lost|late|[..]4 unread records[..]";
    let expected = [
        "offsets-deleted|late|partition 0 of topic orders|[..]",
        "offsets-past-end|ahead|partition 1 [..]",
        lost,
    ];
    for fix in &check(&shell, "", &expected)[..2] {
        shell.check(&format!("{fix} -y >/dev/null 2>&1"), "");
    }
    // The other partition has kept its offset.
    check(&shell, "--max-lag 0", &["lag-without-members|late|1 record behind[..]", lost]);
}

#[test]
fn a_watch_finds_restless_groups_of_both_protocols() {
    let (broker, shell) = broker_with_orders();
    let protocols = ["classic", "consumer"];
    let _calm = protocols.map(|it| join(&broker, &format!("calm-{it}"), it));
    thread::scope(|scope| {
        let expected = [
            "rebalancing|classic|at least [..] in 4 s|ottla group describe classic",
            "rebalancing|consumer|[..]",
        ];
        let doctor = scope.spawn(move || check(&shell, "--watch 4s", &expected));
        while !doctor.is_finished() {
            let members = protocols.map(|it| join(&broker, it, it));
            thread::sleep(Duration::from_millis(250));
            members.into_iter().for_each(|it| it.close().unwrap());
        }
    });
}

/// Compares the exit code and the findings, each as `code|subject|detail|command`. Returns their commands.
#[track_caller]
fn check(shell: &Shell, flags: &str, expected: &[&str]) -> Vec<String> {
    let output = shell.run(&format!("ottla doctor -o plain {flags}")).replace('\t', "|");
    let found: Vec<_> = output.lines().filter_map(|line| Some(line.split_once("|finding|")?.1)).collect();
    assert!(matches(&found.join("\n"), &expected.join("\n")), "{output}--- expected: {expected:#?}");
    assert_eq!(output.split_once("[exit ").map(|it| it.1), expected.first().map(|_| "6]\n"), "{output}");
    found.iter().map(|line| line.rsplit('|').next().unwrap().into()).collect()
}

fn three_brokers(replicas: i16) -> (Cluster, Shell) {
    let cluster = Cluster::builder().nodes(3).replication_factor(replicas).auto_create_topics(true).start();
    let shell = Shell::new(cluster.address(1));
    (cluster, shell)
}

/// The topic `orders` has two partitions of five records.
fn broker_with_orders() -> (TestBroker, Shell) {
    let broker = TestBroker::start(&["num.partitions=2"]);
    let shell = Shell::new(broker.address());
    shell.run("ottla topic create orders");
    let producer =
        Kafka::builder([broker.address().to_string()]).build().unwrap().producer().build().unwrap();
    for number in 0..10 {
        block_on(producer.send(Record::new("orders").partition(number % 2).value("tea"))).unwrap();
    }
    (broker, shell)
}

/// A member that has its partitions and commits nothing.
fn join(broker: &TestBroker, group: &str, protocol: &str) -> GroupConsumer {
    let address = broker.address().to_string();
    let properties =
        [("bootstrap.servers", &*address), ("group.protocol", protocol), ("auto.offset.reset", "earliest")];
    let consumer = Kafka::from_properties(properties).unwrap().build().unwrap().consumer();
    let mut member =
        consumer.group_id(group).auto_commit(false).subscribe(["orders"]).unwrap().into_blocking();
    member.recv_timeout(Duration::from_secs(30)).unwrap().unwrap();
    member
}

fn serve(answer: impl Fn(TcpStream) -> Option<()> + Copy + Send + 'static) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        listener.incoming().flatten().for_each(|it| drop(thread::spawn(move || answer(it))))
    });
    address
}

/// An old broker with a full disk and a failed one. If it names a controller, it has a quorum that never answers.
fn sick_broker(stream: TcpStream, controller_id: i32) -> Option<()> {
    let apis = [
        (ApiKey::FETCH, 8),
        (ApiKey::METADATA, 7),
        (ApiKey::API_VERSIONS, 3),
        (ApiKey::DESCRIBE_LOG_DIRS, 4),
    ];
    let apis = apis.into_iter().chain((controller_id >= 0).then_some((ApiKey::DESCRIBE_QUORUM, 0)));
    let api_keys = apis
        .map(|(api_key, max_version)| ApiVersion { api_key, max_version, ..Default::default() })
        .collect();
    let versions = ApiVersionsResponse { api_keys, ..Default::default() };

    let (host, port) = ("127.0.0.1".into(), stream.local_addr().ok()?.port().into());
    let brokers = vec![MetadataResponseBroker { node_id: 1, host, port, ..Default::default() }];
    let partition = |id| MetadataResponsePartition {
        partition_index: id - 1,
        leader_id: id,
        replica_nodes: vec![id],
        isr_nodes: vec![id],
        ..Default::default()
    };
    let name = Some("__consumer_offsets".into());
    let partitions = vec![partition(1), partition(2)];
    let topics = vec![MetadataResponseTopic { name, is_internal: true, partitions, ..Default::default() }];
    let metadata = MetadataResponse { brokers, controller_id, topics, ..Default::default() };

    let partitions = vec![DescribeLogDirsPartition { partition_size: 80 << 20, ..Default::default() }];
    let topics = vec![DescribeLogDirsTopic { name: "logs".into(), partitions, ..Default::default() }];
    let disk = |path: &str| DescribeLogDirsResult { log_dir: path.into(), ..Default::default() };
    let results = vec![
        DescribeLogDirsResult { topics, total_bytes: 100 << 20, usable_bytes: 4 << 20, ..disk("/a") },
        DescribeLogDirsResult { error_code: ErrorCode::KAFKA_STORAGE_ERROR, ..disk("/b") },
    ];
    let disks = DescribeLogDirsResponse { results, ..Default::default() };
    answer_all(stream, |out, api, id, version| match api {
        ApiKey::API_VERSIONS => encode_response(out, id, version, &versions).unwrap(),
        ApiKey::METADATA => encode_response(out, id, version, &metadata).unwrap(),
        ApiKey::DESCRIBE_LOG_DIRS => encode_response(out, id, version, &disks).unwrap(),
        _ => {}
    })
}

/// The address of broker 1. Every third connection that asks for that broker reaches another one of its cluster.
fn balanced_broker(stream: TcpStream) -> Option<()> {
    static QUESTIONS: AtomicUsize = AtomicUsize::new(0);
    let api = |(api_key, max_version)| ApiVersion { api_key, max_version, ..Default::default() };
    let api_keys = [(ApiKey::METADATA, 7), (ApiKey::API_VERSIONS, 5)].map(api).into();
    let versions = ApiVersionsResponse { api_keys, ..Default::default() };
    let refusal = ApiVersionsResponse { error_code: ErrorCode::REBOOTSTRAP_REQUIRED, ..Default::default() };
    let port = stream.local_addr().ok()?.port().into();
    let broker = MetadataResponseBroker { node_id: 1, host: "127.0.0.1".into(), port, ..Default::default() };
    let metadata =
        MetadataResponse { brokers: vec![broker], cluster_id: Some("shop".into()), ..Default::default() };
    answer_all(stream, |out, api, id, version| match api {
        ApiKey::API_VERSIONS if version == 5 && QUESTIONS.fetch_add(1, Ordering::Relaxed) % 3 == 2 => {
            encode_response(out, id, version, &refusal).unwrap()
        }
        ApiKey::API_VERSIONS => encode_response(out, id, version, &versions).unwrap(),
        ApiKey::METADATA => encode_response(out, id, version, &metadata).unwrap(),
        _ => {}
    })
}

/// `encode` gets the API, the correlation id and the version of each request.
fn answer_all(mut stream: TcpStream, encode: impl Fn(&mut Encoder, ApiKey, i32, i16)) -> Option<()> {
    loop {
        let mut length = [0; 4];
        stream.read_exact(&mut length).ok()?;
        let mut frame = Vec::new();
        (&stream).take(u32::from_be_bytes(length).into()).read_to_end(&mut frame).ok()?;
        let header = RequestFrame::decode(&frame.into()).ok()?.header;
        let out = &mut Encoder::new();
        encode(out, header.api_key, header.correlation_id, header.api_version);
        for piece in out.finish() {
            let Piece::Bytes(bytes) = piece else { return None };
            stream.write_all(&bytes).ok()?;
        }
    }
}

#[test]
fn a_refused_probe_leaves_the_broker_healthy() {
    let broker = TestBroker::start(&[]);
    Shell::new(broker.address()).check(
        "ottla topic create t --set order.view=view >/dev/null
         ottla doctor --probe view -o plain | grep -c probe-failed; ottla doctor | tail -1",
        "1\nAll is well.",
    );
}
