//! Starts without authentication on data that was secured.

use std::fs;

use ottla_server::{Error, Server};

use super::{check_refused, process::Ottla};
use crate::cli::shell::Shell;

const AUTHORIZER: (&str, &str) = ("authorizer.class.name", "kafka.security.authorizer.AclAuthorizer");
const ANONYMOUS: (&str, &str) = ("super.users", "User:ANONYMOUS");
const SASL: (&str, &str) = ("mqtt.listen", "SASL_PLAINTEXT://127.0.0.1:0");

fn start(shell: &Shell, settings: &[(&str, &str)]) -> Result<Server, Error> {
    let builder = Server::builder().data(shell.dir.path().join("data"));
    settings.iter().fold(builder, |it, (name, value)| it.set(name, value)).start_blocking()
}

fn condition(server: &Server) -> &'static str {
    let is_raised = |code: &&str| !server.broker().conditions().cases(code).is_empty();
    ["secured-data-open", "anonymous-access"].into_iter().find(is_raised).unwrap_or("healthy")
}

fn outcome(shell: &Shell, settings: &[(&str, &str)]) -> &'static str {
    match start(shell, settings) {
        Err(Error::SecuredData(_)) => "refused",
        started => condition(&started.unwrap()),
    }
}

#[test]
fn data_stays_secured_until_its_operator_gives_that_up() {
    let shell = Shell::new("");
    let starts: [(&[_], _); 13] = [
        (&[("admin.password", "secret")], "healthy"),
        (&[], "healthy"),
        (&[SASL], "healthy"),
        (&[], "refused"),
        (&[AUTHORIZER], "healthy"),
        (&[AUTHORIZER, ("allow.everyone.if.no.acl.found", "true")], "refused"),
        (&[("secured.data", "open")], "secured-data-open"),
        (&[AUTHORIZER, ANONYMOUS], "refused"),
        (&[SASL, ANONYMOUS], "anonymous-access"),
        (&[("secured.data", "forget")], "healthy"),
        (&[], "healthy"),
        (&[SASL], "healthy"),
        (&[], "refused"),
    ];
    for (step, (settings, expected)) in starts.into_iter().enumerate() {
        assert_eq!(outcome(&shell, settings), expected, "step {step}");
    }
}

#[test]
fn users_and_allows_without_a_mark_count_as_secured() {
    let shell = Shell::new("");
    let unmarked = |settings: &[_]| {
        let _ = fs::remove_file(shell.dir.path().join("data/access.state"));
        outcome(&shell, settings)
    };
    let console = ("admin.password", "secret");
    shell.run("echo secret | ottla user add admin --data data");
    assert_eq!(outcome(&shell, &[]), "healthy");
    assert_eq!([unmarked(&[]), unmarked(&[console])], ["refused", "healthy"]);
    shell.run("echo secret | ottla user add ann --data data");
    assert_eq!(unmarked(&[console]), "refused");
    assert_eq!(unmarked(&[("secured.data", "open")]), "secured-data-open");
    assert_eq!([unmarked(&[("secured.data", "forget")]), outcome(&shell, &[])], ["healthy"; 2]);
    assert_eq!([unmarked(&[SASL]), outcome(&shell, &[AUTHORIZER, ANONYMOUS])], ["healthy", "refused"]);

    let shell = Shell::new("");
    let server = start(&shell, &[AUTHORIZER, ANONYMOUS]).unwrap();
    Shell::new(server.address()).run("ottla acl add -u ann -t orders --operation read");
    drop(server);
    assert_eq!([outcome(&shell, &[AUTHORIZER, ANONYMOUS]), outcome(&shell, &[])], ["healthy", "refused"]);
}

#[test]
fn an_import_from_a_kafka_with_users_is_secured() {
    for (user, topics, expected) in
        [("", "", "healthy"), ("ann", "", "refused"), ("ann", "--topic orders", "refused")]
    {
        let shell = Shell::new("");
        let server = start(&shell, &[]).unwrap();
        Shell::new(server.address()).run("ottla topic create orders");
        drop(server);
        let script = format!(
            "for name in {user}; do echo secret | ottla user add $name --data data; done
             ottla storage export kafka --data data && rm -r data && ottla storage import kafka --data data {topics}"
        );
        shell.check(&format!("({script}) >log 2>&1 || cat log"), "");
        assert_eq!(outcome(&shell, &[]), expected, "{user} {topics}");
    }
}

#[test]
fn the_mark_of_init_survives_tools_and_damage() {
    let shell = Shell::new("");
    let dir = shell.dir.path();
    let open = ["--listen=127.0.0.1:0", "--set=http.listen=off"];
    let refused_after = |script: &str, advice: &str| {
        shell.check(&format!("({script}) >log 2>&1 || cat log"), "");
        check_refused(dir, &open, 2, &[advice, "--insecure", "ottla storage drill"]);
    };
    let command = format!("`ottla serve --config {}/ottla.toml`", dir.canonicalize().unwrap().display());
    refused_after("ottla init --secure 127.0.0.1", &command);
    Ottla::start(dir, &["--insecure"]).stop_and_read();
    for script in [
        "echo new | ottla user add admin --data ottla-data",
        "ottla storage backup copy && rm -r ottla-data && ottla storage restore copy",
        "rm ottla-data/state.db* && ottla storage repair ottla-data --yes",
        "rm -r ottla-data ottla.toml tls copy/access.state && ottla init --secure 127.0.0.1 && ottla storage restore copy",
    ] {
        refused_after(script, &command);
    }
    refused_after(": > ottla-data/access.state", "--listen SASL_SSL");
}
