//! The calls of `Bucket`, on the simulated store, a folder and an S3 server.

use std::{fs, path::Path, sync::Arc, time::Duration};

use bytes::Bytes;
use ottla_budget::BucketPlan;
use ottla_simulator::simulate;
use ottla_storage::{BucketCall, Clock, Objects, SystemClock};
use ottla_storage_bucket::{BLOCK_BYTES, Bucket, BucketError, BucketOptions};
use ottla_storage_objects::{S3Error, S3Options, open_bucket_or_folder};
use ottla_testing_internal::{SimBucket, servers::S3Server};

use crate::claims::Directory;

const STORED_BLOCK: usize = BLOCK_BYTES + 4;

pub fn connect(objects: Arc<dyn Objects>, url: &str) -> Bucket {
    let options = BucketOptions { object_bytes: BLOCK_BYTES, parallel: 2, ..BucketOptions::new(url, 0) };
    Bucket::new(objects, options).unwrap()
}

pub fn simulated(store: &SimBucket) -> Bucket {
    connect(store.objects(), "sim://bucket")
}

pub fn folder(path: &Path) -> Bucket {
    let options = S3Options { url: format!("file://{}", path.display()), ..S3Options::default() };
    connect(open_bucket_or_folder(&options).unwrap(), &options.url)
}

fn content(len: usize) -> Bytes {
    (0..len).map(|at| (at % 251) as u8).collect()
}

fn read_all(bucket: &Bucket, keys: &[String]) -> Vec<Result<Bytes, BucketError>> {
    let mut objects = Vec::new();
    let mut bytes = Vec::new();
    for chunk in bucket.read_all(keys.iter().cloned()) {
        bytes.extend_from_slice(chunk.as_ref().map_or(&[], |chunk| &chunk.bytes));
        if chunk.as_ref().map_or(true, |chunk| chunk.is_last) {
            objects.push(chunk.and(Ok(std::mem::take(&mut bytes).into())));
        }
    }
    objects
}

fn list(bucket: &Bucket, prefix: &str, after: Option<&str>) -> Vec<String> {
    bucket.list(prefix, after).map(Result::unwrap).collect()
}

fn check_store(bucket: &Bucket) {
    let claim = Directory::new().start(bucket).unwrap();
    let lens = [0, 1, BLOCK_BYTES - 1, BLOCK_BYTES, BLOCK_BYTES + 1, 2 * BLOCK_BYTES, 5 * BLOCK_BYTES + 7];
    let keys = lens.map(|len| format!("some/{}/{len:09}", len / BLOCK_BYTES));
    let mut uploads = bucket.uploads();
    keys.iter().zip(lens).for_each(|(key, len)| uploads.write(key, content(len)).unwrap());
    uploads.finish().unwrap();
    assert!(read_all(bucket, &keys) == lens.map(|len| Ok(content(len))));
    for (key, len) in keys.iter().zip(lens) {
        for (start, end) in [(0, len), (len / 3, len / 2), (len / 2, len), (len, len)] {
            assert!(
                bucket.read(key, start as u64..end as u64) == Ok(content(len).slice(start..end)),
                "{key}"
            );
        }
        for beyond in [0..len as u64 + 1, 1 << 30..(1 << 30) + 1] {
            assert_eq!(bucket.read(key, beyond), Err(BucketError::Damaged(key.clone())));
        }
    }
    assert_eq!(list(bucket, "some", None), keys);
    assert_eq!(list(bucket, "some", Some(&keys[1])), keys[2..]);
    assert_eq!(list(bucket, "some/1", None), keys[3..5]);
    assert!(list(bucket, "som", None).is_empty());
    bucket.delete(&keys[..1]).unwrap();
    assert_eq!([0, 1].map(|at| bucket.exists(&keys[at])), [Ok(false), Ok(true)]);
    assert_eq!(read_all(bucket, &keys[..2]), [Err(BucketError::Missing(keys[0].clone())), Ok(content(1))]);
    bucket.delete(&keys).unwrap();
    assert!(list(bucket, "some", None).is_empty());
    claim.confirm().unwrap();
    assert_eq!(Directory::new().take_over(bucket).unwrap().number(), 2);
    assert!(claim.confirm().unwrap_err().is_fatal());
}

#[test]
fn the_simulated_store_keeps_objects_and_claims() {
    simulate(1, |_| check_store(&simulated(&SimBucket::default())));
}

