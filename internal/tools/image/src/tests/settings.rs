use super::{Setup, arguments};
use crate::{Entry, HealthPorts, server_file::USUAL_PATH};

#[test]
fn variables_override_the_mounted_file() {
    let variables = [
        "KAFKA_NUM_PARTITIONS=4",
        "KAFKA_A_B__C___D-E=x=\ny",
        "KAFKA_HEAP_OPTS=-Xmx1G",
        "KAFKA_PORT=tcp://a:1",
        "KAFKA_SERVICE_PORT=1",
    ];
    let mounted = "\u{feff}num.partitions=2\r\nadvertised.listeners = \\\r\n  PLAINTEXT://broker:9000";
    let started = Setup::new(&variables).file("/mnt/shared/config/server.properties", mounted).launch();
    assert_eq!(
        Vec::from_iter(started.file.lines().filter(|line| !line.starts_with('#'))),
        [
            "a.b_c-d-e=x=\\u000ay",
            "advertised.listeners=PLAINTEXT://broker:9000",
            "listeners=PLAINTEXT://0.0.0.0:9000",
            "node.id=1",
            "num.partitions=4"
        ]
    );
}

#[test]
fn a_start_forgets_the_generated_settings_and_keeps_the_users_own() {
    let mut setup = Setup::new(&["KAFKA_NUM_PARTITIONS=4"]);
    let appended = setup.launch().file + "log.retention.hours=5\n";
    setup.variables.pop();
    let setup = setup.file(USUAL_PATH, &appended);
    let started = setup.launch();
    assert_eq!([started.get("num.partitions"), started.get("log.retention.hours")], [None, Some("5")]);
    assert_eq!(setup.container().read(USUAL_PATH), Ok(appended));
}

#[test]
fn bitnamis_variables_become_settings() {
    let setup = Setup::new(&[
        "KAFKA_CFG_NODE_ID=0",
        "KAFKA_CFG_ADVERTISED_LISTENERS=PLAINTEXT://localhost:29092",
        "KAFKA_KRAFT_CLUSTER_ID=abc",
    ]);
    let started = setup.launch();
    assert_eq!([started.get("node.id"), started.get("listeners")], [Some("0"), Some("PLAINTEXT://:9092")]);
    assert_eq!(started.start.config.image.unwrap().cluster_id.unwrap(), "abc");

    let both = [
        "KAFKA_CFG_NUM_PARTITIONS=2",
        "KAFKA_NUM_PARTITIONS=3",
        "KAFKA_CFG_LOG_RETENTION_MS=-1",
        "KAFKA_LOG_RETENTION_MS=1",
    ];
    let started =
        setup.with(&both).with(&["KAFKA_CFG_LISTENERS=PLAINTEXT://:9092,CONTROLLER://:9093"]).launch();
    assert_eq!([started.get("num.partitions"), started.get("log.retention.ms")], [Some("3"), Some("-1")]);
    assert_eq!(started.start.ports, HealthPorts { controllers: vec![9093], is_redpanda: false });
}

#[test]
fn a_leftover_of_bitnami_deletes_no_records_in_a_file_for_apache() {
    let setup = Setup::new(&["KAFKA_PROCESS_ROLES=broker,controller", "KAFKA_CFG_LOG_RETENTION_HOURS=1"]);
    let started = setup.launch();
    assert_eq!(started.get("log.retention.hours"), None);
    assert!(started.warnings.contains("rename it to KAFKA_LOG_RETENTION_HOURS"));
    let setup = setup.with(&["KAFKA_CFG_LISTENERS=SSL://:9093"]);
    assert!(setup.launch().warnings.contains("although it concerns security"));
    let for_bitnami = setup.with(&["KAFKA_CFG_CONTROLLER_LISTENER_NAMES=CONTROLLER"]);
    for_bitnami.refuses(Entry::Launch, &["to KAFKA_CFG_PROCESS_ROLES"]);
}

