//! `ottla apply`.

use std::fs;

use ottla_client::{
    Kafka,
    admin::{Acl, AclOperation, AclResourceType, ScramMechanism, UserChange},
    block_on,
};
use ottla_testing_internal::{Security, TestBroker};

use super::shell::Shell;

const AUTHORIZER: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const LOGIN: &str = "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=SCRAM-SHA-256 -X sasl.username=admin -X sasl.password=a";
const NOTHING: &str = "There is nothing to change.";

fn broker() -> TestBroker {
    TestBroker::start(&[AUTHORIZER, "super.users=User:ANONYMOUS"])
}

fn write(shell: &Shell, text: &str) {
    fs::write(shell.dir.path().join("f"), text).unwrap();
}

#[test]
fn an_export_rebuilds_the_cluster() {
    let source = broker();
    let target = broker();
    let shell = Shell::new(source.address());
    let target = target.address();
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
    shell.check(&format!("{apply} windows -b {target} --yes >/dev/null"), "Changes made: [..].");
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
        ("[users.a]\npassword = 'hunter2'\n[users.b]\npassword.env = 'hunter2'", "2"),
        ("[users.b]\npassword.env = 'hunter2'", "3"),
        ("[[acls]]\nuser = 'a'\n[[acls]]\noperation = 'eat'\n[[quotas]]\nclient_id = 'a'", "2 5 7"),
        ("[topics.old]\npartitions = 1\nsegment.ms = 0\n[topics.b]\nretension.ms = 1", "3 4 6"),
        ("[queues.q]\nshare.delivery.count.limit = 0\n[[quotas]]\nuser = 'a'\nsome_rate = 1", "3 6"),
        ("[topics.a]\norder.view = 'v'\n[topics.v]\nretension.ms = 1", "5"),
        ("[topics.a]\norder.view = 'v'\n[topics.v]\npartitions = 2", "4"),
        ("[topics.a]\norder.view = 'v.1'\n[topics.b]\norder.view = 'v.1'\n[topics.v_1]", "4 6"),
        ("[[quotas]]\nip = '::2'\n[[quotas]]\nip = '0::2'", "4"),
        ("[[quotas]]\nuser = 'app-*'\nproducer_byte_rate = 1", "2"),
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
    for (password, expected) in [
        ("one", "+ user shop\nChanges made: 1."),
        ("two", "~ user shop: password\nChanges made: 1."),
        (r"two\r\n", NOTHING),
    ] {
        shell.check(&format!("printf '{password}' > secret; cd /; ottla apply ~/f {LOGIN}"), expected);
    }
}

#[test]
fn a_user_with_one_mechanism_gets_no_second_password_without_consent() {
    let broker = broker();
    let shell = Shell::new(broker.address());
    let admin = Kafka::builder([broker.address().to_string()]).build().unwrap().admin();
    for (user, mechanism) in [("a", ScramMechanism::Sha256), ("b", ScramMechanism::Sha512)] {
        let change = UserChange::set_password(user, mechanism, "real", 4096).unwrap();
        block_on(admin.alter_users([change])).unwrap().remove(0).1.unwrap();
    }
    shell.check(
        "ottla apply --export > f; PASSWORD_A=dummy PASSWORD_B=dummy ottla apply f 2>/dev/null",
        "+ user a: mechanism = SCRAM-SHA-512  ! can add a second password\n[exit 6]",
    );
}

#[test]
fn the_command_loses_its_access_only_with_consent_and_in_its_last_step() {
    let settings = &[AUTHORIZER, "allow.everyone.if.no.acl.found=true"];
    let broker = Security {
        mechanisms: &["SCRAM-SHA-256"],
        users: &[("admin", "a")],
        settings,
        ..Security::default()
    }
    .start();
    let shell = Shell::new(broker.address());
    let all =
        |user: &str, resource: &str| format!("[[acls]]\nuser = '{user}'\noperation = 'all'\n{resource}\n");
    let everyone = all("*", "cluster = true");
    let other = all("other", "cluster = true");
    let apply = format!("ottla apply f {LOGIN} >/dev/null");
    write(&shell, &format!("{everyone}deny = true"));
    shell.check(&format!("{apply} 2>&1"), "[exit 6]");
    write(&shell, &format!("{everyone}{other}{}deny = true", all("other", "topic = 'a'")));
    shell.check(&apply, "Changes made: 3.");
    write(&shell, &other);
    shell.check(&format!("{apply} --remove-acls --yes"), "Changes made: 2.");
    shell.check(&format!("{apply} 2>&1"), "[exit 7]");
}

#[test]
fn queues_and_brokers_keep_the_settings_of_their_topics() {
    let broker = broker();
    let shell = Shell::new(broker.address());
    write(&shell, "[queues.q]");
    shell.check("ottla apply f >/dev/null", "Changes made: 4.");
    write(&shell, "[topics.q]\n[topics.'dlq.q']\n[topics.__consumer_offsets]");
    shell.check("ottla apply f --yes", NOTHING);
    write(&shell, "[topics.q]\nretention.wait.for.queues = false");
    shell.check("ottla apply f --yes >/dev/null; ottla apply f", &format!("Changes made: 2.\n{NOTHING}"));
}

