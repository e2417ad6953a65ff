//! The scripts of the image ottla-kafka. `compat/run scripts` compares many more calls with Kafka's scripts.

use std::{fs, net::TcpListener};

use ottla_testing_internal::{Security, TestBroker};

use super::shell::Shell;

/// Runs a shell script in which `k topics` stands for `kafka-topics`.
#[track_caller]
fn check(shell: &Shell, script: &str, expected: &str) {
    shell.check(&format!("k() {{ ottla kafka-script \"kafka-$1\" \"${{@:2}}\"; }}\n{script}"), expected);
}

/// A broker with three records in the topic `t`.
fn start() -> (TestBroker, Shell) {
    let authorizer = "authorizer.class.name=kafka.security.authorizer.AclAuthorizer";
    let broker = TestBroker::start(&["node.id=1", authorizer, "super.users=User:ANONYMOUS"]);
    let shell = Shell::new(broker.address());
    check(&shell, "seq 3 | k console-producer --topic t", "");
    (broker, shell)
}

#[test]
fn topics_have_kafkas_output_and_the_flags_of_kafka_2() {
    let (_broker, shell) = start();
    check(&shell, "k topics -create --zookeeper unused --topic=a --partitions 1", "Created topic a.");
    check(
        &shell,
        "k topics --alter --topic a --partitions 1 --config retention.ms=1h",
        "Updated config for topic a.",
    );
    check(
        &shell,
        "k topics --describe --topic a",
        "Topic: a\tTopicId: [..]\tPartitionCount: 1\tReplicationFactor: 1\tConfigs: retention.ms=3600000\n\
         \tTopic: a\tPartition: 0\tLeader: 1\tReplicas: 1\tIsr: 1\tElr: \tLastKnownElr:",
    );
    check(
        &shell,
        "k topics --create --topic a",
        "Error while executing topic command : Topic 'a' already exists.\n\
         org.apache.kafka.common.errors.TopicExistsException: Topic 'a' already exists.\n[exit 1]",
    );
    check(&shell, "k topics --create --topic b --replica-assignment 1,1", "Created topic b.");
    check(&shell, "k run-class kafka.tools.GetOffsetShell --topic b,t --time -1", "b:0:0\nb:1:0\nt:0:3");
    let records = r#"now=$(date +%s); printf '{"value":"","timestamp":%s}\n' "$now"{001,003,002}"#;
    check(
        &shell,
        &format!("{records} | ottla produce -q --json a; k get-offsets --topic a --time -3"),
        "a:0:1",
    );
}

#[test]
fn an_unclear_call_deletes_nothing() {
    let (_broker, shell) = start();
    let setup = "k topics --create --topic a-b; k acls --add --allow-principal User:ann --topic t
        k consumer-groups --group g --topic t --reset-offsets --to-offset 1 --execute";
    check(&shell, &format!("({setup}) >/dev/null"), "");
    for call in [
        "topics --delete --topic a.b",
        "topics --delete --topic ''",
        "topics --delete --topic 'x)|(.*'",
        "topics --delete --topic t --topic-id x",
        "topics --de --topic t",
        "topics --delete --topic a-b --topic t",
        "configs --alter --topic a-b --topic t --add-config retention.ms=1",
        "consumer-groups --delete",
        "consumer-groups --delete --all-groups --state Stable",
        "consumer-groups --delete --group g --offsets",
        "consumer-groups --delete-offsets --group g --group h --topic t",
        "consumer-groups --group g --topic t --reset-offsets --to-offset 1 --to-offset 2 --execute",
        "consumer-groups --delete --group g --dry-run",
        "consumer-groups --group g --all-topics --reset-offsets --to-latest --execute=false",
        "acls --remove --topic t",
        "acls --remove --force --topic t --operation Read",
    ] {
        check(&shell, &format!("k {call} &>/dev/null"), "[exit 1]");
    }
    check(&shell, "k topics --list --exclude-internal; k acls --list | grep -c User:ann", "a-b\nt\n1");
    check(
        &shell,
        "k consumer-groups --reset-offsets --all-groups --all-topics --to-current --dry-run --export",
        "g,t,0,1",
    );
}

