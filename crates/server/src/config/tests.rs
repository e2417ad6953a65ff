//! Tests of the configuration: its result for flags and files, and its error messages.

use std::{
    ffi::OsStr,
    fs,
    net::{Ipv4Addr, Ipv6Addr},
    os::unix::ffi::OsStrExt,
};

use ottla_engine::settings::describe_broker;
use proptest::{collection::vec, prelude::*, sample::select};

use super::*;

/// A machine with one file, variables, and one host name, `both`, which has two addresses.
#[derive(Default)]
struct Fake {
    file: Option<Vec<u8>>,
    variables: Vec<(OsString, OsString)>,
}

impl Fake {
    fn with_file(content: impl AsRef<[u8]>) -> Self {
        Self { file: Some(content.as_ref().to_vec()), ..Self::default() }
    }

    fn with_variables(variables: &[(&str, &str)]) -> Self {
        let variables = variables.iter().map(|(name, value)| (name.into(), value.into()));
        Self { variables: variables.collect(), ..Self::default() }
    }
}

impl Host for Fake {
    fn read(&self, _: &Path, most: usize) -> io::Result<Vec<u8>> {
        let file = self.file.as_ref().ok_or(io::ErrorKind::NotFound)?;
        Ok(file[..most.min(file.len())].to_vec())
    }

    fn variables(&self) -> Vec<(OsString, OsString)> {
        self.variables.clone()
    }

    fn addresses(&self, host: &HostPort) -> io::Result<Vec<SocketAddr>> {
        if host.host == "both" {
            return Ok(vec![
                (Ipv4Addr::LOCALHOST, host.port).into(),
                (Ipv6Addr::LOCALHOST, host.port).into(),
                (Ipv4Addr::LOCALHOST, host.port).into(),
            ]);
        }
        let address = host.host.parse().map_err(|_| io::Error::other("no such host"))?;
        Ok(vec![SocketAddr::new(address, host.port)])
    }
}

fn flags(change: impl FnOnce(&mut Flags)) -> Flags {
    let mut args = Flags::default();
    change(&mut args);
    args
}

/// Loads `file` together with flags.
fn load_file(file: &str, change: impl FnOnce(&mut Flags)) -> Result<Config, ConfigError> {
    let mut args = flags(change);
    args.config = Some("ottla.toml".into());
    load(&args, &Fake::with_file(file))
}

fn fault_of_file(file: &str) -> String {
    load_file(file, |_| {}).unwrap_err().to_string()
}

fn fault_of_flags(change: impl FnOnce(&mut Flags)) -> String {
    load(&flags(change), &Fake::default()).unwrap_err().to_string()
}

fn addresses(config: &Config) -> Vec<String> {
    config.listeners.iter().map(|listener| listener.address.to_string()).collect()
}

#[test]
fn a_broker_of_a_cluster_notes_its_lower_limit_for_batches() {
    let config = load_file("", |args| {
        args.cluster = Some("postgres://127.0.0.1/unused".into());
        args.set = vec!["message.max.bytes=50000000".into()];
    });
    assert_eq!(
        Vec::from_iter(config.unwrap().notes()),
        ["message.max.bytes is 50000000, but this memory.budget limits batches to 33554432 bytes"]
    );
}

#[test]
fn a_broker_of_a_cluster_notes_that_it_ignores_a_data_directory() {
    let join = |args: &mut Flags| args.cluster = Some("postgres://127.0.0.1/unused".into());
    let notes =
        |config: Config| Vec::from_iter(config.notes().filter(|it| it.contains("data has no effect")));
    let [note] = &notes(load_file("data = 'd'", join).unwrap())[..] else { panic!("not one note") };
    assert!(note.starts_with("ottla.toml:1: "), "{note}");
    let image = Fake::with_variables(&[("OTTLA_IMAGE", "inside-ottla")]);
    for config in [load_file("data = 'd'", |_| {}), load_file("", join), load(&flags(join), &image)] {
        assert_eq!(notes(config.unwrap()), [""; 0]);
    }
}

