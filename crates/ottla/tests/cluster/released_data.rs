//! New brokers can use the databases and buckets of released versions. The modules `serve::data_of_*` list their contents.
//!
//! The dumps are from running brokers. Without a bucket, such a dump counts as a restored backup, so groups lose their members.

use std::{
    fs,
    net::{SocketAddr, TcpStream},
    os::unix::fs::PermissionsExt,
    path::Path,
};

use ottla_storage_cluster::{S3, S3Options, objects::Objects};
use ottla_testing_internal::{Signal, eventually};

use super::deployment::Deployment;
use crate::serve::{
    data_of_3b8623a,
    data_of_3d8350f::{MQTT, SETTINGS, check_whole, restart_producer, unpack},
    data_of_4f40bbb,
    data_of_445ca8d::{check_deliveries, check_restored, check_stored},
    data_of_847560c, state_of_6b8b3d1,
};

/// Fills new servers from the archive, and starts a broker.
fn restore(archive: &str, arguments: &'static [&'static str]) -> Deployment {
    let dir = unpack(archive);
    let mut deployment = Deployment::prepare(1, "64MiB");
    let dump = dir.path().join("database.sql");
    let objects = dir.path().join("bucket");
    // A dump can be too long for an argument, so psql reads the file. It may run as another user.
    fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
    fs::write(&dump, format!("SET ROLE ottla;\n{}", fs::read_to_string(&dump).unwrap())).unwrap();
    deployment.sql(&format!(r"\i '{}'", dump.display()));
    if objects.exists() {
        let options = S3Options {
            url: deployment.bucket.clone(),
            variables: deployment.s3.variables(),
            ..S3Options::default()
        };
        upload(&S3::new(&options).unwrap(), &objects);
    } else {
        deployment.bucket.clear();
    }
    deployment.arguments = arguments;
    deployment.start_missing();
    deployment
}

/// Stores each file below `root` as an object.
fn upload(bucket: &S3, root: &Path) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let mut paths = vec![root.to_path_buf()];
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
        } else {
            let key = path.strip_prefix(root).unwrap().to_str().unwrap();
            runtime.block_on(bucket.put(key, vec![fs::read(&path).unwrap().into()])).unwrap();
        }
    }
}

fn check_before_and_after_a_restart(deployment: &mut Deployment, check: fn(SocketAddr)) {
    restart_producer(deployment.brokers[0].address);
    check(deployment.brokers[0].address);

    // The first broker may have converted the tables, and has merged old runs.
    assert_eq!(deployment.brokers[0].end(Signal::TERM), Some(0));
    deployment.check_storage();
    deployment.start_missing();
    check(deployment.brokers[0].address);
}