#[test]
fn another_spelling_of_an_address_is_no_change() {
    let broker = broker();
    let shell = Shell::new(broker.address());
    write(&shell, "[[quotas]]\nip = 'FD00:0::2'\nconnection_creation_rate = 5");
    shell.check("ottla apply f >/dev/null; ottla apply f", &format!("Changes made: 1.\n{NOTHING}"));
}

#[test]
fn likely_mistakes_get_a_warning() {
    let broker = broker();
    let shell = Shell::new(broker.address());
    for (text, warning) in [
        ("", "f is empty"),
        ("[queues.q]\n[topics.q]\ncleanup.policy = 'compact'", "topic q is compacted"),
        ("[[quotas]]\nuser = 'User:a'", "You probably want the name a."),
        ("[[acls]]\nuser = 'a'\ntopic = 'mqtt:a/#'\noperation = 'read'", "has no wildcards"),
    ] {
        write(&shell, text);
        let output = shell.run("ottla apply f --dry-run");
        assert!(output.contains(warning), "{output}");
    }
}

#[test]
fn a_topic_that_is_named_like_a_setting_gets_the_line_of_its_mistake() {
    let broker = broker();
    let shell = Shell::new(broker.address());
    shell.run("ottla topic create retention.ms --partitions 2");
    write(&shell, "[topics.'retention.ms']\npartitions = 1\n'retention.ms' = 1000\n");
    shell.check(
        "ottla apply f 2>&1 | grep grow",
        "ottla: f:2: topic retention.ms has 2 partitions, [..]\n[exit 2]",
    );
}

#[test]
fn an_export_that_lacks_a_deny_is_incomplete() {
    let broker = broker();
    let admin = Kafka::builder([broker.address().to_string()]).build().unwrap().admin();
    // Kafka's request accepts this host, but the file does not.
    let acl = Acl::deny("User:a", AclOperation::Read, AclResourceType::Topic, "t").host("example.com");
    block_on(admin.create_acls([acl])).unwrap().remove(0).1.unwrap();
    Shell::new(broker.address()).check(
        "ottla apply --export 2>err; echo $?; ottla apply --export --yes 2>err; echo $?",
        "# This export is incomplete, [..]\n6\n0",
    );
}

#[test]
fn an_export_applies_without_the_passwords_of_existing_users() {
    let broker = broker();
    let shell = Shell::new(broker.address());
    shell.check("echo secret | ottla user add shop >/dev/null; ottla apply --export > f", "");
    let missing = "f:2: the variable PASSWORD_SHOP is not set";
    shell.check("ottla apply f", &format!("The password of user shop stays as it is. {missing}.\n{NOTHING}"));
    let refusal = format!("ottla: {missing}\nottla: nothing was changed\n[exit 2]");
    shell.check("ottla apply f --set-passwords", &refusal);
    shell.check("sed -i s/shop/new/ f; ottla apply f", &refusal);
}

#[test]
fn several_files_count_as_one_and_drift_has_an_exit_code() {
    let broker = broker();
    let shell = Shell::new(broker.address());
    shell.check(r"printf '[topics.a]\npartitions = 1' > one; printf '\n[topics.b]\n[topics.a]' > two", "");
    shell.check(
        "ottla apply one two",
        "ottla: two:3: one:1 has this section too\nottla: nothing was changed\n[exit 2]",
    );
    shell.check(
        "sed -i '$d' two; ottla apply one two --check >/dev/null",
        "ottla: the cluster differs; changes to make: 3\n[exit 6]",
    );
    shell.check(
        "ottla apply one two >/dev/null; ottla apply one two --check",
        &format!("Changes made: 3.\n{NOTHING}"),
    );
}

#[test]
#[ignore = "needs util-linux's script: run .ci/check-ignored"]
fn a_person_at_a_terminal_is_asked_about_new_partitions() {
    let broker = broker();
    let shell = Shell::new(broker.address());
    write(&shell, "[topics.a]\npartitions = 2");
    let at_terminal = "ottla topic create a -p 1 >out; echo n | script -qec 'ottla apply f' /dev/null | grep -c 'cannot be removed'";
    shell.check(at_terminal, "1\n[exit 6]");
}

#[test]
fn a_script_needs_consent_for_new_partitions() {
    let broker = broker();
    let shell = Shell::new(broker.address());
    write(&shell, "[topics.a]\npartitions = 2");
    let plan = "~ topic a: partitions = 2 (was 1)";
    shell.check(
        "ottla topic create a -p 1 >out; ottla apply f",
        &format!("{plan}\nottla: nothing was changed\n[..]--yes.\n[exit 6]"),
    );
    shell.check("ottla apply f --yes", &format!("{plan}\nChanges made: 1."));
}

#[test]
fn a_file_that_would_exhaust_the_memory_is_refused() {
    let shell = Shell::new("127.0.0.1:1");
    shell.check(
        "seq -f '[topics.t%g]' 520000 > f; ottla apply f",
        "ottla: f is too large: [..]\n  [..]\n[exit 2]",
    );
    let names = "$(seq -s, -f '\"n%g\"' 3000)";
    shell.check(
        &format!("printf '[[acls]]\\nuser = [%s]\\ntopic = [%s]\\nproducer = true' {names} {names} > f; ottla apply f"),
        "ottla: f:1: one run takes about 200000 ACLs[..]\nottla: nothing was changed\n[exit 2]",
    );
}