#[test]
fn a_secured_broker_takes_mqtt_passwords_in_clear_text_only_with_a_protocol() {
    let load = |file, mqtt: &str| load_file(file, |args| args.mqtt = vec![mqtt.into()]);
    let secured = "listen = 'SASL_SSL://:9092'";
    for (file, mqtt) in [
        (secured, "0.0.0.0:1883"),
        ("", "SASL_SSL://:8883,0.0.0.0:1883"),
        ("listen = 'SSL://:9092'\n'listener.name.ssl.ssl.client.auth' = 'required'", "0.0.0.0:1883"),
        (
            "'authorizer.class.name' = 'org.apache.kafka.metadata.authorizer.StandardAuthorizer'",
            "0.0.0.0:1883",
        ),
    ] {
        let fault = load(file, mqtt).unwrap_err().to_string();
        assert!(fault.starts_with("--mqtt: ") && fault.contains(" PLAINTEXT://0.0.0.0:1883 "), "{fault}");
    }
    for mqtt in ["PLAINTEXT://0.0.0.0:1883", "SASL_PLAINTEXT://:1883", "127.0.0.1:1883", "both:1883", "off"] {
        load(secured, mqtt).unwrap();
    }
    load("listen = 'SSL://:9092'", "0.0.0.0:1883").unwrap();
}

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
fn errors_in_the_file_name_the_line() {
    for (file, fault) in [
        (
            "data = \"d\"\n\n\"auto.crate.topics.enable\" = true\n",
            "ottla.toml:3: unknown broker setting \"auto.crate.topics.enable\"; did you mean \
             auto.create.topics.enable?",
        ),
        (
            "port = 9092",
            "ottla.toml:1: Ottla does not have Kafka's setting port: set the address with --listen HOST:PORT, or with listen in the file",
        ),
        (
            "\"log.dirs\" = \"/data\"",
            "ottla.toml:1: Ottla does not have Kafka's setting log.dirs: set the data directory with --data DIR, or with data in the file",
        ),
        ("[advertised]\nlisteners = \"SSL://a:9092\"", "ottla.toml:2: there is no listener \"SSL\""),
        (
            "listeners = \"INSIDE://a:1\"",
            "ottla.toml:1: the listener \"INSIDE\" has no protocol: name it after one of PLAINTEXT, SSL, SASL_PLAINTEXT and \
             SASL_SSL, or set listener.security.protocol.map to INSIDE:SASL_SSL, for example",
        ),
        ("lisen = \"a:1\"", "ottla.toml:1: unknown broker setting \"lisen\"; did you mean listen?"),
        (
            "\n\"segment.bytes\" = 1",
            "ottla.toml:2: unknown broker setting \"segment.bytes\"; did you mean log.segment.bytes?",
        ),
        (
            "\"num.partitions\" = 0",
            "ottla.toml:1: invalid value \"0\" for num.partitions: must be at least 1",
        ),
        (
            "\"num.partitions\" = 1.5",
            "ottla.toml:1: invalid value \"1.5\" for num.partitions: must be a whole number, without a unit",
        ),
        (
            "[log]\n\"segment.bytes\" = \"1d\"",
            "ottla.toml:2: invalid value \"1d\" for log.segment.bytes: must be a size, as in 268435456, 256MiB or 1GiB",
        ),
        (
            "\"num.partitions\" = [1]",
            "ottla.toml:1: num.partitions must be a string, a number or a boolean, not array",
        ),
        (
            "memory = \"16MiB\"",
            "ottla.toml:1: invalid value \"16MiB\" for memory.budget: must be at least 33554432 (32 MiB)",
        ),
        (
            "memory = \"64MiB\"\n\"memory.budget\" = \"64MiB\"",
            "ottla.toml:2: memory.budget is set twice, first by ottla.toml:1; set it once",
        ),
        (
            "listen = [\n  \"127.0.0.1:9092\",\n  \"127.0.0.1\",\n]",
            "ottla.toml:3: \"127.0.0.1\" has no port: write HOST:PORT, as in 127.0.0.1:9092",
        ),
        ("topics = 3", "ottla.toml:1: topics are declared as tables: [topics.NAME]"),
        ("[[topics]]\nname = \"a\"", "ottla.toml:1: topics are declared as tables: [topics.NAME]"),
        (
            "[topics]\norders = 6",
            "ottla.toml:2: a topic is declared as a table: [topics.orders], then partitions = 6",
        ),
        (
            "[topics.\"a b\"]",
            "ottla.toml:1: a topic name can only contain ASCII letters and digits, '.', '_' and '-'",
        ),
        (
            "[topics.orders]\n\npartitions = 0",
            "ottla.toml:3: invalid value \"0\" for partitions: must be from 1 to 200000",
        ),
        (
            "[topics.orders]\nretention.ms = -2",
            "ottla.toml:2: invalid value \"-2\" for retention.ms: must be at least -1",
        ),
        (
            "[topics.orders]\nretention.mss = 1",
            "ottla.toml:2: unknown topic setting \"retention.mss\"; did you mean retention.ms?",
        ),
        (
            "[topics.orders]\n\"retention.ms\" = 1\nretention.ms = 1",
            "ottla.toml:3: retention.ms is set twice, first by ottla.toml:2; set it once",
        ),
        (
            "\n[topics.orders]\nmax.compaction.lag.ms = 5\nmin.compaction.lag.ms = 10",
            "ottla.toml:2: min.compaction.lag.ms (10) must be at most max.compaction.lag.ms (5)",
        ),
        (
            "[topics.orders.eu]\npartitions = 6",
            "ottla.toml:2: unknown topic setting \"eu.partitions\"; if the topic's name is orders.eu, put it in \
             quotes: [topics.\"orders.eu\"]",
        ),
        (
            "[topics.orders.eu]",
            "ottla.toml:1: the topic orders has an empty table eu; if the topic's name is orders.eu, put it in \
             quotes: [topics.\"orders.eu\"]",
        ),
        (
            "[topics.orders_eu]\n[topics.\"orders.eu\"]",
            "ottla.toml:2: topic 'orders.eu' collides with topic 'orders_eu': '.' and '_' are treated as equal",
        ),
        ("listen = []", "ottla.toml:1: listen is empty: add an address, or remove it to use the default"),
        ("data = \"\"", "ottla.toml:1: the name of the data directory is empty"),
    ] {
        assert_eq!(fault_of_file(file), fault, "{file}");
    }
}