fn check_with_deliveries(
    archive: &str,
    arguments: &[&'static str],
    check_stored: fn(SocketAddr),
) -> Deployment {
    let mut deployment = restore(archive, [SETTINGS, MQTT, arguments].concat().leak());
    check_before_and_after_a_restart(&mut deployment, check_stored);
    check_deliveries(deployment.brokers[0].address, mqtt_address(&deployment));
    deployment
}

fn mqtt_address(deployment: &Deployment) -> SocketAddr {
    let output = deployment.brokers[0].output();
    let line = output.lines().find_map(|line| line.trim().strip_prefix("mqtt ")).unwrap();
    let mqtt: SocketAddr = line.trim().parse().unwrap();
    assert!(eventually(|| TcpStream::connect(mqtt).is_ok()), "the broker serves MQTT");
    mqtt
}

fn check_4f40bbb(archive: &str, arguments: &[&'static str], check: fn(SocketAddr)) {
    let deployment = check_with_deliveries(archive, arguments, check);
    data_of_4f40bbb::check_pages(deployment.brokers[0].address);
}

fn check_847560c(archive: &str, arguments: &[&'static str], check: fn(SocketAddr)) -> Deployment {
    let deployment = check_with_deliveries(archive, arguments, check);
    data_of_4f40bbb::check_pages(deployment.brokers[0].address);
    data_of_847560c::check_resumed_queue(deployment.brokers[0].address);
    deployment
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn a_database_of_3d8350f_with_its_bucket_opens_completely() {
    let mut deployment = restore("3d8350f-cluster.tar.gz", SETTINGS);
    check_before_and_after_a_restart(&mut deployment, |broker| check_whole(broker, &[]));
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn a_database_of_445ca8d_with_its_bucket_opens_completely() {
    check_with_deliveries("445ca8d-cluster.tar.gz", &[], |broker| check_stored(broker, &[]));
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn a_database_of_445ca8d_without_a_bucket_opens_completely() {
    check_with_deliveries("445ca8d-without-bucket.tar.gz", &[], |broker| check_restored(broker, &[]));
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn a_database_of_4f40bbb_with_its_bucket_opens_completely() {
    // The bucket names the address of the original database.
    check_4f40bbb(
        "4f40bbb-cluster.tar.gz",
        &["--set=cluster.bucket.takeover=1a8b57bc1c032d20-64"],
        |broker| data_of_4f40bbb::check_stored(broker, &[]),
    );
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn a_database_of_4f40bbb_without_a_bucket_opens_completely() {
    check_4f40bbb("4f40bbb-without-bucket.tar.gz", &[], |broker| {
        data_of_4f40bbb::check_restored(broker, &[])
    });
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn a_database_of_847560c_with_its_bucket_opens_completely() {
    check_847560c(
        "847560c-cluster.tar.gz",
        &["--set=cluster.bucket.takeover=4470b738fc03edf6-60"],
        data_of_847560c::check_stored,
    );
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn a_database_of_847560c_without_a_bucket_opens_completely() {
    check_847560c("847560c-without-bucket.tar.gz", &[], data_of_847560c::check_restored);
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn a_database_of_3b8623a_with_its_bucket_opens_completely() {
    let deployment = check_847560c(
        "3b8623a-cluster.tar.gz",
        &["--set=cluster.bucket.takeover=0bcd957dadc48f5f-70"],
        data_of_3b8623a::check_stored,
    );
    data_of_3b8623a::check_will(mqtt_address(&deployment));
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn a_database_of_3b8623a_without_a_bucket_opens_completely() {
    let deployment = check_847560c("3b8623a-without-bucket.tar.gz", &[], data_of_3b8623a::check_restored);
    data_of_3b8623a::check_will(mqtt_address(&deployment));
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn a_database_of_6b8b3d1_with_its_bucket_opens_completely() {
    let deployment = check_847560c(
        "6b8b3d1-cluster.tar.gz",
        &["--set=cluster.bucket.takeover=59494688d668d937-65"],
        data_of_3b8623a::check_stored,
    );
    data_of_3b8623a::check_will(mqtt_address(&deployment));
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn a_database_of_6b8b3d1_without_a_bucket_opens_completely() {
    let deployment = check_847560c("6b8b3d1-without-bucket.tar.gz", &[], data_of_3b8623a::check_restored);
    data_of_3b8623a::check_will(mqtt_address(&deployment));
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn a_database_of_6b8b3d1_with_an_encrypted_bucket_keeps_its_positions_notes_and_routes() {
    let archive = "6b8b3d1-state-cluster.tar.gz";
    let dir = unpack(archive);
    let key: &'static str = format!("--bucket-key={}/bucket.key", dir.path().display()).leak();
    let own: &[&'static str] =
        &[key, state_of_6b8b3d1::ADMIN_PASSWORD, "--set=cluster.bucket.takeover=4d3bc2cdfb659b37-31"];
    let mut deployment = restore(archive, [SETTINGS, MQTT, own].concat().leak());
    let check = |broker: SocketAddr| {
        state_of_6b8b3d1::check_users(broker, &["dave", "frank"]);
        state_of_6b8b3d1::check_routes(broker);
        state_of_6b8b3d1::check_retries(broker);
        state_of_6b8b3d1::check_offsets(broker);
        state_of_6b8b3d1::check_member_without_commits(broker);
    };
    check(deployment.brokers[0].address);

    // The first broker may have converted the tables.
    assert_eq!(deployment.brokers[0].end(Signal::TERM), Some(0));
    let output = deployment.run_on_storage(&["cluster", "check", "--records", key]);
    assert!(output.status.success(), "{output:?}");
    deployment.start_missing();
    let broker = deployment.brokers[0].address;
    check(broker);
    state_of_6b8b3d1::check_sessions(broker, mqtt_address(&deployment));
    state_of_6b8b3d1::check_awaited_topic(broker);
}