#[test]
fn a_folder_keeps_objects_and_claims() {
    let root = tempfile::tempdir().unwrap();
    check_store(&folder(root.path()));
    assert!(!root.path().join("some").exists());
    assert_eq!(fs::read_dir(root.path().join(".ottla-uploads")).unwrap().count(), 0);
}

#[test]
fn a_folder_lists_several_pages_in_order() {
    let root = tempfile::tempdir().unwrap();
    let keys = Vec::from_iter((0..2100).map(|number| format!("some/{}/{number:04}", number / 700)));
    for path in keys.iter().map(|key| root.path().join(key)) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "").unwrap();
    }
    fs::write(root.path().join("some/.DS_Store"), "").unwrap();
    assert_eq!(list(&folder(root.path()), "some", None), keys);
}

#[test]
fn a_folder_needs_an_absolute_url() {
    for url in ["file://backup", "file:/backup", "/backup", "file://"] {
        let opened = open_bucket_or_folder(&S3Options { url: url.into(), ..S3Options::default() });
        assert!(matches!(opened, Err(S3Error::FolderUrl)), "{url}");
    }
}

#[test]
fn changed_truncated_and_misplaced_bytes_are_damage() {
    let store = SimBucket::default();
    let bucket = simulated(&store);
    let [own, other] = ["own", "other"].map(|key| {
        bucket.write(key, content(3 * BLOCK_BYTES)).unwrap();
        store.object(key).unwrap()
    });
    store.damage("own");
    assert_eq!(bucket.read("own", 0..9), Ok(content(9)), "other blocks stay readable");
    let mut swapped = own.to_vec();
    swapped[..2 * STORED_BLOCK].rotate_left(STORED_BLOCK);
    let truncated = [0, 3, 4, STORED_BLOCK, 2 * STORED_BLOCK, 3 * STORED_BLOCK, own.len() - 1]
        .map(|len| own.slice(..len));
    let wrong = [store.object("own").unwrap(), other, swapped.into(), [&own[..], b"x"].concat().into()];
    for (case, bytes) in truncated.into_iter().chain(wrong).enumerate() {
        store.replace_object("own", Some(bytes));
        assert!(read_all(&bucket, &["own".into()]) == [Err(BucketError::Damaged("own".into()))], "{case}");
    }
}

#[test]
fn a_hanging_call_ends_and_delays_no_other() {
    simulate(2, |_| {
        let store = SimBucket::default();
        let clock = SystemClock::new();
        let bucket = simulated(&store);
        store.stall(Some("slow"));
        let child = bucket.child();
        let sibling = bucket.child();
        let [first, second] = [&child, &sibling].map(|handle| handle.start_read("slow", 0..1));
        bucket.write("quick", content(1)).unwrap();
        child.cancel();
        assert!(first.wait().is_err() && child.exists("quick").is_err());
        assert_eq!(sibling.exists("quick"), Ok(true));
        assert!(bucket.with_time_limit(Duration::from_secs(1)).exists("slow").is_err());
        bucket.cancel();
        assert!(second.wait().is_err());
        assert!(clock.monotonic() < Duration::from_secs(2));

        let bucket = simulated(&store);
        assert!(matches!(bucket.write("slow", content(1)), Err(BucketError::Unavailable(_))));
        assert!(clock.monotonic() < Duration::from_secs(40));
        assert_eq!(bucket.calls()[BucketCall::Put as usize].errors, 3);
    });
}

#[test]
fn the_time_limit_adapts_to_a_slow_link() {
    simulate(1, |_| {
        let store = SimBucket::default();
        let bucket = simulated(&store);
        store.set_delay(Duration::from_secs(30));
        for requests in [2, 3] {
            bucket.write("large", vec![0; 1 << 20].into()).unwrap();
            assert_eq!(store.requests(BucketCall::Put), requests);
        }
    });
}

#[test]
fn both_streams_fit_into_the_share() {
    for share in (8..=256).map(|mib| mib << 20) {
        let BucketOptions { object_bytes, parallel, .. } = BucketOptions::new("", share);
        assert!(2 * (parallel + 1) * object_bytes <= BucketPlan::of(share).transfers, "{share}");
    }
}

/// `.ci/check-cluster` selects its tests by this name.
mod servers {
    use super::*;

    #[test]
    #[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
    fn an_s3_server_keeps_objects_and_claims() {
        let server = S3Server::start();
        let options =
            S3Options { url: server.new_url(), variables: server.variables(), uses_instance_role: false };
        check_store(&connect(open_bucket_or_folder(&options).unwrap(), &options.url));
    }
}