#[test]
fn invalid_toml_is_reported_with_its_line_and_advice() {
    let quote = |name: &str| format!("; put the name in quotes: \"{name}\"");
    for (file, line, advice) in [
        ("data = \"d\"\nmemory = 64MiB\n", 2, "; put a value with a unit in quotes: \"64MiB\"".into()),
        ("[topics.a]\nretention.ms = 7d # a week\n", 2, "; put a value with a unit in quotes: \"7d\"".into()),
        ("max.connections = 1\nmax.connections.per.ip = 2\n", 2, quote("max.connections.per.ip")),
        ("max.connections.per.ip = 2\nmax.connections = 1\n", 2, quote("max.connections")),
        ("node.id = 1\nnode.id = 1\n", 2, String::new()),
        ("data = “d”", 1, "; the line has “: type a plain quote instead".into()),
        ("memory\u{a0}= 1", 1, "; the line has a no-break space: type a space instead".into()),
    ] {
        let fault = fault_of_file(file);
        assert!(fault.starts_with(&format!("ottla.toml:{line}: ")), "{fault}");
        assert_eq!(fault.find(';').map_or("", |at| &fault[at..]), advice, "{fault}");
    }
    let args = flags(|args| args.config = Some("kafka.conf".into()));
    let fault = load(&args, &Fake::with_file("log.dirs=/data")).unwrap_err().to_string();
    assert!(
        fault.ends_with("; if this is a file of Apache Kafka, give it a name that ends in .properties"),
        "{fault}"
    );
}

