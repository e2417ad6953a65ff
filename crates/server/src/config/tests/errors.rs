//! Errors and notes say what is wrong, and where.

use proptest::{collection::vec, prelude::*, sample::select};

use super::*;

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
        (
            "[advertised]\nlisteners = \"SSL://a:9092\"",
            "ottla.toml:2: there is no listener \"SSL\" in `listen`, or in a --listen that replaces it",
        ),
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
            "ottla.toml:1: invalid value \"0\" for num.partitions: must be from 1 to 10000",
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
