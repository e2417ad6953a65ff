//! The check before a move, the configuration that it prints, and the brokers that start with it.

use std::{fs, path::Path};

use ottla_testing::Proxy;
use ottla_testing_internal::{Authority, Signal, eventually, servers::PostgresServer};

use super::site::Site;
use crate::serve::process::{Ottla, binary, command, dir};

const BEGIN: &str = "# --- ottla.toml for the cluster ---";
const END: &str = "# --- end of ottla.toml ---";
const NO_HTTP: &str = "--set=http.listen=off";

pub(super) fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[track_caller]
pub(super) fn expect_all(output: &str, parts: &[&str]) {
    for part in parts {
        assert!(output.contains(part), "{part:?} is not in {output}");
    }
}

#[test]
fn a_bucket_that_overlaps_the_backup_is_refused_before_any_request() {
    let dir = dir();
    for (backup, bucket, proposal) in [
        ("s3://b/events", "s3://b/events/", "--bucket s3://b/events-cluster"),
        ("s3://b/events/", "s3://b/events/cluster", "--bucket s3://b/events-cluster"),
        ("s3://b/old/events", "s3://b/old", "--bucket s3://b/old/events-cluster"),
        ("s3://b", "s3://b/cluster", "or another bucket.\n\n"),
    ] {
        let mut import = binary();
        import.args(["cluster", "import", text(dir.path()), "--cluster=postgres://me@127.0.0.1:1/db"]);
        import.args(["--bucket", bucket, "--set", &format!("bucket.url={backup}")]);
        import.envs([("AWS_ACCESS_KEY_ID", "a"), ("AWS_SECRET_ACCESS_KEY", "b")]);
        let output = import.env("AWS_ENDPOINT_URL", "http://127.0.0.1:1").output().unwrap();
        assert_eq!(output.status.code(), Some(4));
        expect_all(&String::from_utf8(output.stderr).unwrap(), &["overlaps the backup", proposal]);
    }
}

/// The report of a dry run. The database refuses connections, which is one more problem.
fn report_without_stores(dir: &Path, more: &[&str]) -> String {
    let mut import = binary();
    import.args(["cluster", "import", "ottla-data", "--dry-run", "--cluster=postgres://me@127.0.0.1:1/db"]);
    import.args(more).current_dir(dir);
    String::from_utf8(import.output().unwrap().stderr).unwrap()
}

#[test]
fn an_advertised_address_must_lead_to_the_old_broker() {
    let keys = dir();
    let keystore = keys.path().join("broker.pem");
    fs::write(&keystore, Authority::new().sign("broker")).unwrap();
    let keystore = format!("--set=ssl.keystore.location={}", text(&keystore));
    let dirs = [dir(), dir()];
    let flags = ["--listen=SSL://127.0.0.1:0", NO_HTTP, &keystore];
    let [old, other] = dirs.each_ref().map(|dir| Ottla::start_on(dir.path(), &flags));
    let proxy = Proxy::to(old.addresses[0]);
    let listen = format!("--set=listen=SSL://{}", old.addresses[0]);
    let advertise = format!("--set=advertise={}", proxy.address());
    let report = || report_without_stores(dirs[0].path(), &[&listen, &advertise, &keystore]);

    let good = report();
    assert!(good.contains("listeners") && !good.contains("leads to"), "{good}");
    proxy.set_server(other.addresses[0]);
    expect_all(&report(), &["leads to another broker", "--set advertise=SSL://HOST:"]);
    proxy.refuse();
    expect_all(&report(), &["cannot verify that"]);
}