#[test]
fn errors_in_flags_name_the_flag() {
    let set = |assignment: &str| {
        let assignment = assignment.to_owned();
        fault_of_flags(|args| args.set = vec![assignment])
    };
    assert_eq!(
        set("num.partition=3"),
        "--set: unknown broker setting \"num.partition\"; did you mean num.partitions?"
    );
    assert_eq!(set("num.partitions"), "--set: \"num.partitions\" has no value: write NAME=VALUE");
    assert_eq!(
        set("strict.replication=yes"),
        "--set: invalid value \"yes\" for strict.replication: must be true or false"
    );
    assert_eq!(
        fault_of_flags(|args| args.memory = Some("lots".into())),
        "--memory: invalid value \"lots\" for memory.budget: must be a size, as in 268435456, 256MiB or 1GiB",
    );
    assert_eq!(
        fault_of_flags(|args| {
            args.memory = Some("64MiB".into());
            args.set = vec!["memory.budget=64MiB".into()];
        }),
        "--set: memory.budget is set twice, first by --memory; set it once",
    );
    assert_eq!(
        fault_of_flags(|args| args.listen = vec!["nowhere:9092".into()]),
        "--listen: cannot resolve nowhere: no such host",
    );
    assert_eq!(
        fault_of_flags(|args| args.advertise = Some("0.0.0.0:9092".into())),
        "--advertise: clients cannot connect to 0.0.0.0:9092: advertise an address and port that they can reach",
    );
    assert_eq!(
        fault_of_flags(|args| args.config = Some("missing.toml".into())),
        "--config: cannot read missing.toml: entity not found",
    );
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
fn errors_in_variables_name_the_variable() {
    let fault = |variables: Vec<(OsString, OsString)>| {
        let machine = Fake { variables, ..Fake::default() };
        load(&Flags::default(), &machine).unwrap_err().to_string()
    };
    for (name, value, expected) in [
        (
            "OTTLA_SET_LOG_RETENTION_HOUR",
            "24",
            "OTTLA_SET_LOG_RETENTION_HOUR: unknown broker setting \"log.retention.hour\"; did you mean \
             log.retention.hours?",
        ),
        (
            "OTTLA_SET_NUM_PARTITIONS",
            "",
            "OTTLA_SET_NUM_PARTITIONS: invalid value \"\" for num.partitions: must be a whole number, without a unit",
        ),
        (
            "OTTLA_SET_LISTEN",
            "127.0.0.1:1,127.0.0.1",
            "OTTLA_SET_LISTEN: \"127.0.0.1\" has no port: write HOST:PORT, as in 127.0.0.1:9092",
        ),
        (
            "OTTLA_SET_LOG_DIRS",
            "/data",
            "OTTLA_SET_LOG_DIRS: Ottla does not have Kafka's setting log.dirs: set the data directory with --data \
             DIR, or with data in the file",
        ),
    ] {
        assert_eq!(fault(vec![(name.into(), value.into())]), expected);
    }
    let not_utf8 = || OsStr::from_bytes(b"a\xff").to_owned();
    assert_eq!(
        fault(vec![("OTTLA_SET_DATA".into(), not_utf8())]),
        "OTTLA_SET_DATA: the name or the value of this variable is not UTF-8",
    );
    let other = Fake { variables: vec![("OTHER".into(), not_utf8())], ..Fake::default() };
    assert!(load(&Flags::default(), &other).is_ok());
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
fn a_file_that_cannot_be_read_is_refused_with_the_reason() {
    let fault = |content: Vec<u8>| {
        let args = flags(|args| args.config = Some("ottla.toml".into()));
        load(&args, &Fake::with_file(content)).unwrap_err().to_string()
    };
    assert_eq!(
        fault(b"data = \"d\"\n# caf\xe9\n".to_vec()),
        "ottla.toml:2: this line is not UTF-8, but perhaps Latin-1 or Windows-1252: save the file as UTF-8",
    );
    assert_eq!(
        fault(vec![b'#'; FILE_BYTES_MAX + 1]),
        "--config: cannot read ottla.toml: it is larger than 64 MiB, which is the limit for such a file"
    );
    let directory = load(&flags(|args| args.config = Some("src".into())), &Machine).unwrap_err();
    assert_eq!(directory.to_string(), "--config: cannot read src: it is a directory");
}

#[test]
fn every_ipv4_and_ipv6_interface_can_be_used_on_one_port() {
    let config = load_file("listen = ['0.0.0.0:9092', '[::]:9092', '[::]:9093']", |_| {}).unwrap();
    let optional: Vec<bool> = config.listeners.iter().map(|listener| listener.optional).collect();
    // Not every host has IPv6.
    assert_eq!(optional, [false, true, false]);
}

fn shown(config: &Config) -> String {
    let mut out = Vec::new();
    show(config, &mut out).unwrap();
    String::from_utf8(out).unwrap()
}

#[test]
fn the_shown_settings_are_up_to_date() {
    let mut machine = Fake::with_variables(&[("OTTLA_SET_LOG_RETENTION_HOURS", "24")]);
    machine.file = Some(
        b"data = 'a \"b\"'\nlisten = [\n  'both:9092',\n  '127.0.0.1:0'\n]\nwal.max = '1GiB'\n\
          message.max.bytes = 90000000\nmin.insync.replicas = 2\n\n\
          [topics.'orders.eu']\nretention.ms = 1000\ncleanup.policy = 'compact, delete'\n\
          [topics.orders]\npartitions = 6"
            .to_vec(),
    );
    let args = flags(|args| {
        args.config = Some("ottla.toml".into());
        args.advertise = Some("a:1".into());
        args.set = vec!["num.partitions=3".into()];
    });
    let shown = shown(&load(&args, &machine).unwrap());
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/config/shown-config.txt");
    if env::var_os("UPDATE_DOCS").is_some() {
        fs::write(&path, &shown).unwrap();
    }
    let expected = fs::read_to_string(&path).unwrap();
    assert!(
        shown == expected,
        "differs from {}; if that is right, run UPDATE_DOCS=1 cargo test -p ottla-server settings:\n{shown}",
        path.display(),
    );
}

#[test]
fn the_shown_configuration_is_a_file_with_the_same_meaning() {
    for file in [
        "",
        "data = \"a\\\"\\n\\\\b\"\nadvertise = '[::1]:3'\nwal.max = '1GiB'\n[topics.'a.b']\npartitions = 2\nsegment.ms = 5",
    ] {
        let config = load_file(file, |_| {}).unwrap();
        let again = load_file(&shown(&config), |_| {}).unwrap();
        assert_eq!(
            (&again.data, &again.listen, &again.advertise),
            (&config.data, &config.listen, &config.advertise)
        );
        let effective = |config: &Config| -> Vec<_> {
            describe_broker(&config.settings).map(|it| (it.name, it.value)).collect()
        };
        assert_eq!(effective(&again), effective(&config));
        let topics = |config: &Config| -> Vec<_> {
            let topics = config.topics.iter();
            topics
                .map(|it| (it.name.clone(), it.partitions.as_ref().map(|it| it.value), it.settings.clone()))
                .collect()
        };
        assert_eq!(topics(&again), topics(&config));
    }
}

/// Pieces of both formats, valid and invalid.
const PIECES: [&str; 49] = [
    "\n[topics.orders]\n",
    "\n[topics.'a.b']\n",
    "\npartitions = 3\n",
    "\nretention.ms = 5\n",
    "\nnum.partitions = 3\n",
    "\nnode.id=3\n",
    "\ndata = '\u{7}\\ \"'\n",
    "\nlisten = ['127.0.0.1:1', '[::]:0']\n",
    "\nlisteners=PLAINTEXT://127.0.0.1:1,A://:1\n",
    "topics",
    "orders",
    ".",
    "\"",
    "'",
    "=",
    "[",
    "]",
    "{",
    "}",
    "\n",
    "\r\n",
    " ",
    ",",
    "#",
    "1",
    "-1",
    "partitions",
    "retention.ms",
    "num.partitions",
    "listen",
    "127.0.0.1:9092",
    "listeners",
    "PLAINTEXT://",
    ":9092",
    "advertised.listeners",
    "SSL",
    "\\",
    "\\u00e9",
    "é",
    "“",
    "\u{a0}",
    "\u{feff}",
    "\0",
    "log.dirs",
    "log.cleanup.policy",
    "compact",
    "true",
    "data",
    "memory",
];

proptest! {
    #![proptest_config(proptest::test_runner::Config::with_cases(ottla_sweep::sample_or_full(8, 32)))]

    #[test]
    fn any_file_is_read_or_refused_with_a_line(
        pieces in vec(select(&PIECES[..]), 0..30),
        bytes in vec(any::<u8>(), 0..4),
        name in select(vec!["ottla.toml", "server.properties"]),
    ) {
        let args = flags(|args| args.config = Some(name.into()));
        let content = [pieces.concat().as_bytes(), &bytes].concat();
        match load(&args, &Fake::with_file(&content)) {
            Ok(config) => prop_assert!(load_file(&shown(&config), |_| {}).is_ok(), "{}", shown(&config)),
            Err(error) => {
                let place = error.to_string();
                let line = place.strip_prefix(&format!("{name}:")).and_then(|rest| rest.split(':').next());
                let line = line.and_then(|line| line.parse::<usize>().ok());
                prop_assert!(line.is_some_and(|line| line > 0 && line <= 1 + content.len()), "{}", error);
            }
        }
    }
}

#[test]
fn no_security_setting_is_dropped_in_silence() {
    assert!(
        fault_of_file("listener.name.typo.ssl.client.auth = 'required'").contains("no listener \"typo\"")
    );
    assert!(fault_of_file("[topics.a]\nsuper.users = 'User:a'").contains("is a broker setting"));
    let unclear = fault_of_file("listeners = '127.0.0.1:1,SSL://127.0.0.1:2'\nadvertise = 'a:2'");
    assert!(unclear.ends_with("SSL://a:2"), "{unclear}");
    let same_port = fault_of_file("listeners = 'PLAINTEXT://127.0.0.1:1,SASL_SSL://127.0.0.1:1'");
    assert!(same_port.contains("have the same address"), "{same_port}");
    let file = "listen = ['SASL_SSL://127.0.0.1:1', '127.0.0.1:2']\nssl.truststore.certificates = 'of all'\n\
                [listener.name]\nsasl_ssl.ssl.truststore.location = 'own'\n\
                sasl_ssl.scram-sha-512.connections.max.reauth.ms = 1000\nplaintext.ssl.client.auth = 'required'";
    let config = load_file(file, |_| {}).unwrap();
    let own = config.settings_of("SASL_SSL").unwrap();
    assert_eq!(own.given("ssl.truststore.certificates").unwrap().to_string(), "");
    assert_eq!(own.session.unwrap().as_millis(), 1000);
    assert_eq!(
        config.notes,
        ["listener.name.plaintext.ssl.client.auth has no effect: the listener has no TLS"]
    );
}

#[test]
fn misplaced_secrets_are_refused_and_not_repeated() {
    for set in [
        "admin.password:swordfish",
        "ssl.key.location=-----BEGIN swordfish",
        "sasl.oauthbearer.jwks.endpoint.url=https://a:swordfish@localhost/",
    ] {
        assert!(!fault_of_flags(|args| args.set.push(set.into())).contains("swordfish"));
    }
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

#[test]
fn a_value_without_a_meaning_gives_a_warning_and_grants_nothing() {
    let config = load_file("super.users = 'admin'", |_| {}).unwrap();
    let warning = r#"ottla.toml:1: super.users: "admin" makes nobody a super user. Write User:admin"#;
    assert_eq!(config.warnings(), [warning]);
    assert_eq!(config.settings.super_users, ["admin"]);
    assert!(shown(&config).contains(&format!("# warning: {warning}\n")));
    for (file, expected) in [
        ("super.users = 'User:a,User:b'", "with semicolons"),
        ("super.users = 'a, b'", "with semicolons"),
        ("super.users = 'User:a;user: b'", "Write User:b"),
        ("super.users = 'User:CN=a b, O=Shop, C=US'", "no certificate. Write User:CN=a b,O=Shop,C=US"),
        ("super.users = 'User:CN = a,O = b'", "Write User:CN=a,O=b"),
        (r#"super.users = 'User:CN=a, O="b, Inc"'"#, r"Write User:CN=a,O=b\, Inc. In a properties file"),
        ("super.users = 'User:CN=a,O=b, Inc'", r"Write User:CN=a,O=b\, Inc."),
        (r"super.users = 'User:CN=a,O=b\, Inc;User:CN=c, O=d'", "Write User:CN=c,O=d"),
        ("super.users = 'User:EMAILADDRESS=a@b, CN=a'", "Write User:1.2.840.113549.1.9.1=#1603614062,CN=a"),
        ("super.users = 'User:*'", "no wildcard"),
        ("super.users = '\"User:a\"'", "has quotes"),
        ("broker.rack = 'a # the first'", "has a comment"),
        ("broker.rack = '${ZONE}'", "is not replaced"),
        ("http.hosts = 'a.lan,b.lan:9080'", "\"b.lan:9080\" matches no request"),
        ("mqtt.websocket.origins = 'https://a.lan/panel'", "matches no page"),
        ("listener.security.protocol.map = 'PLAINTEXT=SASL_SSL'", "gives no listener a protocol"),
        ("ssl.enabled.protocols = 'TLSv1.2,TLS1.3'", "\"TLS1.3\" is no version"),
        ("ssl.cipher.suites = 'ECDHE-RSA-AES128-GCM-SHA256'", "is no cipher suite"),
        ("ssl.keystore.location = 'a.pem'", "no listener has TLS"),
        ("listen = 'SSL://127.0.0.1:1'\nlistener.name.ssl.ssl.enabled.protocols = '1.3'", ":2: ssl.enabled"),
        ("mqtt.max.session.expiry.ms = 600", "counts as 0"),
        ("[topics.a]\nmax.message.bytes = 10", ":2: max.message.bytes: 10 bytes are too few"),
        ("group.max.session.timeout.ms = 60", "must be at most group.max.session.timeout.ms (60)"),
    ] {
        let config = load_file(file, |_| {}).unwrap();
        assert!(
            matches!(config.warnings(), [only] if only.contains(expected)),
            "{file}: {:?}",
            config.warnings()
        );
    }
}

#[test]
fn a_reference_to_a_config_provider_is_named_in_warnings_and_errors() {
    let args = flags(|args| args.config = Some("a.properties".into()));
    let read = |file: &str, variables: &[(&str, &str)]| {
        load(&args, &Fake { file: Some(file.into()), ..Fake::with_variables(variables) })
    };
    let file = "ssl.key.password=${file:secrets:key}";
    let variable = "OTTLA_SET_SSL_KEY_PASSWORD";
    let warning = format!(
        "a.properties:1: ssl.key.password: Ottla has no config providers, so it does not replace ${{...}} in this value. \
         Write the value itself, or remove the line and set the variable {variable}"
    );
    let config = read(file, &[]).unwrap();
    assert_eq!(config.warnings(), [warning.as_str()]);
    let fault = config.fault("", "ssl.keystore.location", "wrong password").to_string();
    assert!(fault.ends_with(&format!("wrong password\n  {warning}")), "{fault}");
    assert_eq!(read(file, &[(variable, "secret")]).unwrap().warnings(), [""; 0]);

    assert_eq!(read("broker.rack=${env:ZONE}", &[]).unwrap().warnings().len(), 1);
    assert_eq!(
        read("ssl.key.password=a${b}:c\nzookeeper.connect=${env:A}", &[]).unwrap().warnings(),
        [""; 0]
    );
    for name in ["num.partitions", "listeners"] {
        let fault = read(&format!("{name}=${{env:A}}"), &[]).unwrap_err().to_string();
        assert!(fault.contains(&format!("{name}: Ottla has no config providers")), "{fault}");
    }
}
