//! New brokers can use the database and the bucket of commit 3d8350f. `serve::data_of_3d8350f` lists their contents.

use std::{fs, path::Path};

use ottla_storage_cluster::{S3, S3Options, objects::Objects};
use rustix::process::Signal;

use super::deployment::Deployment;
use crate::serve::data_of_3d8350f::{SETTINGS, check_whole, restart_producer, unpack};

/// Fills new servers from the archive, and starts a broker.
fn restore() -> Deployment {
    let (dir, mut deployment) = (unpack("3d8350f-cluster.tar.gz"), Deployment::prepare(1, "64MiB"));
    let dump = fs::read_to_string(dir.path().join("database.sql")).unwrap();
    deployment.sql(&format!("SET ROLE ottla; {dump}"));
    let options = S3Options {
        url: deployment.bucket.clone(),
        variables: deployment.s3.variables(),
        ..S3Options::default()
    };
    upload(&S3::new(&options).unwrap(), &dir.path().join("bucket"));
    deployment.arguments = SETTINGS;
    deployment.check_storage();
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

#[test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
fn a_database_with_its_bucket_opens_completely() {
    let mut deployment = restore();
    restart_producer(deployment.brokers[0].address);
    check_whole(deployment.brokers[0].address);

    // The first broker may have converted the tables, and has merged old runs.
    assert_eq!(deployment.brokers[0].end(Signal::TERM), Some(0));
    deployment.check_storage();
    deployment.start_missing();
    check_whole(deployment.brokers[0].address);
}
