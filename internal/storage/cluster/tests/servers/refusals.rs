//! Odd texts, wrong settings, and TLS.

use ottla_storage::{
    GroupChange, GroupKind, GroupRow, GroupStore, MemberRow, OffsetStore, Random, SeededRandom, SettingStore,
    SettingsOwner, StateStoreError, TransactionChange, TransactionStore,
};
use ottla_storage_cluster::{
    Postgres, S3, S3Error, S3Options, check, database_errors, meta::Database, objects::IncarnationId,
};
use ottla_testing_internal::{
    Authority,
    servers::{PostgresServer, S3Server},
};

use super::{
    site::{AUTHORITY, POSTGRES, Site, options},
    transactions::{change, offset},
};

/// A text that begins with NUL, and that Postgres cannot compress.
fn text(len: usize) -> String {
    let random = SeededRandom::new(1);
    std::iter::once('\0').chain((1..len).map(|_| char::from(random.next_u64() as u8 & 127))).collect()
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_long_id_is_refused_without_harm_to_other_changes() {
    let member = Site::new().join(1).await;
    let store = &member.stores;
    for (id, fits) in
        [(text(2048), true), (text(2049), false), (text(32767), false), ("a".repeat(3000), false)]
    {
        let long = text(32767);
        let state = bytes::Bytes::from("state");
        let row = GroupRow {
            id: id.as_str().into(),
            kind: GroupKind::Classic,
            epoch: 1,
            protocol_type: long.clone(),
            state: state.clone(),
            empty_since: None,
        };
        let member_id = long.as_str().into();
        let instance_id = Some(long.as_str().into());
        let joined = MemberRow { member_id, instance_id, client_id: long.clone(), client_host: long, state };
        let changes = vec![
            GroupChange::PutGroup(row.clone()),
            GroupChange::PutMember { group: row.id.clone(), member: joined.clone() },
        ];
        let pending = TransactionChange {
            offsets: Some((row.id.clone(), vec![offset(0, 1)])),
            ..change("t", None, &[])
        };
        // These share a transaction at first.
        let (before, a, b, c, d, e, after) = tokio::join!(
            store.commit_offsets("before", vec![offset(0, 1)]),
            store.change_groups(changes),
            store.commit_offsets(&id, vec![offset(0, 1)]),
            store.change_transaction(change(&id, None, &[0])),
            store.change_transaction(pending),
            store.replace_settings(
                SettingsOwner::Group(id.clone()),
                [("\0".into(), "\0".into())].into(),
                u64::MAX
            ),
            store.commit_offsets("after", vec![offset(0, 1)]),
        );
        before.and(after).unwrap();
        for result in [a, b, c, d, e.map(drop)] {
            match result {
                Ok(()) => assert!(fits),
                Err(StateStoreError::Refused(why)) => assert!(!fits && why.contains("2048 bytes"), "{why}"),
                Err(error) => panic!("{error}"),
            }
        }
        let loaded = store.load_group(&id).await.unwrap().map(|group| (group.row, group.members));
        assert!(loaded == fits.then(|| (row, vec![joined])));
        assert_eq!(store.has_offsets(&id).await.unwrap(), fits);
    }
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_wrong_setting_gives_a_clear_error_without_secrets() {
    let site = Site::new();
    let other = Site::new();
    let fails = async |url: &str, bucket: &S3Options, advice: &str| {
        let wrong = Site { database: String::new(), url: url.into(), bucket: bucket.clone() };
        let error = wrong.try_open(options(1)).await.unwrap_err();
        let shown = format!("{error} {error:?}");
        assert!(shown.contains(advice), "{shown}");
        assert!(!shown.contains(PostgresServer::PASSWORD) && !shown.contains(S3Server::SECRET), "{shown}");
    };
    let reader = Postgres::read_only(&site.url, None).unwrap();
    assert!(check(&reader, &site.s3(), false).await.unwrap_err().to_string().contains("no tables"));
    fails(&site.url.replace('@', "x@"), &site.bucket, "password authentication failed").await;
    fails(&POSTGRES.url("missing"), &site.bucket, "database \"missing\" does not exist").await;
    fails(&POSTGRES.url("postgres"), &site.bucket, "permission denied").await;
    // SeaweedFS creates a missing bucket.
    if std::env::var_os("OTTLA_SEAWEEDFS").is_none() {
        fails(&site.url, &S3Options { url: "s3://missing/a".into(), ..site.bucket.clone() }, "NoSuchBucket")
            .await;
    }
    for (name, advice) in
        [("AWS_ACCESS_KEY_ID", "InvalidAccessKeyId"), ("AWS_SECRET_ACCESS_KEY", "SignatureDoesNotMatch")]
    {
        let mut bucket = site.bucket.clone();
        bucket.variables.iter_mut().filter(|it| it.0 == name).for_each(|it| it.1.push('x'));
        fails(&site.url, &bucket, advice).await;
    }
    drop(site.open(options(2)).await);
    fails(&site.url, &other.bucket, "another bucket").await;
    fails(&other.url, &site.bucket, "another database").await;
    site.observer().await.sql("UPDATE counter SET value = 4 WHERE name = 'format'").await;
    fails(&site.url, &site.bucket, "newer release").await;
}

/// This sends no request.
#[test]
fn incomplete_or_unusable_credentials_are_refused() {
    let error = |variables: &[(&str, &str)]| {
        let variables = variables.iter().chain(&[("AWS_ENDPOINT_URL", "http://127.0.0.1:1")]);
        let variables = variables.map(|(name, value)| ((*name).into(), (*value).into())).collect();
        S3::new(&S3Options { url: "s3://bucket".into(), variables, uses_instance_role: false }).unwrap_err()
    };
    for name in ["AWS_ACCESS_KEY_ID", "AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_CONTAINER_CREDENTIALS_FULL_URI"] {
        assert!(matches!(error(&[(name, "x")]), S3Error::Credentials), "{name}");
    }
    let shown = error(&[("AWS_ACCESS_KEY_ID", "i\nd"), ("AWS_SECRET_ACCESS_KEY", "x")]).to_string();
    assert!(shown.starts_with("AWS_ACCESS_KEY_ID has a space, a line break"), "{shown}");
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn the_refusal_of_a_server_without_tls_names_the_mode_that_works() {
    let server = PostgresServer::start();
    let url = server.url(&server.create_database());
    let database = |url: &str| Postgres::new(url, None, 1).unwrap();
    let error = database(&format!("{url}?sslmode=require")).connect(IncarnationId(1)).await.unwrap_err();
    assert!(error.0.contains("add `sslmode=disable`") && database_errors::is_permanent(&error), "{error}");
    database(&format!("{url}?sslmode=disable")).connect(IncarnationId(1)).await.unwrap();
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn sslmode_decides_about_encryption_and_verification() {
    let site = Site::new();
    let observer = site.observer().await;
    let directory = tempfile::tempdir().unwrap();
    let [right, wrong] =
        [("right", AUTHORITY.pem()), ("wrong", Authority::new().pem())].map(|(name, pem)| {
            std::fs::write(directory.path().join(name), pem).unwrap();
            format!("sslmode=verify-full&sslrootcert={}", directory.path().join(name).display())
        });
    let cases = [
        ("127.0.0.1", "sslmode=disable", Ok("f")),
        ("127.0.0.1", "", Ok("t")),
        ("127.0.0.1", "sslmode=require", Ok("t")),
        ("localhost", &right, Ok("t")),
        ("127.0.0.1", &right, Err("not valid for name")),
        ("localhost", &wrong, Err("invalid peer certificate")),
    ];
    for (incarnation, (host, query, expected)) in (1..).zip(cases) {
        let url = format!(
            "{}?hostaddr=127.0.0.1&application_name={incarnation}&{query}",
            site.url.replace("127.0.0.1", host)
        );
        match (Postgres::new(&url, None, 1).unwrap().connect(IncarnationId(incarnation)).await, expected) {
            (Ok(_open), Ok(is_encrypted)) => {
                let ssl = format!(
                    "SELECT DISTINCT ssl FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) WHERE application_name = '{incarnation}'"
                );
                assert_eq!(observer.sql(&ssl).await, is_encrypted, "{query}");
            }
            (Err(error), Err(advice)) => assert!(error.0.contains(advice), "{error}"),
            (result, _) => panic!("{host} {query}: {result:?}"),
        }
    }
}
