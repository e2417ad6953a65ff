//! The result of defaults, files, variables and flags, and which of them wins.

use super::*;

#[test]
fn without_flags_and_file_the_defaults_apply() {
    let config = load(&Flags::default(), &Fake::default()).unwrap();
    assert_eq!(config.data, Path::new("ottla-data"));
    assert_eq!(addresses(&config), ["127.0.0.1:9092", "[::1]:9092"]);
    assert_eq!(config.listeners.iter().map(|it| it.optional).collect::<Vec<_>>(), [false, true]);
    assert_eq!(config.advertise, []);
    assert_eq!(config.settings, BrokerSettings::default());
}

#[test]
fn the_file_can_set_everything() {
    let config = load_file(
        r#"
            data = "/var/lib/ottla"
            listen = ["127.0.0.1:0", "both:9093"]
            advertise = "broker.example.com:9092"
            memory = "64MiB"
            "auto.create.topics.enable" = false
            'num.partitions' = 1_0
            "log.retention.bytes" = 0x10
            "log.message.timestamp.type" = "LogAppendTime"
        "#,
        |_| {},
    )
    .unwrap();
    assert_eq!(config.data, Path::new("/var/lib/ottla"));
    assert_eq!(addresses(&config), ["127.0.0.1:0", "127.0.0.1:9093", "[::1]:9093"]);
    assert_eq!(config.advertise[0].to_string(), "broker.example.com:9092");
    assert_eq!(config.settings.memory_budget, 64 << 20);
    assert!(!config.settings.auto_create_topics);
    assert_eq!(config.settings.num_partitions, 10);
    assert_eq!(config.settings.given("log.retention.bytes").unwrap().to_string(), "16");
    assert_eq!(config.settings.given("log.message.timestamp.type").unwrap().to_string(), "LogAppendTime");
}

#[test]
fn names_without_quotes_are_accepted_if_unambiguous() {
    let file = "num.partitions = 3\nlog.segment.bytes = 2000000\n\
                [log.retention]\nbytes = 7\ncheck.interval.ms = 8\n";
    let settings = load_file(file, |_| {}).unwrap().settings;
    assert_eq!(settings.num_partitions, 3);
    assert_eq!(settings.given("log.segment.bytes").unwrap().to_string(), "2000000");
    assert_eq!(settings.given("log.retention.bytes").unwrap().to_string(), "7");
    assert_eq!(settings.retention_check_interval.as_millis(), 8);
}

#[test]
fn flags_override_the_file() {
    let file = r#"
        data = "of-file"
        listen = ["127.0.0.1:1", "127.0.0.1:2"]
        advertise = "file:1"
        memory = "64MiB"
        "num.partitions" = 3
        "broker.id" = 3
    "#;
    let config = load_file(file, |args| {
        args.data = Some("of-flag".into());
        args.listen = vec!["[::1]:0".into()];
        args.advertise = Some("flag:1".into());
        args.memory = Some("1GiB".into());
        args.set = vec!["node.id=4".into()];
    })
    .unwrap();
    assert_eq!(config.data, Path::new("of-flag"));
    assert_eq!(addresses(&config), ["[::1]:0"]);
    assert_eq!(config.advertise[0].to_string(), "flag:1");
    assert_eq!(config.settings.memory_budget, 1 << 30);
    assert_eq!(config.settings.num_partitions, 3);
    assert_eq!(config.settings.node_id, 4);
}

#[test]
fn the_machine_resolves_addresses() {
    let localhost = HostPort { host: "127.0.0.1".into(), port: 0 };
    assert_eq!(Machine.addresses(&localhost).unwrap(), [SocketAddr::from((Ipv4Addr::LOCALHOST, 0))]);
}

#[test]
fn the_file_can_declare_topics() {
    let config = load_file(
        "topics.plain = {}\n\
         [topics.orders]\npartitions = 6\nretention.ms = 1_000\n\"cleanup.policy\" = \"compact, delete\"\n\
         [topics.\"orders.eu\"]\n[topics.\"orders.eu\".segment]\nbytes = 2000000\n",
        |_| {},
    );
    let requests: Vec<_> = config.unwrap().topics.iter().map(DeclaredTopic::request).collect();
    let shown: Vec<_> = requests.iter().map(|it| (&*it.name, it.partitions, it.settings.clone())).collect();
    let setting = |name: &str, value: &str| (name.to_owned(), Some(value.to_owned()));
    assert_eq!(
        shown,
        [
            ("plain", None, vec![]),
            (
                "orders",
                Some(6),
                vec![setting("cleanup.policy", "compact,delete"), setting("retention.ms", "1000")],
            ),
            ("orders.eu", None, vec![setting("segment.bytes", "2000000")]),
        ]
    );
}