#[test]
fn a_runbook_repairs_groups() {
    let (_broker, shell) = start();
    fs::write(shell.dir.path().join("plan"), "\u{feff}g,t,0,1\r\nh,t,0,0\r\n\r\n").unwrap();
    let groups = |flags, expected| {
        check(&shell, &format!("k consumer-groups {flags} 2>&1 | xargs -d '\\n' | tr -s ' '"), expected)
    };
    for saved in ["Group;Topic;Partition;Offset\r\ng;t;0;2\r\nh;t;0;1\r\n", "g\tt\t0\t2\nh\tt\t0\t1\n"] {
        fs::write(shell.dir.path().join("saved"), saved).unwrap();
        groups(
            "--group g --group h --reset-offsets --from-file saved --dry-run",
            " GROUP [..] g t 0 2 h t 0 1",
        );
    }
    groups("--group g --group h --reset-offsets --from-file plan --execute", " GROUP [..] g t 0 1 h t 0 0");
    groups("--all-groups --all-topics --reset-offsets --shift-by 1 --execute", "[..] g t 0 2 h t 0 1");
    groups("--group g --all-topics --reset-offsets --to-latest", "WARN: No action [..] g t 0 3");
    groups("--describe --group g", " Consumer group 'g' has no active members. [..] g t 0 2 3 1 - - -");
    groups("--describe --group g --state", "[..] g 127.0.0.1:[..] (1) - Empty 0");
    groups("--group g --topic t --delete-offsets", "Request succeeded [..] t 0 Successful");
    groups("--group h --delete", "Deletion of requested consumer groups ('h') was successful.");
    groups(
        "--describe --group h",
        " Error: [..]GroupIdNotFoundException: Consumer group 'h' does not exist.",
    );
}

#[test]
fn a_reset_of_all_groups_equals_the_resets_of_each() {
    let (_broker, shell) = start();
    fs::write(shell.dir.path().join("plan"), "g,t,0,1\nh,t,0,2\nh,u,0,4\ni,u,0,0\n").unwrap();
    check(
        &shell,
        r#"seq 5 | k console-producer --topic u
        reset() { k consumer-groups --reset-offsets "$@"; }
        reset --group g --group h --group i --from-file plan --execute >/dev/null
        rows() { reset --dry-run "$@" 2>&1 | grep -E '^([ghi] |WARN)' | tr -s ' '; }
        for to in to-earliest to-latest to-current 'to-offset 4' 'shift-by 2' 'by-duration PT1H'; do
            for topics in --all-topics '--topic u --topic t'; do
                [ "$to $topics" = 'shift-by 2 --topic u --topic t' ] && continue
                for group in g h i; do rows --group $group $topics --$to; done | sort >each
                rows --all-groups $topics --$to | sort | diff - each
            done
        done
        wc -l <each"#,
        "6",
    );
}

#[test]
fn a_silent_broker_fails_a_health_check() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let shell = Shell::new(silent.local_addr().unwrap());
    for call in ["consumer-groups --list", "topics --list", "broker-api-versions", "cluster cluster-id"] {
        let script = format!("k {call} --command-property default.api.timeout.ms=50 >/dev/null");
        check(&shell, &script, "org.apache.kafka.common.errors.TimeoutException: [..]\n[exit 1]");
    }
}

#[test]
fn the_console_consumers_timeout_also_limits_its_wait_for_a_broker() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    check(
        &Shell::new(silent.local_addr().unwrap()),
        "k console-consumer --topic t --timeout-ms 100",
        "org.apache.kafka.common.errors.TimeoutException: [..]\n[exit 1]",
    );
}