#[test]
fn a_variable_that_the_original_ignores_stops_no_start() {
    let apache = "KAFKA_PROCESS_ROLES=broker,controller";
    let confluent = "KAFKA_ZOOKEEPER_CONNECT=zk:2181";
    let bitnami = "KAFKA_CFG_PROCESS_ROLES=broker,controller";
    for (image, variable) in [
        (apache, "KAFKA_SASL_ENABLED_MECHANISM=PLAIN"),
        (apache, "KAFKA_SASL_ENABLED_MECHANISMS=GSSAPI"),
        (apache, "KAFKA_LISTENER_NAME_GONE_SSL_CLIENT_AUTH=required"),
        (apache, "KAFKA_LOG_RETENTION_MS="),
        (apache, "KAFKA_MY_PATH=C:\\users"),
        (confluent, "KAFKA_BROKER_ID="),
        (confluent, "KAFKA_CFG_PROCESS_ROLES=broker"),
        (confluent, "KAFKA_CFG_NUM_PARTITIONS=many"),
        (confluent, "KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:1,2@b:1"),
        (bitnami, "KAFKA_AUTHORIZER_CLASS_NAME=my.Authorizer"),
        (bitnami, "KAFKA_COMPRESSION_TYPE=best"),
        (bitnami, "KAFKA_CFG_SSL_CLIENT_AUHT=required"),
    ] {
        let started = Setup::new(&[image, variable, "KAFKA_LOG_RETENTION_MINUTES=7"]).launch();
        let name = variable.split('=').next().unwrap();
        assert!(started.warnings.contains(&format!("the broker ignores {name},")), "{}", started.warnings);
        assert_eq!(started.get("log.retention.minutes"), Some("7"));
    }
    let two_ids = Setup::new(&[confluent, "KAFKA_BROKER_ID=1", "KAFKA_CFG_NODE_ID=0"]).launch();
    assert!(two_ids.warnings.contains("the broker ignores KAFKA_CFG_NODE_ID,"), "{}", two_ids.warnings);
    assert_eq!(two_ids.get("broker.id"), Some("1"));
    let leftovers =
        Setup::new(&["KAFKA_CFG_NODE_ID=1", "KAFKA_OPTS=-Djava.security.auth.login.config=/missing"]);
    let started = leftovers
        .with(&["RP_BOOTSTRAP_USER=ann:a"])
        .start(Entry::Redpanda(&arguments("--set enable_sasl=true")));
    assert_eq!(started.users(), ["plaintext ann:a"]);
}

#[test]
fn a_variable_that_counts_still_stops_the_start() {
    let sasl = "KAFKA_LISTENERS=SASL_PLAINTEXT://:9092";
    let bitnami = "KAFKA_CFG_NODE_ID=1";
    for (other, variable) in [
        (sasl, "KAFKA_SASL_ENABLED_MECHANISMS=GSSAPI"),
        ("KAFKA_LISTENERS=SSL://:9093", "KAFKA_SSL_CLIENT_AUTH="),
        (bitnami, "KAFKA_NUM_PARTITIONS=many"),
        (bitnami, "KAFKA_BUCKET_MAX_LAG_MS=soon"),
        ("KAFKA_ZOOKEEPER_CONNECT=zk:2181", "KAFKA_CFG_AUTHORIZER_CLASS_NAME=my.Authorizer"),
    ] {
        Setup::new(&[other, variable]).refuses(Entry::Launch, &[variable.split('=').next().unwrap()]);
    }
}

#[test]
fn wrong_entries_of_create_topics_are_left_out() {
    let config = Setup::new(&["KAFKA_CREATE_TOPICS=a:many:1,b.c:2:1,b_c:1:1,d e,f"]).launch().start.config;
    assert_eq!(Vec::from_iter(config.topics.iter().map(|it| &*it.name)), ["b.c", "f"]);
    assert_eq!(config.notes().filter(|it| it.contains("KAFKA_CREATE_TOPICS")).count(), 3);
}

#[test]
fn only_the_lines_of_an_init_script_override_the_variables() {
    let setup =
        Setup::new(&["KAFKA_NODE_ID=4", "KAFKA_NUM_PARTITIONS=4", "OTTLA_LINES_BEFORE_INIT_SCRIPT=1"]);
    let started = setup.file(USUAL_PATH, "node.id=2\nnum.partitions=2").launch();
    assert_eq!([started.get("node.id"), started.get("num.partitions")], [Some("4"), Some("2")]);
}

#[test]
fn wurstmeisters_commands_and_ports_give_the_address() {
    let setup = Setup::new(&[
        "KAFKA_ADVERTISED_HOST_NAME=_{HOSTNAME_COMMAND}",
        "HOSTNAME_COMMAND=echo kafka",
        "KAFKA_PORT=9094",
    ]);
    let started = setup.launch();
    assert_eq!(started.get("advertised.listeners"), Some("PLAINTEXT://kafka:9092,KAFKA_PORT://kafka:9094"));
    assert_eq!(started.get("listeners"), Some("PLAINTEXT://:9092,KAFKA_PORT://:9094"));
    setup.with(&["HOSTNAME_COMMAND=false"]).refuses(Entry::Launch, &["HOSTNAME_COMMAND failed"]);
}

