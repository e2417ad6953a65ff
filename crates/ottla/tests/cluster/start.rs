//! The mistakes of a first start, and what `ottla cluster check`, `repair` and `ottla doctor` find.

use std::process::Output;

use ottla_storage_cluster::{S3, S3Options, objects::Objects};
use ottla_testing_internal::{
    eventually,
    servers::{PostgresServer, S3Server},
};
use rustix::process::Signal;

use super::deployment::{Deployment, ottla};

#[track_caller]
pub(super) fn check_refused(output: &Output, code: i32, advice: &str) {
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.code() == Some(code) && error.contains(advice) && !error.contains("secret"),
        "{output:?}"
    );
}

#[test]
fn an_incomplete_configuration_is_refused_before_any_connection() {
    let database = "--cluster=postgres://me:secret@127.0.0.1:1/db";
    let bucket = "--bucket=s3://bucket/prefix";
    let keys = S3Server::variables_at("127.0.0.1:1");
    for (arguments, keys, advice) in [
        (&["--set=cluster.bucket=s3://bucket/prefix"][..], &keys[..], "add --cluster"),
        (&[database, "--bucket=https://bucket"], &keys, "s3://BUCKET/PREFIX"),
        (&["--cluster=mysql://me:secret@host", bucket], &keys, "postgres://USER"),
        (&[database, bucket], &[], "AWS_ACCESS_KEY_ID"),
        (&[database, bucket, "--data=here"], &keys, "cannot be used with"),
    ] {
        let mut command = ottla(&["serve", "--listen=127.0.0.1:0", "--set=http.listen=off"]);
        check_refused(&command.args(arguments).envs(keys.iter().cloned()).output().unwrap(), 2, advice);
    }
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn a_broker_refuses_to_join_the_wrong_cluster() {
    let mut deployment = Deployment::start(1);
    let serve = |database: &str, bucket: &str, node: &str| {
        let mut command =
            ottla(&["serve", "--listen=127.0.0.1:0", "--set=http.listen=off", "--node-id", node]);
        command
            .args(["--cluster", database, "--bucket", bucket])
            .envs(deployment.s3.variables())
            .output()
            .unwrap()
    };
    let database = deployment.postgres.url(&deployment.database);
    let other = deployment.postgres.create_database();
    check_refused(&serve(&database, &deployment.bucket, "1"), 4, "a running broker has the node id 1");
    check_refused(&serve(&database, &deployment.s3.new_url(), "2"), 4, "belongs to another bucket");
    check_refused(
        &serve(&deployment.postgres.url(&other), &deployment.bucket, "2"),
        4,
        "belong to another database",
    );
    let closed = PostgresServer::url_at(&[([127, 0, 0, 1], 1).into()], "db");
    check_refused(&serve(&closed, &deployment.bucket, "2"), 4, "cannot use the cluster's database");
    // A variable for other programs names a file that is missing.
    let mut command =
        ottla(&["serve", "--listen=127.0.0.1:0", "--set=http.listen=off", "--bucket", &deployment.bucket]);
    command.arg("--cluster=postgres://me@127.0.0.1:1/db").env("PGPASSFILE", "/no/such/file");
    let output = command.envs(deployment.s3.variables()).output().unwrap();
    check_refused(&output, 4, "cannot use the cluster's database");
    assert!(!String::from_utf8_lossy(&output.stderr).contains("/no/such/file"), "{output:?}");
    assert_eq!(deployment.brokers[0].metadata().brokers.len(), 1);

    deployment.ask(0, "topic create orders");
    deployment.check_storage();
    deployment.sql("UPDATE ottla.log SET state_end = 5");
    let output = deployment.run_on_storage(&["cluster", "check"]);
    assert!(
        String::from_utf8_lossy(&output.stdout).starts_with("orders-0: no row has the offsets from 0 to 4\n"),
        "{output:?}"
    );
    assert_eq!(output.status.code(), Some(6));

    let output = deployment.run_on_storage(&["cluster", "repair"]);
    assert!(
        output.status.code() == Some(6) && output.stdout.starts_with(b"orders-0: loses the offsets 0 to 4,"),
        "{output:?}"
    );
    let output = deployment.run_on_storage(&["cluster", "repair", "--yes"]);
    assert!(output.status.success(), "{output:?}");
    deployment.check_storage();
    deployment.brokers[0].end(Signal::TERM);
    deployment.sql("UPDATE ottla.log SET cut = 2, state = 'damaged' WHERE partition = 0");
    let output = deployment.run_on_storage(&["cluster", "repair", "--yes"]);
    assert!(output.status.success(), "{output:?}");
    deployment.check_storage();
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn a_repair_lists_stranded_objects_and_frees_them_only_when_confirmed() {
    let deployment = Deployment::start(1);
    let repair = |flags: &[&str]| {
        let output = deployment.run_on_storage(&[&["cluster", "repair", "--stranded"], flags].concat());
        (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
    };
    let nothing = (Some(0), "No object is stranded, so nothing was changed.\n".to_string());
    // The command refuses a database until a broker has marked the bucket with it.
    assert!(eventually(|| repair(&[]) == nothing), "{:?}", repair(&[]));

    let url = deployment.bucket.clone();
    let variables = deployment.s3.variables();
    let bucket = S3::new(&S3Options { url, variables, ..S3Options::default() }).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let key = "o/7fffffffffffffff/000000000001";
    let exists = || runtime.block_on(bucket.list("o/", None)).unwrap().iter().any(|it| it == key);
    runtime.block_on(bucket.put(key, vec!["records".into()])).unwrap();
    let listing = format!("{key}\nStranded objects: 1. ");
    for (flags, code) in [(&[][..], 6), (&["--yes"], 0)] {
        let (status, text) = repair(flags);
        assert!(status == Some(code) && text.starts_with(&listing), "{status:?} {text}");
        assert_eq!(text.contains("Freed the objects."), code == 0, "{text}");
    }
    assert_eq!(repair(&[]), nothing);
    assert!(eventually(|| !exists()));
}
