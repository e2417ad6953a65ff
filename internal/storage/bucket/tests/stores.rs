//! The calls on stores with other habits than Amazon's. The tests of the binary have a backup and a restore for each provider.

use std::{cell::Cell, sync::Arc};

use ottla_storage::{Creation, Objects, first_keys, probe_bucket};
use ottla_storage_bucket::Bucket;
use ottla_storage_objects::{S3Options, open_bucket};
use ottla_testing_internal::servers::{Habits, ListOrder, S3Mock, Support};
use tokio::runtime::Builder;

use crate::calls::connect;

fn objects(store: &S3Mock) -> Arc<dyn Objects> {
    let options =
        S3Options { url: S3Mock::URL.into(), variables: store.variables(), uses_instance_role: false };
    open_bucket(&options).unwrap()
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}

fn key(folder: &str, number: usize) -> String {
    format!("{folder}/{number:05}")
}

/// Adds keys in this order. Returns all keys of the folder.
fn fill(store: &S3Mock, folder: &str, numbers: impl Iterator<Item = usize>) -> Vec<String> {
    numbers.for_each(|number| store.add(&key(folder, number)));
    store.keys().into_iter().filter(|key| key.starts_with(folder)).collect()
}

fn list(bucket: &Bucket, folder: &str, after: Option<&str>) -> Vec<String> {
    bucket.list(folder, after).map(Result::unwrap).collect()
}

#[test]
fn a_listing_is_complete_and_in_order_on_every_store() {
    use ListOrder::{Hash, Key, Time};
    for (order, start_after, starts_only_after_objects) in [
        (Key, Support::Applied, false),
        (Key, Support::Applied, true),
        (Key, Support::Ignored, false),
        (Key, Support::Refused, false),
        (Time, Support::Applied, true),
        (Hash, Support::Applied, false),
        (Hash, Support::Refused, false),
    ] {
        let habits = Habits {
            order,
            start_after,
            starts_only_after_objects,
            page_keys: Some(40),
            ..Habits::default()
        };
        let store = S3Mock::start(habits);
        let folders = [
            ("rising", fill(&store, "rising", 0..100)),
            ("falling", fill(&store, "falling", (0..100).rev())),
            ("few", fill(&store, "few", [2, 0, 1].into_iter())),
        ];
        for end in ["", "/0", "/00000", "/00001", "/00050-", "/00098", "/00099"] {
            // A new client knows nothing of the order. The first folder must not mislead it about the others.
            let bucket = connect(objects(&store), S3Mock::URL);
            for (folder, keys) in &folders {
                let after = (!end.is_empty()).then(|| format!("{folder}{end}"));
                let expected = Vec::from_iter(keys.iter().filter(|key| Some(*key) > after.as_ref()).cloned());
                assert_eq!(list(&bucket, folder, after.as_deref()), expected, "{habits:?} after {after:?}");
            }
        }
    }
}

#[test]
fn a_sorted_store_gets_one_request_for_each_page_and_one_to_prove_its_order() {
    let store = S3Mock::start(Habits::default());
    let cuts = fill(&store, "cuts", 0..2500);
    let bases = fill(&store, "bases", (0..96).rev());
    let count = |bucket: &Bucket, folder: &str, after: Option<&str>, expected: &[String]| {
        let before = store.listings();
        assert_eq!(list(bucket, folder, after), expected);
        store.listings() - before
    };
    let bucket = connect(objects(&store), S3Mock::URL);
    assert_eq!([(); 2].map(|()| count(&bucket, "cuts", Some(&cuts[2399]), &cuts[2400..])), [2, 1]);
    assert_eq!(count(&bucket, "cuts", None, &cuts), 3);
    // The bases are not in the order of their times, so they prove the order of all folders.
    let bucket = connect(objects(&store), S3Mock::URL);
    assert_eq!(count(&bucket, "bases", None, &bases), 1);
    assert_eq!(count(&bucket, "cuts", Some(&cuts[2399]), &cuts[2400..]), 1);
}