#[test]
fn overrides_win_over_the_file_of_server_start() {
    let setup = Setup::new(&["KAFKA_NODE_ID=3"]).file("/my.conf", "node.id=4\nnum.partitions=2");
    let started = setup.start(Entry::ServerStart(&arguments(
        "/my.conf|--override|num.partitions=5|--override=log.dirs=/data",
    )));
    assert_eq!([started.get("node.id"), started.get("num.partitions")], [Some("4"), Some("5")]);
    assert_eq!(started.data, "/data");
    setup.refuses(
        Entry::ServerStart(&arguments("/missing|num.partitions=5")),
        &["cannot read /missing", "--override NAME=VALUE"],
    );
}

#[test]
fn redpandas_flags_may_share_an_argument_with_their_values() {
    let flags = "--smp 1|--overprovisioned|--kafka-addr in://0.0.0.0:9092,out://0.0.0.0:19092|--advertise-kafka-addr|in://panda|\
                 --advertise-kafka-addr=out://localhost:19092|--schema-registry-addr in://panda:8081,out://127.0.0.1:18081|\
                 --set redpanda.auto_create_topics_enabled=false|--set|redpanda.other=1|--rpc-addr panda|--seeds panda:33145";
    let started = Setup::new(&[]).start(Entry::Redpanda(&arguments(flags)));
    for (name, value) in [
        ("listeners", "in://0.0.0.0:9092,out://0.0.0.0:19092"),
        ("advertised.listeners", "in://panda:9092,out://localhost:19092"),
        ("registry.listen", ":8081,127.0.0.1:18081"),
        ("auto.create.topics.enable", "false"),
        ("node.id", "0"),
    ] {
        assert_eq!(started.get(name), Some(value));
    }
    assert_eq!(started.warnings, "Ottla ignores these properties of Redpanda: other");
    Setup::new(&[]).refuses(Entry::Redpanda(&arguments("--rpc-addr b|--seeds a")), &["names other nodes"]);
}

#[test]
fn only_a_new_broker_that_is_clearly_a_later_one_is_refused() {
    let broker = |id: i32, factor: i32| {
        let variables: [&str; 3] = [
            &format!("KAFKA_BROKER_ID={id}"),
            &format!("KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR={factor}"),
            "KAFKA_ZOOKEEPER_CONNECT=zk:2181",
        ];
        Setup::new(&variables)
    };
    for id in [2, 3, 102] {
        broker(id, 3).refuses(Entry::Launch, &["one of several brokers"]);
    }
    let with_data = broker(2, 3).file("/var/lib/kafka/data/state.db", "");
    for setup in [broker(2, 1), broker(1, 3), broker(-1, 3), broker(1001, 3), with_data] {
        assert!(setup.launch().warnings.contains("do not share their topics"));
    }
}

#[test]
fn all_refused_settings_are_reported_at_once_by_their_variables() {
    let setup = Setup::new(&[
        "KAFKA_AUTHORIZER_CLASS_NAME=my.Authorizer",
        "KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:1,2@b:1",
        "KAFKA_NUM_PARTITIONS=many",
        "KAFKA_PRINCIPAL_BUILDER_CLASS=my.Builder",
        "KAFKA_SASL_ENABLED_MECHANISMS=GSSAPI",
        "KAFKA_LISTENERS=UNMAPPED://:9092",
    ]);
    let names = Vec::from_iter(setup.variables[1..].iter().map(|(name, _)| name.clone()));
    let setup = setup.with(&["KAFKA_ADVERTISED_LISTENERS=UNMAPPED://a:9092"]);
    setup.refuses(Entry::Launch, &Vec::from_iter(names.iter().map(String::as_str)));
    assert!(!setup.container().has(USUAL_PATH));
}

#[test]
fn confluent_locals_listener_needs_no_protocol() {
    let started = Setup::new(&["KAFKA_LISTENERS=PLAINTEXT_HOST://:9092"]).launch();
    assert_eq!(started.get("listener.security.protocol.map"), Some("PLAINTEXT_HOST:PLAINTEXT"));
}

#[test]
fn an_unmarked_file_in_a_volume_is_read() {
    let started = Setup::new(&[]).mount("/opt/kafka/config").file(USUAL_PATH, "num.partitions=2").launch();
    assert_eq!(started.get("num.partitions"), Some("2"));
}
