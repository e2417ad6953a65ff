//! `ottla apply`.

use std::fs;

use ottla_testing_internal::{Security, TestBroker};

use super::shell::Shell;

const AUTHORIZER: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const NOTHING: &str = "There is nothing to change.";

fn broker() -> TestBroker {
    TestBroker::start(&[AUTHORIZER, "super.users=User:ANONYMOUS"])
}

fn write(shell: &Shell, text: &str) {
    fs::write(shell.dir.path().join("f"), text).unwrap();
}

#[test]
fn an_export_rebuilds_the_cluster() {
    let (source, target) = (broker(), broker());
    let (shell, target) = (Shell::new(source.address()), target.address());
    let commands = r#"set -e; {
        ottla topic create a.b -p 3 --set order.view=all --set retention.bytes=1GiB --set min.cleanable.dirty.ratio=1
        ottla config set --topic all retention.ms=-1
        ottla queue create mails --set share.delivery.count.limit=3
        for user in a-b a.b; do echo secret | ottla user add $user; done
        ottla acl add --user 'a "é"' --topic a. --prefixed --consumer
        ottla acl add --user '*' --cluster --operation alter --deny --host ::1
        ottla quota set --default-user --client-id 7 producer_byte_rate=1MiB request_percentage=2.5
    } >/dev/null; ottla apply --export | tee f"#;
    shell.check(commands, include_str!("apply.toml"));
    let apply = "PASSWORD_A_B=one PASSWORD_A_B_2=two ottla apply";
    shell.check(&format!("{apply} f 2>&1 | tail -1"), NOTHING);
    shell.check(
        &format!("{apply} f -b {target} --dry-run &>/dev/null && ottla apply --export -b {target}"),
        "",
    );
    // PowerShell saves the output like this.
    shell.check(r"sed 's/$/\r/' f | iconv -f utf-8 -t utf-16 > windows", "");
    shell.check(&format!("{apply} windows -b {target} >/dev/null"), "Changes made: [..].");
    shell.check(&format!("ottla apply --export -b {target} | cmp - f"), "");
    shell.check(&format!("{apply} f -b {target} --remove-acls 2>&1 | tail -1"), NOTHING);
}

#[test]
fn mistakes_name_their_lines_and_change_nothing() {
    let broker = broker();
    let shell = Shell::new(broker.address());
    shell.check("ottla topic create old -p 2", "Created topic old.");
    for (text, lines) in [
        ("[topics.a\n", "2"),
        ("[topic.a]\n[topics.a.b]\n[topics.c]\npartitions = 0\nretention.ms = '1m'", "2 3 5 6"),
        ("[users.a]\npassword = 'hunter2'\n[users.b]\npassword.env = 'hunter2'", "2 5"),
        ("[[acls]]\nuser = 'a'\n[[acls]]\noperation = 'eat'\n[[quotas]]\nclient_id = 'a'", "2 5 7"),
        ("[topics.old]\npartitions = 1\nsegment.ms = 0\n[topics.b]\nretension.ms = 1", "3 4 6"),
        ("[queues.q]\nshare.delivery.count.limit = 0\n[[quotas]]\nuser = 'a'\nsome_rate = 1", "3 6"),
    ] {
        write(&shell, &format!("[topics.valid]\n{text}"));
        let output = shell.run("ottla apply f --yes");
        let named = output.lines().filter_map(|it| it.strip_prefix("ottla: f:")?.split(':').next());
        assert_eq!(Vec::from_iter(named).join(" "), lines, "{output}");
        assert!(output.ends_with("[exit 2]\n") && !output.contains("hunter2"), "{output}");
    }
    shell.check("ottla apply --export", "[topics.old]\npartitions = 2");
}

#[test]
fn losses_need_consent() {
    let broker = broker();
    let shell = Shell::new(broker.address());
    write(
        &shell,
        "[topics.a]\nretention.ms = -1\n[topics.b]\n[[acls]]\nuser = 'u'\ntopic = 'a'\noperation = 'read'",
    );
    shell.check("ottla apply f >/dev/null && ottla apply --export > before", "Changes made: 4.");
    write(&shell, "[topics.a]\npartitions = 2");
    shell.check("ottla apply f --remove-acls --yes", "ottla: f has no ACLs[..]\n[..]\n[exit 2]");
    let plan = "- topic a: retention.ms (was -1)  ! can delete records\n~ topic a: partitions = 2 (was 1)";
    shell.check("ottla apply f", &format!("{plan}\nottla: nothing was changed\n[..]--yes.\n[exit 6]"));
    shell.check("ottla apply --export | cmp - before", "");
    shell.check("ottla apply f --yes", &format!("{plan}\nChanges made: 2."));
    write(&shell, "acls = []");
    shell.check("ottla apply f --yes", &format!("ACLs that are not in the file: 1.[..]\n{NOTHING}"));
    shell.check("ottla apply f --remove-acls &>/dev/null", "[exit 6]");
    shell.check(
        "ottla apply f --remove-acls --yes",
        "- acl User:u: allow read on topic a  ! not in the file\nChanges made: 1.",
    );
    shell.check("ottla apply --export", "[topics.a]\npartitions = 2\n\n[topics.b]\npartitions = 1");
}

#[test]
fn a_password_is_set_only_if_it_differs() {
    let broker =
        Security { mechanisms: &["SCRAM-SHA-256"], users: &[("admin", "a")], ..Security::default() }.start();
    let shell = Shell::new(broker.address());
    write(&shell, "[users.shop]\npassword.file = 'secret'");
    let login = "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=SCRAM-SHA-256 -X sasl.username=admin -X sasl.password=a";
    for (password, expected) in [
        ("one", "+ user shop\nChanges made: 1."),
        ("two", "~ user shop: password\nChanges made: 1."),
        (r"two\r\n", NOTHING),
    ] {
        shell.check(&format!("printf '{password}' > secret; cd /; ottla apply ~/f {login}"), expected);
    }
}
