use ottla_engine::{
    rules::{Credential, Mechanism},
    user_row,
};
use ottla_storage::SeededRandom;

use super::{Setup, arguments};
use crate::{Entry, add_scram_users, scram};

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const EVERYONE: &str = "allow.everyone.if.no.acl.found";
const ACCESS: &str = "/var/lib/kafka/data/access.state";

fn with_jaas(options: &str) -> Setup {
    let variables = [
        "KAFKA_LISTENERS=SASL_PLAINTEXT://:9092",
        "KAFKA_SASL_ENABLED_MECHANISMS=PLAIN",
        "KAFKA_OPTS=-Djava.security.auth.login.config=/jaas",
    ];
    Setup::new(&variables).file("/jaas", format!("KafkaServer {{ {PLAIN} {options}; }};"))
}

fn secured(setup: Setup) -> Setup {
    setup.file("/var/lib/kafka/data/state.db", "").file(ACCESS, "secured \n")
}

#[test]
fn each_listener_has_the_users_of_its_first_source() {
    let file = format!(
        "\u{feff}KafkaServer {{ {PLAIN} username=x password=y user_ann=a; }};\r\nb.KafkaServer {{ {PLAIN} user_bob=b; }};\r\nClient {{ {PLAIN} user_zoo=z; }};"
    );
    let started = with_jaas("")
        .file("/jaas", file)
        .with(&[
            "KAFKA_LISTENERS=A://:1,B://:2,C_D://:3,PLAINTEXT://:4",
            "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=A:SASL_PLAINTEXT,B:SASL_PLAINTEXT,C_D:SASL_PLAINTEXT",
            &format!("KAFKA_LISTENER_NAME_C_D_PLAIN_SASL_JAAS_CONFIG={PLAIN} \\\nuser_cy=\"hunter2\";\n"),
        ])
        .launch();
    assert_eq!(started.users(), ["a ann:a", "b bob:b", "c_d cy:hunter2"]);
    assert!(!started.file.contains("hunter2"));
}

#[test]
fn users_that_cannot_be_read_stop_the_start() {
    with_jaas("user_ann=\"${SECRET}\" user_bob=\"\"")
        .refuses(Entry::Launch, &["\"ann\" has ${...}", "\"bob\" is empty"]);
    with_jaas("user_ann").refuses(Entry::Launch, &["/jaas: invalid JAAS in line 1"]);
    with_jaas("; my.Ldap required").refuses(Entry::Launch, &["login module \"my.Ldap\""]);
    with_jaas("user_ann")
        .with(&["OTTLA_ADMIN_PASSWORD=secret"])
        .refuses(Entry::Launch, &["/jaas: invalid JAAS in line 1"]);
}

#[test]
fn a_plugin_stops_the_start_even_with_an_administrator() {
    let setup = with_jaas("user_ann=hash").with(&["KAFKA_SASL_SERVER_CALLBACK_HANDLER_CLASS=my.Hashes"]);
    setup.refuses(Entry::Launch, &["Java class \"my.Hashes\""]);
    setup.with(&["OTTLA_ADMIN_PASSWORD=secret"]).refuses(Entry::Launch, &["Java class \"my.Hashes\""]);
}

#[test]
fn without_an_authorizer_everyone_is_allowed_at_each_start() {
    let setup = with_jaas("user_ann=a").with(&["KAFKA_SUPER_USERS=User:ann"]);
    assert_eq!(setup.launch().get(EVERYONE), Some("true"));
    let setup = secured(setup);
    assert_eq!(setup.launch().get(EVERYONE), Some("true"));
    let setup = setup.with(&["KAFKA_AUTHORIZER_CLASS_NAME=kafka.security.auth.SimpleAclAuthorizer"]);
    assert_eq!(setup.launch().get(EVERYONE), None);
    assert_eq!(setup.with(&["KAFKA_AUTHORIZER_CLASS_NAME="]).launch().get(EVERYONE), None);
}

