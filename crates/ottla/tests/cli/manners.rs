//! Behaviour that all commands share: finding the cluster, terminals, pipes, completions and man pages.

use std::fs;

use ottla_testing::{Action, ApiKey, Broker, Cluster, Filter};
use ottla_testing_internal::{Authority, Security, TestBroker};

use super::shell::Shell;

/// Runs a command on a terminal of 60 columns.
pub fn on_terminal(shell: &Shell, input: &str, command: &str) -> String {
    fs::write(shell.dir.path().join("command"), format!("stty cols 60; {command}")).unwrap();
    shell.run(&format!("printf '{input}' | script -qec 'bash command' /dev/null")).replace("\r\n", "\n")
}

#[test]
fn profiles_files_and_flags_give_the_address_and_the_credentials() {
    let authority = Authority::new();
    let broker = Security {
        tls: Some(authority.server()),
        mechanisms: &["SCRAM-SHA-512"],
        users: &[("admin", "sécret")],
        settings: &[
            "super.users=User:admin",
            "authorizer.class.name=kafka.security.authorizer.AclAuthorizer",
        ],
        ..Security::default()
    }
    .start();
    let other = Broker::start();
    let port = broker.address().port();
    let shell = Shell::new(other.bootstrap_servers());
    let dir = shell.dir.path().join(".config/ottla");
    fs::create_dir_all(&dir).unwrap();
    fs::write(dir.join("ca.crt"), authority.pem()).unwrap();
    let profile = format!(
        "\u{feff}[prod]\r\nbootstrap.servers = ['localhost:{port}']\r\nsecurity.protocol = 'SASL_SSL'\r\n\
         ssl.ca.location = 'ca.crt'\r\nsasl.mechanism = 'SCRAM-SHA-512'\r\n'sasl.username' = 'admin'\r\n\
         sasl.password = 'sécret'\r\nssl.endpoint.identification.algorithm = ''\r\n\
         linger.ms = 1_0\r\nschema.registry.url = 'unused'\r\n"
    );
    fs::write(dir.join("profiles.toml"), profile).unwrap();

    shell.check("ottla topic create orders --profile prod", "Created topic orders.");
    shell.check("OTTLA_PROFILE=prod ottla topic list -o plain", "orders\t1\t1");
    shell.check("ottla topic list -o json", "[]");
    shell.check(
        "ottla topic list --profile prod -X sasl.password=wrong",
        "ottla: [..]\n  Check the [..]\n[exit 7]",
    );
    shell.check(
        "ottla topic list --profile prd",
        "ottla: [..] has no profile prd\n  Did you mean prod?\n[exit 2]",
    );
    shell.check("ottla topic list -X hunter2", "ottla: -X needs NAME=VALUE\n[exit 2]");
    shell.check("ottla topic list -X lingr.ms=1", "ottla: [..]did you mean linger.ms?\n[exit 2]");

    // A new user can log in, here with a file in Latin-1, and has only the permissions that it gets.
    shell.check("echo thé | ottla user add shop --profile prod", "Added shop.");
    fs::write(shell.dir.path().join("shop"), b"sasl.username=shop\r\nsasl.password : th\xe9\r\n").unwrap();
    let delete = "ottla topic delete orders -y --profile prod -F shop";
    shell.check(delete, "ottla: [..]TOPIC_AUTHORIZATION_FAILED[..]\n  [..]`ottla acl add`.\n[exit 7]");
    shell.check("ottla acl add -u shop -t orders --operation delete --profile prod >/dev/null", "");
    shell.check(
        "ottla topic describe orders --profile prod -F shop >/dev/null",
        "You may not read the settings[..]",
    );
    shell.check(delete, "Deleted topic orders.");

    fs::write(dir.join("profiles.toml"), "[prod]\nsasl.password = hunter2\n").unwrap();
    let output = shell.run("ottla topic list --profile prod");
    assert!(output.contains("profiles.toml:2: ") && !output.contains("hunter2"), "{output}");
}

#[test]
#[ignore = "needs util-linux's script: run .ci/check-ignored"]
fn a_cluster_that_is_silent_ends_the_command() {
    let broker = Broker::start();
    let shell = Shell::new(broker.bootstrap_servers());
    let _silence = broker.on_request(Filter::any(), Action::Hold);
    let output = on_terminal(&shell, "", "ottla topic list --timeout 2s");
    assert!(output.starts_with("\r\x1b[KWaiting for the cluster: 1 s\r\x1b[K"), "{output:?}");
    assert!(output.ends_with("--timeout allows more time.\n[exit 3]\n"), "{output:?}");
}

