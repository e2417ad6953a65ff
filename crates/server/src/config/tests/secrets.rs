//! No message repeats a secret, and no security setting is dropped in silence.

use super::*;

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
fn an_unused_keystore_is_refused_if_a_public_listener_names_no_protocol() {
    let keystore = ("OTTLA_SET_SSL_KEYSTORE_LOCATION", "a.pem");
    for (variable, is_refused) in [
        (("OTTLA_SET_LISTEN", "0.0.0.0:1"), true),
        (("OTTLA_SET_LISTEN", "PLAINTEXT://0.0.0.0:1"), false),
        (("OTTLA_SET_LISTEN", "127.0.0.1:1"), false),
        (("OTTLA_IMAGE", "inside-ottla"), true),
        (("OTTLA_IMAGE", "inside-ottla-kafka"), false),
    ] {
        let machine = Fake::with_variables(&[keystore, variable]);
        let fault = check_keystore(&load(&Flags::default(), &machine).unwrap(), &machine).err();
        let names_tls = fault.map(|it| it.to_string().contains("no listener has TLS"));
        assert_eq!(names_tls, is_refused.then_some(true), "{variable:?}");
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