#[test]
fn an_upgrade_opens_no_broker_that_checked_permissions() {
    for setup in [
        secured(with_jaas("user_ann=a")),
        with_jaas("user_ann=a").file("/var/lib/kafka/data/state.db", "unreadable"),
        with_jaas("user_ann=a").with(&["OTTLA_ADMIN_PASSWORD=secret"]),
        with_jaas("user_ann=a").with(&["OTTLA_SET_BUCKET_URL=file:///copy", "OTTLA_SET_BUCKET_RESTORE=true"]),
        with_jaas("user_ann=a").with(&["KAFKA_SUPER_USERS=User:ann;User:ANONYMOUS"]),
    ] {
        let started = setup.launch();
        assert_eq!(started.get(EVERYONE), None);
        assert!(started.warnings.contains("the broker checks ACLs"));
    }
}

#[test]
fn bitnamis_well_known_user_exists_only_without_others() {
    let sasl = || {
        Setup::new(&[
            "KAFKA_CFG_LISTENERS=CLIENT://:1,INTERNAL://:2",
            "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=CLIENT:SASL_PLAINTEXT,INTERNAL:SASL_PLAINTEXT",
        ])
    };
    let started = sasl().launch();
    assert_eq!(started.users(), ["client user:bitnami", "internal user:bitnami"]);
    assert!(started.warnings.contains("well-known password"));
    let singular = sasl().with(&["KAFKA_CLIENT_USER=ann", "KAFKA_CLIENT_PASSWORD=a"]);
    assert_eq!(singular.launch().users(), ["client ann:a", "internal ann:a"]);
    assert_eq!(sasl().with(&["OTTLA_ADMIN_PASSWORD=secret"]).launch().users(), [""; 0]);

    let setup = sasl().with(&[
        "KAFKA_CLIENT_USERS=ann,bob",
        "KAFKA_CLIENT_PASSWORDS_FILE=/secret",
        "KAFKA_INTER_BROKER_PASSWORD=c",
    ]);
    setup.refuses(Entry::Launch, &["cannot read /secret", "one password for each name"]);
    assert_eq!(
        setup.file("/secret", "a;b\r\n").launch().users(),
        ["client ann:a", "client bob:b", "internal ann:a", "internal bob:b", "internal user:c"]
    );
}

#[test]
fn bitnami_requires_client_certificates_by_default() {
    let setup = Setup::new(&["KAFKA_CFG_LISTENERS=SSL://:9093", "KAFKA_CERTIFICATE_PASSWORD=secret"])
        .file("/bitnami/kafka/config/certs/kafka.keystore.jks", "");
    let started = setup.launch();
    assert_eq!(
        ["ssl.client.auth", "ssl.keystore.location", "ssl.keystore.password"]
            .map(|name| started.get(name).unwrap()),
        ["required", "/bitnami/kafka/config/certs/kafka.keystore.jks", "secret"]
    );
    assert_eq!(setup.with(&["KAFKA_TLS_CLIENT_AUTH=none"]).launch().get("ssl.client.auth"), Some("none"));
}

#[test]
fn redpandas_security_is_honoured_or_refused() {
    let setup = Setup::new(&[]).file(
        "/etc/redpanda/.bootstrap.yaml",
        "# Logins\nenable_sasl: true # on\nsuperusers:\n  - ann\n  - 'bob'\n",
    );
    setup.refuses(
        Entry::Redpanda(&arguments("--set redpanda.kafka_api_tls={enabled: true}")),
        &["kafka_api_tls", "needs a first user"],
    );
    let setup = setup.with(&["RP_BOOTSTRAP_USER=ann:a:SCRAM-SHA-512"]);
    let started = setup.start(Entry::Redpanda(&[]));
    assert_eq!(started.users(), ["plaintext ann:a"]);
    assert_eq!([started.get("super.users"), started.get(EVERYONE)], [Some("User:ann;User:bob"), None]);
    assert!(started.start.config.listeners.iter().all(|it| it.protocol.sasl));
}