#[test]
fn a_cluster_that_is_down_ends_the_command() {
    // The flag overrides the address of this broker.
    let broker = Broker::start();
    let shell = Shell::new(broker.bootstrap_servers());
    // The port is ours, but nothing listens on it.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    shell.check(
        &format!("ottla topic list -b {}", socket.local_addr().unwrap()),
        "ottla: cannot connect to 127.0.0.1:[..]refused[..]\n  Start a broker with [..]\n[exit 3]",
    );
}

#[test]
#[ignore = "needs util-linux's script: run .ci/check-ignored"]
fn a_table_fits_the_terminal_and_names_cannot_control_it() {
    let broker = TestBroker::start(&[]);
    let shell = Shell::new(broker.address());
    let group = format!("\x1b[2J{}", "x".repeat(100));
    shell.run(&format!("ottla topic create t; ottla group reset-offsets '{group}' -t t --to end -y"));
    let output = on_terminal(&shell, "", "NO_COLOR=1 ottla group list 2>/dev/null");
    assert!(output.lines().all(|line| line.len() <= 60) && !output.contains('\x1b'), "{output}");
    assert!(output.contains(r"\u{1b}[2J") && output.matches('x').count() == 100, "{output}");
    assert!(on_terminal(&shell, "", "ottla topic list 2>/dev/null").starts_with("\x1b[1mTOPIC"));
}

#[test]
#[ignore = "needs util-linux's script: run .ci/check-ignored"]
fn a_terminal_is_asked_before_something_is_deleted() {
    let broker = TestBroker::start(&[]);
    let shell = Shell::new(broker.address());
    let created = "The cluster has one broker, so it keeps one copy instead of 3.\nCreated topic t.";
    shell.check("ottla topic create t --replicas 3", created);
    for (answer, end) in [(r"\n", "nothing was changed\n[exit 6]\n"), (r"y\n", "Deleted topic t.\n")] {
        let output = on_terminal(&shell, answer, "ottla topic delete t");
        assert!(output.contains("Delete t with all records? [y/N] ") && output.ends_with(end), "{output}");
    }
}

#[test]
fn fewer_replicas_need_consent() {
    let cluster = Cluster::builder().nodes(3).replication_factor(3).start();
    cluster.create_topic("t", 1);
    let expected = "ottla: nothing was changed\n  Delete all but 1 of the copies[..]\n[exit 6]";
    Shell::new(cluster.address(1)).check("ottla topic alter t --replicas 1", expected);
}

#[test]
fn an_outage_does_not_pass_for_an_idle_topic() {
    let broker = Broker::start();
    broker.create_topic("t", 1);
    let shell = Shell::new(broker.bootstrap_servers());
    let fetches = broker.on_request(Filter::api(ApiKey::FETCH), Action::Hold);
    let command = std::thread::spawn(move || shell.run("ottla consume t --idle 2s --timeout 2s"));
    while fetches.hits() == 0 && !command.is_finished() {
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
    let _silence = broker.on_request(Filter::any(), Action::Hold);
    let output = command.join().unwrap();
    assert!(output.ends_with("[exit 3]\n"), "{output}");
}

#[test]
fn a_closed_pipe_is_no_error_but_a_full_disk_is() {
    let broker = TestBroker::start(&[]);
    let shell = Shell::new(broker.address());
    for arguments in [["cluster", "api-versions"], ["completions", "zsh"]] {
        let (_, closed) = std::io::pipe().unwrap();
        let output = shell.command("ottla").args(arguments).stdout(closed).output().unwrap();
        assert_eq!((output.status.code(), output.stderr), (Some(0), vec![]));
    }
    shell
        .check("ottla cluster describe >/dev/full", "ottla: cannot write the output: No space[..]\n[exit 1]");
}

#[test]
fn completions_and_man_pages_cover_the_commands() {
    let shell = Shell::new("");
    let complete = "COMP_WORDS=(ottla group res) COMP_CWORD=2; _ottla ottla res group; echo $COMPREPLY";
    shell.check(&format!(". <(ottla completions bash); {complete}"), "reset-offsets");
    shell.check("ottla man pages; grep -c 'Only show the result' pages/ottla-group-reset-offsets.1", "1");
}
