//! Wrong settings of alerts, and a receiver that refuses them.

use std::fs;

use super::process::{Ottla, dir};
use crate::{alert_receiver::Receiver, cli::shell::Shell};

#[test]
fn a_test_shows_the_receivers_reason_and_an_unknown_code() {
    let receiver = Receiver::start();
    let dir = dir();
    receiver.log.lock().unwrap().refusal = Some(r#"{"error": {"message": "no hook\nat /secret"}}"#);
    let [url, _] = receiver.settings();
    let ignore = "--set=alert.ignore= memory-waits , group_stuck:nightly";
    let broker = Ottla::start(dir.path(), &["--set", &url, ignore]);
    let warning = "alert.ignore: \"group_stuck:nightly\" ignores nothing, [..] Did you mean group-stuck?";
    Shell::new(broker.addresses[0]).check(
        "ottla alert test",
        &format!(
            "warning: broker 0: {warning}\nottla: broker 0 cannot use its alert.url: status 404: no hook at …\n[exit 1]\n"
        ),
    );
    assert_eq!(broker.stop_and_read().matches("ignores nothing").count(), 1);
}

#[test]
fn no_broken_line_prints_the_secret_of_a_url() {
    let shell = Shell::new("127.0.0.1:1");
    let run = |text: &str, command: &str, expected: &str| {
        fs::write(shell.dir.path().join("a.properties"), text).unwrap();
        let output = shell.run(command);
        assert!(output.contains(expected) && !output.contains("swordfish"), "{text}: {output}");
    };
    let show = "ottla serve --show-config --config a.properties";
    for rest in [
        "swordfish",
        "a/swordfish",
        "a.b/swordfish?a=b",
        "Aswordfish=",
        "a.swordfish",
        "swordfish\nswordfish",
    ] {
        let url = format!("https://chat.example/hooks/\n{rest}");
        run(&format!("alert.url={url}"), show, "Kafka does not have: line ");
        run(
            &format!("schema.registry.url={url}\nlingr.ms=1"),
            "ottla topic list -F a.properties",
            "[exit 2]",
        );
    }
    run(
        "broker.rack=a\\\nalert.url=https://chat.example/swordfish",
        show,
        "\"broker.rack\" is set, but hidden",
    );
}

#[test]
fn no_typo_in_a_command_prints_the_secret_of_a_url() {
    let web = crate::http::web::Web::start(&[]);
    let shell = Shell::new(web.broker.addresses[0].to_string());
    shell.run("ottla topic create t");
    for command in [
        "config set --all-brokers alert.url:$U",
        "config set --all-brokers alert.url:${U%%\\?*}",
        "config set --all-brokers alert.url=a $U",
        "config set --topic t retention.ms=$U",
        "config set --topic t cleanup.policy=$U",
        "config get --all-brokers alert.url=$U",
        "config unset --all-brokers alert.url=$U",
        "topic alter t --set alert.url:$U",
        "topic create u --set cleanup.policy=$U",
        "topic list -X alert.url:$U",
        "alert $U",
    ] {
        let output = shell.run(&format!("U='https://chat.example/swordfish?a=b'; ottla {command}"));
        assert!(output.contains("[exit ") && !output.contains("swordfish"), "{command}: {output}");
    }
}

#[test]
fn no_typo_prints_the_secret_of_a_url() {
    let shell = Shell::new("127.0.0.1:1");
    let url = "https://chat.example/hooks/swordfish?key=swordfish";
    fs::write(shell.dir.path().join("a.toml"), format!("\"{url}\" = 1")).unwrap();
    fs::write(shell.dir.path().join("b.toml"), format!("\"alert.url\" = {url}")).unwrap();
    for (flags, expected) in [
        ("--set alert.url=htps://chat.example/swordfish", "alert.url: this is no valid URL"),
        ("--set alert.heartbeat.url=chat.example/swordfish", "alert.heartbeat.url: this is no valid URL"),
        ("--set alerts.url=$U", "did you mean alert.url?"),
        ("--set alert.url:$U", "unknown broker setting"),
        ("--set alert.url $U", "unexpected argument 'https://chat.example/…'"),
        ("--set alert.format=$U", "must be one of"),
        ("--set alert.format=chat.example/swordfish", "must be one of"),
        ("--config a.toml", "a.toml:1: unknown broker setting"),
        ("--config b.toml", "b.toml:1"),
    ] {
        let output = shell.run(&format!("U='{url}'; ottla serve --show-config {flags}"));
        let is_refused = output.contains(expected) && output.ends_with("[exit 2]\n");
        assert!(is_refused && !output.contains("swordfish"), "{flags}: {output}");
    }
    for name in ["alert.name", "alert.ignore"] {
        let output = shell.run(&format!("ottla serve --show-config --set '{name}={url}'"));
        assert!(
            output.contains(&format!("# warning: --set: {name}")) && !output.contains("swordfish"),
            "{output}"
        );
    }
}