#[test]
fn only_the_producer_role_takes_a_transactional_id() {
    let (_broker, shell) = start();
    let add = "k acls --add --allow-principal User:ann --consumer --topic t --group g --transactional-id x";
    check(&shell, add, "Option \"[consumer]\" can't be used with option \"[transactional-id]\"\n[exit 1]");
    check(&shell, "k acls --list", "");
    check(
        &shell,
        &format!(
            "{add} --producer >/dev/null; k acls --list --transactional-id x | grep -o 'operation=[A-Z]*'"
        ),
        "operation=WRITE\noperation=DESCRIBE",
    );
}

#[test]
fn the_console_consumer_shows_aborted_records_as_kafkas_does() {
    let (_broker, shell) = start();
    check(
        &shell,
        r"mkfifo input; ottla produce t -p 0 --transactional-id x <input >out 2>&1 & exec 3>input; echo aborted >&3
        ottla consume t -p 0 --from 3 -n 1 -X isolation.level=read_uncommitted >out; kill $!; wait
        k console-consumer --topic t --partition 0 --offset 3 --max-messages 1",
        "aborted\nProcessed a total of 1 messages",
    );
}

#[test]
fn the_console_clients_keep_keys_headers_and_nulls() {
    let (_broker, shell) = start();
    let reader = "--property={parse.key=true,parse.headers=true,ignore.error=true,null.marker=N}";
    check(&shell, &format!(r"printf 'a=b:1,c:N\tk\tN\nbare\n' | k console-producer --topic t {reader}"), "");
    check(
        &shell,
        "k console-consumer --topic t --partition 0 --offset 3 --max-messages 2 --property=print.{offset,headers,key}=true",
        "Offset:3\ta=b:1,c:null\tk\tnull\nOffset:4\tNO_HEADERS\tnull\tbare\nProcessed a total of 2 messages",
    );
}

#[test]
fn a_new_user_logs_in_with_a_jaas_file() {
    let broker = Security {
        mechanisms: &["SCRAM-SHA-512"],
        users: &[("admin", "a")],
        settings: &["super.users=User:admin"],
        ..Security::default()
    }
    .start();
    let shell = Shell::new(broker.address());
    let save = |name, text: &str| fs::write(shell.dir.path().join(name), text).unwrap();
    save("client", "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512");
    let login = |options| {
        save("jaas", &format!("Client {{}};\nKafkaClient {{ a.ScramLoginModule required {options}; }};"))
    };
    let call = |call, expected| {
        check(
            &shell,
            &format!("KAFKA_OPTS=-Djava.security.auth.login.config=jaas k {call} --command-config client"),
            expected,
        )
    };
    login("username=admin password=a");
    call(
        r#"configs --alter --user ann --add-config 'SCRAM-SHA-512=[password=b,"=\]'"#,
        "Completed updating config for user ann.",
    );
    call(
        "configs --alter --user ann --add-config producer_byte_rate=10485760",
        "Completed updating config for user ann.",
    );
    call(
        "configs --describe --entity-type users --entity-name ann",
        "Quota configs for user-principal 'ann' are producer_byte_rate=1.048576E7\n\
         SCRAM credential configs for user-principal 'ann' are SCRAM-SHA-512=iterations=4096",
    );
    login(r#"username=ann password="b,\"=\\""#);
    call("cluster cluster-id", "Cluster ID: [..]");
    login("username=ann password=b");
    call("cluster cluster-id", "org.apache.kafka.common.errors.SaslAuthenticationException: [..]\n[exit 1]");
}

#[test]
fn calls_that_kafkas_scripts_refuse_are_refused() {
    let (_broker, shell) = start();
    check(
        &shell,
        "k configs --describe --entity-name t",
        "At least one entity type must be specified\n[exit 1]",
    );
    for call in ["topics --list --from-beginning", "topics --alter --topic t --replication-factor 1"] {
        check(&shell, &format!("k {call} &>/dev/null"), "[exit 1]");
    }
}