#[test]
fn the_bootstrap_file_is_read_as_yaml_or_refused() {
    let with = |text| Setup::new(&["RP_BOOTSTRAP_USER=ann:a"]).file("/etc/redpanda/.bootstrap.yaml", text);
    for (text, has_sasl) in [
        ("{\"enable_sasl\": true}", true),
        ("# Logins\renable_sasl: Yes\r", true),
        ("---\nenable_sasl:\n  on\n...\n", true),
        ("enable_sasl: true\nnote: |\n  enable_sasl: false\nquotas:\n  - group_name: auth\n", true),
        ("enable_sasl: off", false),
        ("enable_sasl: \"no\"\t# later", false),
        ("enable_sasl: ~", false),
        ("# Nothing\n---\n", false),
    ] {
        let listeners = with(text).start(Entry::Redpanda(&[])).start.config.listeners;
        assert_eq!(listeners[0].protocol.sasl, has_sasl, "{text}");
    }
    for (text, reason) in [
        ("a: 1\n- enable_sasl: true", "yaml:2: this is not valid YAML"),
        ("superusers:\n- ann\n- enable_sasl: true", "nested value of superusers"),
        ("cluster:\n  enable_sasl: true", "nested value of cluster"),
        ("a: &yes true\nenable_sasl: *yes", "no aliases"),
        ("a: 1\n---\nenable_sasl: true", "one document"),
        ("enable_sasl:true", "NAME: VALUE"),
        ("enable_sasl: maybe", "true or false"),
    ] {
        with(text).refuses(Entry::Redpanda(&[]), &[reason]);
    }
    let started =
        with("superusers: ['CN=a,O=b',\n  bob]\nauto_create_topics_enabled: off").start(Entry::Redpanda(&[]));
    assert_eq!(started.get("super.users"), Some("User:CN=a,O=b;User:bob"));
    assert_eq!(started.get("auto.create.topics.enable"), Some("false"));
    with("enable_sasl: true").refuses(Entry::Launch, &["command: redpanda start"]);
}

#[test]
fn credentials_have_the_forms_of_kafkas_scripts() {
    let parse = |text| scram::parse(text, Some("ann"), &SeededRandom::new(1));
    let text = r#"SCRAM-SHA-256=[iterations=8192,password=a=b,salt="eA=="],SCRAM-SHA-512=[name=bob,salt=eA==,saltedpassword=eQ==]"#;
    let ann = user_row("ann", &Credential::new(Mechanism::Sha256, "a=b", b"x".into(), 8192));
    let bob = user_row("bob", &Credential::from_salted(Mechanism::Sha512, b"y", b"x".into(), 4096));
    assert_eq!(parse(text), Ok(vec![ann, bob]));
    for text in [
        "PLAIN=[password=hunter2]",
        "SCRAM-SHA-256=[password=a,hunter2]",
        "SCRAM-SHA-256=[password=hunter2,iterations=1]",
    ] {
        assert!(!parse(text).unwrap_err().contains("hunter2"));
    }
}

#[test]
fn formatted_users_need_no_authorizer_unless_there_is_an_admin() {
    for (variable, expected) in
        [("KAFKA_SUPER_USERS=User:ann", Some("true")), ("OTTLA_ADMIN_PASSWORD=secret", None)]
    {
        let setup = Setup::new(&["KAFKA_LISTENERS=SASL_PLAINTEXT://:9092", variable]).mount("/kafka");
        let credentials = arguments("SCRAM-SHA-256=[name=ann,password=a]");
        add_scram_users(&setup.container(), Entry::Launch, &credentials, None).unwrap();
        assert!(setup.container().has("/kafka/ottla/state.db"));
        assert_eq!(setup.launch().get(EVERYONE), expected);
    }
}