#[test]
fn variables_override_the_file_and_flags_override_both() {
    let mut machine = Fake::with_variables(&[
        ("OTTLA_SET_LOG_RETENTION_HOURS", "24"),
        ("OTTLA_SET_NUM_PARTITIONS", "4"),
        ("OTTLA_SET_BROKER_ID", "7"),
        ("OTTLA_SET_MEMORY", "64MiB"),
        ("OTTLA_SET_DATA", "of-variable"),
        ("OTTLA_SET_LISTEN", "127.0.0.1:1, 127.0.0.1:2"),
        ("OTTLA_SET_ADVERTISE", "variable:1"),
        ("OTTLA_LOG", "debug"),
        ("ottla_set_nothing", "1"),
    ]);
    machine.file =
        Some(b"log.retention.hours = 3\nnode.id = 3\nmax.connections = 3\ndata = 'of-file'".to_vec());
    let args = flags(|args| {
        args.config = Some("ottla.toml".into());
        args.set = vec!["num.partitions=5".into()];
    });
    let config = load(&args, &machine).unwrap();
    assert_eq!(config.settings.given("log.retention.hours").unwrap().to_string(), "24");
    assert_eq!((config.settings.num_partitions, config.settings.node_id), (5, 7));
    assert_eq!((config.settings.max_connections, config.settings.memory_budget), (3, 64 << 20));
    assert_eq!(config.data, Path::new("of-variable"));
    assert_eq!(addresses(&config), ["127.0.0.1:1", "127.0.0.1:2"]);
    assert_eq!(config.advertise[0].to_string(), "variable:1");
}

#[test]
fn a_file_works_in_every_form_in_which_editors_save_it() {
    let text = "# Größe\r\n\"num.partitions\" = 3\r\n[topics.orders]\r\npartitions = 6\r\n";
    let utf16 =
        |bytes: fn(u16) -> [u8; 2]| format!("\u{feff}{text}").encode_utf16().flat_map(bytes).collect();
    for bytes in [
        text.replace('\r', "").into_bytes(),
        text.into(),
        format!("\u{feff}{text}").into(),
        utf16(u16::to_le_bytes),
        utf16(u16::to_be_bytes),
    ] {
        let args = flags(|args| args.config = Some("ottla.toml".into()));
        let config = load(&args, &Fake::with_file(&bytes)).unwrap();
        assert_eq!((config.settings.num_partitions, config.topics.len()), (3, 1), "{bytes:?}");
        assert_eq!(config.topics[0].place.to_string(), "ottla.toml:3", "{bytes:?}");
    }
}

#[test]
fn a_file_may_be_larger_than_a_mebibyte() {
    let file = format!("#{}\nnum.partitions = 3", " ".repeat(1 << 20));
    assert_eq!(load_file(&file, |_| {}).unwrap().settings.num_partitions, 3);
}

#[test]
fn every_ipv4_and_ipv6_interface_can_be_used_on_one_port() {
    let config = load_file("listen = ['0.0.0.0:9092', '[::]:9092', '[::]:9093']", |_| {}).unwrap();
    let optional: Vec<bool> = config.listeners.iter().map(|listener| listener.optional).collect();
    // Not every host has IPv6.
    assert_eq!(optional, [false, true, false]);
}

#[test]
fn values_may_have_units_arrays_and_a_tilde() {
    let file = r#"
        data = "~/data"
        memory = "512MB"
        listeners = ["SASL_SSL://127.0.0.1:1", "127.0.0.1:2"]
        advertise = ["SASL_SSL://a:1", "PLAINTEXT://a:2"]
        super.users = ["User:CN=a b,O=c", "User:d"]
        http.hosts = ["a.lan", "b.lan"]
        mqtt.websocket.origins = ["https://a.lan:8443", "b.lan"]
        ssl.keystore.location = "~/broker.pem"
        log.retention.hours = "30d"
        listener.name.sasl_ssl.sasl.enabled.mechanisms = ["PLAIN", "SCRAM-SHA-512"]
        listener.name.sasl_ssl.connections.max.reauth.ms = "1h"
        [topics.orders]
        retention.ms = "7d"
        retention.bytes = "1GiB"
        cleanup.policy = ["compact", "delete"]
    "#;
    let config = load_file(file, |args| args.set = vec!["wal.max=1G".into()]).unwrap();
    let settings = &config.settings;
    // For a user without a home directory, the paths stay as they are.
    let home = env::home_dir().unwrap_or_else(|| "~".into());
    let given = |name| settings.given(name).unwrap().to_string();
    assert_eq!(config.data, home.join("data"));
    assert_eq!(Path::new(&given("ssl.keystore.location")), home.join("broker.pem"));
    assert_eq!((settings.memory_budget, settings.wal_max), (512 << 20, Some(1 << 30)));
    assert_eq!((config.listeners.len(), config.advertise.len()), (2, 2));
    assert_eq!(settings.super_users, ["User:CN=a b,O=c", "User:d"]);
    assert_eq!(settings.http.hosts, ["a.lan", "b.lan"]);
    assert_eq!(settings.mqtt.origins, ["https://a.lan:8443", "b.lan"]);
    assert_eq!(given("log.retention.hours"), "720");
    let own = config.settings_of("SASL_SSL").unwrap();
    assert_eq!(own.sasl_mechanisms, ["PLAIN", "SCRAM-SHA-512"]);
    assert_eq!(own.session.unwrap().as_secs(), 3600);
    let topic = config.topics[0].settings.to_stored();
    assert_eq!(Vec::from_iter(topic.values()), ["compact,delete", "1073741824", "604800000"]);
    assert_eq!(config.warnings(), [""; 0]);
    assert!(shown(&config).contains(r#""connections.max.reauth.ms" = 3600000"#));
}