#[test]
fn the_shared_address_of_a_failover_must_be_replaced() {
    let dir = dir();
    let backup = format!("'bucket.url' = 'file://{}'\n'bucket.failover' = true", text(dir.path()));
    let check = |advertised: &str, more: &[&str]| {
        let file = format!("listen = '127.0.0.1:1'\nadvertise = '{advertised}'\n{backup}\n");
        fs::write(dir.path().join("old.toml"), file).unwrap();
        let report = report_without_stores(dir.path(), &[&["--config=old.toml"], more].concat());
        expect_all(&report, &["listeners"]);
        report.contains("is no address of this machine")
    };
    assert!(check("127.0.0.1:2", &[]));
    assert!(!check("127.0.0.1:2", &["--set=advertise=127.0.0.1:3"]));
    assert!(!check("127.0.0.1:1", &[]));
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn the_server_of_init_moves_with_the_printed_configuration() {
    let site = Site::new();
    let dir = dir();
    let path = |name| dir.path().join(name);
    let init = ["init", "--secure", "localhost:1", "--mqtt"];
    assert!(binary().args(init).current_dir(&dir).env("HOME", dir.path()).output().unwrap().status.success());
    fs::create_dir(path("backup")).unwrap();
    let written = fs::read_to_string(path("ottla.toml")).unwrap();
    let old = format!(
        "\"bucket.url\" = \"file://{}\"\n\"log.retention.disk.percent\" = 99\n\"node.id\" = 7\n{}\
         [topics.orders]\n\"remote.storage.enable\" = true\n\"retention.ms\" = 5000\n",
        text(&path("backup")),
        written.replace("127.0.0.1:1\"", "127.0.0.1:0\"").replace(":8883", ":0"),
    );
    fs::write(path("ottla.toml"), old).unwrap();
    let broker = Ottla::start_on(dir.path(), &["--config=ottla.toml", NO_HTTP]);
    let data = path("ottla-data");
    let config = path("ottla.toml");
    let secret = "--set=schema.registry.url=http://me:hidden@127.0.0.1:1";
    let import = ["cluster", "import", text(&data), "--config", text(&config), secret];
    let dry_run = [&import[..], &["--dry-run"]].concat();
    let check = || site.aim(binary().args(&dry_run)).output().unwrap().status.success();
    assert!(eventually(check), "{}", site.run(&dry_run, 0));

    let report = site.run(&dry_run, 0);
    let findings =
        ["no disk limit", "tiering of 1 topic (orders)", "serves MQTT", "for its own host", "bucket.url ("];
    expect_all(&report, &findings);
    assert!(
        !["hidden", "admin.password", PostgresServer::PASSWORD].iter().any(|it| report.contains(it)),
        "{report}"
    );
    assert_eq!(site.sql("SELECT count(*) FROM fact WHERE name IN ('import', 'bucket_token')"), "0");
    expect_all(&site.run(&import, 4), &["the move is not finished"]);
    broker.stop(Signal::TERM);
    let output = site.run(&import, 0);
    expect_all(&output, &["The old disk", "The old backup"]);
    assert!(!output.contains(BEGIN), "{output}");
    assert_eq!(site.sql("SELECT count(*) FROM setting WHERE owner LIKE '%mqtt.home%'"), "1");
    assert_eq!(command(dir.path(), &["--config=ottla.toml", NO_HTTP]).status().unwrap().code(), Some(4));
    expect_all(&fs::read_to_string(path("log")).unwrap(), &["moved-to-cluster"]);

    let printed = &report[report.find(BEGIN).unwrap()..report.find(END).unwrap()];
    expect_all(
        printed,
        &["\"node.id\" = 7\n", "advertise = \"SASL_SSL://localhost:1\"", "\"retention.ms\" = 5000"],
    );
    fs::write(path("new.toml"), printed).unwrap();
    let mut first = command(dir.path(), &["--config=new.toml", NO_HTTP]);
    let variables = Vec::from_iter(
        site.aim(&mut binary())
            .get_envs()
            .filter_map(|(name, value)| Some((name.to_owned(), value?.to_owned()))),
    );
    let _first = Ottla::spawn(dir.path(), first.envs(variables));
    // The old file works too. The broker would refuse to start without a new certificate.
    let further = ["--config=ottla.toml", NO_HTTP, "--node-id=8", "--advertise=SASL_SSL://127.0.0.2:1"];
    let _further = Ottla::spawn(dir.path(), site.aim(&mut command(dir.path(), &further)));
    expect_all(&fs::read_to_string(path("tls/names.txt")).unwrap(), &["\n127.0.0.2\n"]);
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn a_broker_refuses_the_certificate_of_another_broker_but_not_one_behind_a_proxy() {
    let site = Site::new();
    let dir = dir();
    let keystore = dir.path().join("localhost.pem");
    fs::write(&keystore, Authority::new().sign("broker")).unwrap();
    let keystore = format!("--set=ssl.keystore.location={}", text(&keystore));
    let flags = |address| ["--listen=SSL://127.0.0.1:0", NO_HTTP, &keystore, "--advertise", address];
    let start = |flags: &[&str]| Ottla::spawn(dir.path(), site.aim(&mut command(dir.path(), flags)));
    let _brokers = ["127.0.0.2:1", "127.0.0.3:1", "localhost:1"].map(|address| start(&flags(address)));
    let output = site.run(&[&["serve"], &flags("127.0.0.4:1")[..]].concat(), 2);
    expect_all(&output, &["is valid for localhost, but not for 127.0.0.4"]);
    start(&[&flags("127.0.0.4:1")[..], &["--set=cluster.address.check.enable=false"]].concat());
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn a_missing_address_is_a_problem_only_before_the_pause() {
    let site = Site::new();
    let dir = dir();
    let broker = Ottla::start(dir.path(), &[]);
    let data = dir.path().join("ottla-data");
    let import = ["cluster", "import", text(&data), "--set=listen=0.0.0.0:1"];
    let findings = ["--set advertise=PLAINTEXT://HOST:1", "no continuous backup", "nothing was copied"];
    expect_all(&site.run(&import, 4), &findings);
    broker.stop(Signal::TERM);
    expect_all(&site.run(&import, 0), &["no address to advertise", "imported 0 topics"]);
}
