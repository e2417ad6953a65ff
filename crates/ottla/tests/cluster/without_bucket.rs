//! A cluster on Postgres alone, from its import to its move into a bucket.

use std::{fs, mem, process::Output};

use ottla_testing_internal::{Signal, eventually};

use super::{
    deployment::{Deployment, ottla},
    load::Load,
};
use crate::serve::process::{Ottla, dir};

const SERVE: &[&str] = &["serve", "--listen=127.0.0.1:0", "--set=http.listen=off"];

#[track_caller]
fn check(output: &Output, code: i32, expected: &str) {
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(code) && text.contains(expected), "{}: {text}", output.status);
}

fn import_a_record(deployment: &Deployment) {
    let dir = dir();
    let data = dir.path().join("single");
    let input = dir.path().join("input");
    let single = Ottla::start_on(dir.path(), &["--listen=127.0.0.1:0", "--data", data.to_str().unwrap()]);
    let at = format!("--bootstrap={}", single.addresses[0]);
    fs::write(&input, "tea\n").unwrap();
    check(&ottla(&["topic", "create", "orders", &at]).output().unwrap(), 0, "");
    check(&ottla(&["produce", "orders", &at]).stdin(fs::File::open(input).unwrap()).output().unwrap(), 0, "");
    single.stop_and_read();
    check(&deployment.run_on_storage(&["cluster", "import", data.to_str().unwrap()]), 0, "imported");
}

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn records_survive_crashes_and_a_move_to_a_bucket() {
    let mut deployment = Deployment::prepare(2, "64MiB");
    let bucket = mem::take(&mut deployment.bucket);
    let url = deployment.postgres.url(&deployment.database);
    let without = |arguments: &[&str]| ottla(arguments).args(["--cluster", &url]).output().unwrap();
    import_a_record(&deployment);
    deployment.start_missing();
    let load = Load::start(&deployment);
    assert!(deployment.brokers[0].output().contains("none: the records are in the database"));
    let doctor =
        String::from_utf8(without(&["doctor", "-b", &deployment.brokers[0].address.to_string()]).stdout)
            .unwrap();
    assert!(
        doctor.contains("none: the records are in Postgres") && doctor.contains("in these tables"),
        "{doctor}"
    );

    deployment.brokers[1].end(Signal::KILL);
    load.await_progress();
    deployment.postgres.kill();
    deployment.postgres.start_again();
    load.await_progress();
    assert!(eventually(|| deployment.sql("SELECT count(*) > 1 FROM segment") == "t"));

    deployment.bucket = bucket;
    check(&deployment.run_on_storage(&["cluster", "move"]), 4, "brokers are running (1)");
    load.await_progress();
    deployment.brokers[0].end(Signal::TERM);
    check(&without(&["cluster", "check", "--records"]), 0, "All records are intact");
    for command in [SERVE, &["cluster", "check"]] {
        check(&deployment.run_on_storage(command), 4, "leave out --bucket");
    }
    for _ in 0..2 {
        check(&deployment.run_on_storage(&["cluster", "move"]), 0, "The bucket has all records");
    }
    for command in [SERVE, &["cluster", "check"]] {
        check(&without(command), 4, "name it with --bucket");
    }
    deployment.start_missing();
    load.await_progress();
    load.finish();
    assert_eq!(deployment.ask(0, "consume orders --from beginning -n 1"), "tea\n");
    deployment.check_storage();
}
