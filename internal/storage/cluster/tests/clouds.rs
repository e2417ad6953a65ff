//! Google Cloud Storage and Azure Blob Storage. `.ci/check-clouds` starts their emulators, and runs these tests.

use std::{env, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use ottla_conformance as conformance;
use ottla_storage::{Node, SystemClock, SystemRandom};
use ottla_storage_cluster::{
    ClusterStorage, Environment, Options, Postgres, S3Options, check, examine_bucket,
    objects::{ObjectError, Objects},
    open_bucket,
};
use ottla_testing::{Direction, Proxy};
use ottla_testing_internal::servers::PostgresServer;

/// The schemes, with the ports of their emulators on loopback.
fn emulators() -> [(&'static str, SocketAddr); 2] {
    let address = |name| ([127, 0, 0, 1], env::var(name).expect(name).parse::<u16>().unwrap()).into();
    [("gs", address("OTTLA_GS_PORT")), ("az", address("OTTLA_AZ_PORT"))]
}

fn options(url: &str, variables: &[(&str, &str)]) -> S3Options {
    let variables = variables.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
    S3Options { url: url.into(), variables, uses_instance_role: false }
}

fn open(scheme: &str, address: SocketAddr, place: &str) -> Arc<dyn Objects> {
    let file = tempfile::NamedTempFile::new().unwrap();
    let key = r#"{"disable_oauth": true, "client_email": "", "private_key": "", "private_key_id": ""}"#;
    std::fs::write(&file, format!("\u{feff}{key}\r\n")).unwrap();
    let variables = [
        ("GOOGLE_APPLICATION_CREDENTIALS", file.path().to_str().unwrap()),
        ("GOOGLE_BASE_URL", &format!("http://{address}")),
        ("AZURE_STORAGE_ACCOUNT", "tests"),
        ("AZURE_STORAGE_KEY", "dGVzdHM="),
        ("AZURE_STORAGE_ENDPOINT", &format!("http://{address}/tests/")),
    ];
    open_bucket(&options(&format!("{scheme}://{place}"), &variables)).unwrap()
}

/// `object_store` would ask the metadata service instead. Opening a bucket sends nothing.
#[test]
fn incomplete_credentials_are_refused() {
    let account = ("AZURE_STORAGE_ACCOUNT", "tests");
    for (url, variables, advice) in [
        ("gs://b/p", &[][..], "set GOOGLE_APPLICATION_CREDENTIALS"),
        ("gs://b/p", &[("GOOGLE_APPLICATION_CREDENTIALS", "/dev/null")], "not the key of a service account"),
        ("gs://b/p", &[("GOOGLE_BASE_URL", "host")], "must be a URL"),
        ("gs:///p", &[], "gs://BUCKET/PREFIX"),
        ("az://c/p", &[("AZURE_STORAGE_ACCOUNT", "a\nb")], "set AZURE_STORAGE_ACCOUNT"),
        ("az://c/p", &[account, ("AZURE_CLIENT_ID", "a"), ("AZURE_CLIENT_SECRET", "b")], "needs credentials"),
        ("az://c/p", &[account, ("AZURE_CREDENTIAL_TYPE", "managed_identity")], "needs credentials"),
    ] {
        let error = open_bucket(&options(url, variables)).unwrap_err().to_string();
        assert!(error.contains(advice), "{error}");
    }
}

#[tokio::test]
#[ignore = "needs emulators: run .ci/check-clouds"]
async fn reads_end_with_their_object_and_late_replacements_fail() {
    for (scheme, address) in emulators() {
        let store = open(scheme, address, "events/reads");
        store.put("a/b", vec!["0123".into(), "456".into()]).await.unwrap();
        for (range, expected) in [(0..7, "0123456"), (3..5, "34"), (5..99, "56"), (8..9, ""), (2..2, "")] {
            assert_eq!(store.get("a/b", range).await.unwrap(), expected, "{scheme}");
        }
        assert!(matches!(store.get("never", 0..1).await, Err(ObjectError::Missing(_))), "{scheme}");
        for text in ["first", "second"] {
            let seen = store.revision("mark").await.unwrap();
            assert!(store.replace("mark", text.into(), seen.as_ref()).await.unwrap(), "{scheme}");
            assert!(!store.replace("mark", "late".into(), seen.as_ref()).await.unwrap(), "{scheme}");
            assert_eq!(store.revision("mark").await.unwrap().unwrap().bytes, text);
        }
    }
}

#[tokio::test]
#[ignore = "needs emulators: run .ci/check-clouds"]
async fn listings_continue_after_a_key_and_deletions_take_many() {
    for (scheme, address) in emulators() {
        let store = open(scheme, address, "events/lists");
        let keys = Vec::from_iter((0..260).map(|number| format!("o/1/{number:04}")));
        let put = async |key: &String| store.put(key, vec!["x".into()]).await.unwrap();
        stream::iter(&keys).for_each_concurrent(4, &put).await;
        put(&"o/10/0".into()).await;
        assert_eq!(store.list("o/1", None).await.unwrap(), keys, "{scheme}");
        assert_eq!(store.list("o/1", Some(&keys[99])).await.unwrap(), keys[100..], "{scheme}");
        assert_eq!(store.list("o/1", Some(&keys[259])).await.unwrap(), [""; 0], "{scheme}");
        store.delete([vec!["never".into()], keys].concat()).await.expect(scheme);
        assert_eq!(store.list("o", None).await.unwrap(), ["o/10/0"], "{scheme}");
    }
}

#[tokio::test]
#[ignore = "needs emulators: run .ci/check-clouds"]
async fn a_damaged_upload_is_refused() {
    for (scheme, address) in emulators() {
        let proxy = Proxy::to(address);
        proxy.corrupt(Direction::ToServer, Some(50_000));
        let damaged =
            open(scheme, proxy.address(), "events/damage").put("a", vec![Bytes::from(vec![7; 90_000])]).await;
        let error = damaged.expect_err(scheme).to_string();
        assert!(error.contains("BadDigest") || error.contains("MD5"), "{error}");
        assert_eq!(open(scheme, address, "events/damage").revision("a").await.unwrap(), None);
    }
}

#[tokio::test]
#[ignore = "needs emulators: run .ci/check-clouds"]
async fn a_broker_finds_its_records_again() {
    let postgres = PostgresServer::start();
    for (scheme, address) in emulators() {
        let url = postgres.url(&postgres.create_database());
        let objects = open(scheme, address, "events/broker");
        let start = async || {
            let database = Postgres::new(&url, None, 0).unwrap();
            let environment = Environment {
                database: Arc::new(database.clone()),
                objects: objects.clone(),
                clock: Arc::new(SystemClock::new()),
                random: Arc::new(SystemRandom::open().unwrap()),
                spawn: Arc::new(|task| drop(tokio::spawn(task))),
                faults: Arc::new(|fault| panic!("{fault}")),
            };
            let options = Options {
                inline_bytes_per_second: 0,
                upload_interval: Duration::from_millis(1),
                ..Options::new(Node::default())
            };
            ClusterStorage::open(environment, Box::new(database), options).await.expect(scheme)
        };
        conformance::reopening(start).await;
        let report = check(&Postgres::read_only(&url, None).unwrap(), &*objects, true).await.unwrap();
        assert!(
            report.problems.is_empty() && !objects.list("o", None).await.unwrap().is_empty(),
            "{report:?}"
        );
        let facts = examine_bucket(objects, None).await.unwrap();
        assert!(facts.has_cluster && facts.store.has_conditions && !facts.store.keeps_versions, "{facts:?}");
        assert!(facts.store.listing_error.is_none() && facts.store.deletion_error.is_none(), "{facts:?}");
    }
}
