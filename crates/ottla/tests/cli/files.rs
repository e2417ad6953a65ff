//! Files of other tools, paths with `~`, and the commands that the start block suggests.

use std::fs;

use ottla_testing_internal::{Authority, Security};

use super::shell::Shell;
use crate::serve::process::{Ottla, dir};

#[test]
fn the_files_of_kcat_and_confluent_work_or_the_error_names_the_cause() {
    let broker =
        Security { mechanisms: &["PLAIN"], users: &[("shop", r"p\ass")], ..Security::default() }.start();
    let shell = Shell::new(broker.address());
    let save = |more: &str| {
        let login = "security.protocol=SASL_PLAINTEXT\nsasl.mechanisms=PLAIN\nsasl.username=shop\n";
        fs::write(shell.dir.path().join("client"), format!("{login}{more}")).unwrap();
    };
    let list = "ottla topic list -o json --properties=~/client";
    let hint = "[..]client:4: sasl.password has a backslash. [..]";

    save(r"sasl.password=p\ass");
    shell.check(list, &format!("ottla: [..]\n  Check the [..]\n{hint}\n[exit 7]"));
    shell.check("ottla doctor -F client >/dev/null", &format!("{hint}\n[exit 6]"));
    save("sasl.password=wrong");
    shell.check(list, "ottla: [..]\n  Check the [..]\n[exit 7]");

    let confluent = "sasl.password=p\\\\ass\nauto.register.schemas=false\nksql.endpoint=x\nconfluent.topic.bootstrap.servers=x\n\
        interceptor.classes=io.confluent.monitoring.clients.interceptor.MonitoringProducerInterceptor\n";
    save(confluent);
    shell.check(list, "[]");
    save(&format!("{confluent}state.dir=/tmp"));
    shell.check(list, "[..]client has properties that ottla ignores: state.dir.\n[]");
    save(&format!(
        "ssl.cipher.suites=TLS_AES_256_GCM_SHA384\nssl.client.auth=none\nssl.provider=SunJSSE\n{confluent}"
    ));
    shell.check(
        list,
        "warning: [..]client:4: ssl.cipher.suites has no effect. [..]\n\
         [..]client has properties that ottla ignores: ssl.client.auth, ssl.provider.\n[]",
    );
    for line in [
        "lingr.ms=1",
        "kafka.ssl.ca.location=x",
        "spring.kafka.bootstrap-servers=x",
        "interceptor.classes=a.B",
    ] {
        save(&format!("{confluent}{line}"));
        assert!(shell.run(list).ends_with("[exit 2]\n"), "{line}");
    }

    save(&"#".repeat(1 << 20));
    let too_large = "ottla: client is larger than 1 MiB, which is the limit for such a file\n[exit 2]";
    shell.check("ottla topic list -F client", too_large);
    shell.check("OTTLA_PROFILES=client ottla topic list --profile a", too_large);
}

#[test]
fn data_in_a_directory_named_tilde_stops_the_start() {
    let shell = Shell::new("");
    let show = |data| {
        format!(
            "HOME=/home/a ottla serve --data={data} --show-config 2>&1 | grep -o -e '^data = [^ ]*' -e 'move ./~.*'"
        )
    };
    shell.check(&show("~/data"), r#"data = "/home/a/data""#);
    shell.check("mkdir -p ./~/data", "");
    shell.check(&show("~/data"), "move ./~/data to /home/a/data, or write ./~/data\n[exit 2]");
    shell.check(&show("./~/data"), r#"data = "./~/data""#);
}

#[test]
fn the_commands_of_the_start_block_reach_their_broker() {
    let dir = dir();
    let first = Ottla::start(dir.path(), &["--set", "super.users=admin"]);
    let address = first.addresses[0].to_string();
    let block = first.stop_and_read();
    assert!(
        block.contains("warning      --set: super.users: \"admin\" makes nobody a super user"),
        "{block}"
    );

    let commands: Vec<_> = block.split_once("to try it").unwrap().1.lines().map(str::trim).collect();
    assert!(commands.iter().all(|it| it.ends_with(&format!(" -b {address}"))), "{block}");
    // The block is complete only after the stop, so a second broker gets the commands.
    let second = Ottla::start(dir.path(), &[]);
    let script = commands.join("\n").replace(&address, &second.addresses[0].to_string());
    Shell::new("").check(&script, "Created topic greetings.\nWrote 1 record to greetings.\nhello");
}

#[test]
fn the_shown_configuration_warns_of_the_address_of_a_registry() {
    let show =
        |url| format!("ottla serve --show-config --set schema.registry.url={url} | sed -n /^#.warning/p");
    let shell = Shell::new("");
    shell.check(
        &show("user:secret@a:8081"),
        "# warning: schema.registry.url: [..] write http://HOST:PORT [..]",
    );
    shell.check(&show("http://a:8081"), "");
}

#[test]
fn the_offsets_of_another_group_give_a_warning() {
    let broker = ottla_testing_internal::TestBroker::start(&[]);
    Shell::new(broker.address()).check(
        r"ottla topic create t >/dev/null; printf 'group,topic,partition,offset\na,t,0,0' > file
          for group in a b; do ottla group reset-offsets $group --from-file file --dry-run; done 2>&1 | grep warning",
        "warning: file has the offsets of group a, not of group b.",
    );
}

#[test]
fn a_reset_takes_its_own_group_from_an_export_of_several() {
    let broker = ottla_testing_internal::TestBroker::start(&[]);
    Shell::new(broker.address()).check(
        r"ottla topic create t -p 1 >/dev/null; seq 9 | ottla produce t -q; printf 'a,t,0,2\nb,t,0,7\n\n' > file
          ottla group reset-offsets b --from-file file --yes >/dev/null 2>&1; ottla consume t -g b -n 1 -q
          ottla group reset-offsets c --from-file file --yes 2>&1 | grep ^ottla",
        "8\nottla: file has the offsets of several groups, but none of group c\n[exit 2]",
    );
}

#[test]
fn a_renewed_certificate_counts_behind_the_expired_one() {
    let dir = dir();
    let authority = Authority::new();
    let own = dir.path().join("own.pem");
    let trusted = dir.path().join("ca.pem");
    fs::write(&own, authority.sign_until("shop", &[2000, 3000])).unwrap();
    fs::write(&trusted, authority.pem()).unwrap();
    let own = format!("ssl.keystore.location={}", own.display());
    let trusted = format!("ssl.truststore.location={}", trusted.display());
    let flags =
        ["--listen", "SSL://127.0.0.1:0", "--set=ssl.client.auth=required", "--set", &own, "--set", &trusted];
    let broker = Ottla::start(dir.path(), &flags);
    let tls = "-X security.protocol=SSL -X ssl.endpoint.identification.algorithm=none";
    Shell::new(broker.addresses[1])
        .check(&format!("ottla topic list -o json {tls} -X {own} -X {trusted}"), "[]");
}