#[test]
fn a_large_unsorted_folder_is_read_in_bounded_steps() {
    let store = S3Mock::start(Habits { order: ListOrder::Hash, ..Habits::default() });
    let keys = fill(&store, "data", 0..10_001);
    let objects = objects(&store);
    assert!(block_on(objects.list("data", None)).unwrap() == keys[..10_000]);
    assert!(list(&connect(self::objects(&store), S3Mock::URL), "data", None) == keys);
}

#[test]
fn keys_that_arrive_during_an_unsorted_listing_leave_no_gap() {
    let store = S3Mock::start(Habits { order: ListOrder::Hash, page_keys: Some(10), ..Habits::default() });
    fill(&store, "cuts", 0..100);
    let objects = objects(&store);
    let next = Cell::new(100);
    let request = |token: Option<String>| {
        fill(&store, "cuts", next.replace(next.get() + 2)..next.get());
        let objects = &objects;
        async move { objects.list_page("cuts", None, token.as_deref()).await }
    };
    let keys = block_on(first_keys(request)).unwrap().keys;
    assert!(keys.len() > 104, "{keys:?}");
    assert_eq!(keys, store.keys()[..keys.len()]);
}

#[test]
fn pages_of_deleted_versions_do_not_end_a_listing() {
    let store = S3Mock::start(Habits { keeps_versions: true, page_keys: Some(10), ..Habits::default() });
    let keys = fill(&store, "cuts", 0..100);
    let bucket = connect(objects(&store), S3Mock::URL);
    bucket.delete(&[&keys[..25], &keys[65..95]].concat()).unwrap();
    assert_eq!(list(&bucket, "cuts", None), [&keys[25..65], &keys[95..]].concat());
    assert_eq!(list(&bucket, "cuts", Some(&keys[64])), keys[95..]);
}

#[test]
fn a_cluster_can_replace_its_mark_on_every_store() {
    let plain = Habits::default();
    let locked = Habits { keeps_versions: true, locks_versions: true, ..plain };
    for habits in [
        locked,
        Habits { crc32c: Support::Ignored, conditions: Support::Refused, ..locked },
        Habits { never_matches_tags: true, ..locked },
        Habits { limits_writes: true, ..plain },
    ] {
        let objects = objects(&S3Mock::start(habits));
        block_on(async {
            for text in ["first", "second"] {
                let seen = objects.revision("mark").await.unwrap();
                assert!(objects.replace("mark", text.into(), seen.as_ref()).await.unwrap(), "{habits:?}");
                assert_eq!(objects.revision("mark").await.unwrap().unwrap().bytes, text, "{habits:?}");
            }
        });
    }
}

#[test]
fn a_conflict_is_no_existing_object() {
    // Each call makes two attempts.
    let objects = objects(&S3Mock::start(Habits { conflicts: 3, ..Habits::default() }));
    block_on(async {
        let error = objects.create("a", "text".into()).await.unwrap_err();
        assert!(error.to_string().contains("ConditionalRequestConflict"), "{error}");
        assert_eq!(objects.create("a", "text".into()).await.unwrap(), Creation::Stored);
    });
}

#[test]
fn probes_at_the_same_time_do_not_disturb_each_other_and_leave_only_the_checksum() {
    let store = S3Mock::start(Habits::default());
    let (one, other) = (objects(&store), objects(&store));
    let (first, second) = block_on(async { tokio::join!(probe_bucket(&*one), probe_bucket(&*other)) });
    for facts in [first.unwrap(), second.unwrap()] {
        assert!(facts.has_conditions && !facts.keeps_versions, "{facts:?}");
        assert!(facts.listing_error.is_none() && facts.deletion_error.is_none(), "{facts:?}");
    }
    assert_eq!(store.keys(), ["test/checksum"]);
}
