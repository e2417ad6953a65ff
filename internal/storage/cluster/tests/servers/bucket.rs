//! The calls to S3.

use std::fmt::Display;

use futures_util::{StreamExt, stream};
use ottla_storage_cluster::{
    S3, S3Options,
    objects::{ObjectError, Objects},
};
use ottla_testing::{Direction, Proxy};
use ottla_testing_internal::servers::S3Server;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};

use super::{
    relay::Relay,
    site::{MINIO, Site},
};

/// A new prefix behind this address, with more variables.
fn s3_at(address: impl Display, more: &[(&str, String)]) -> S3 {
    let more = more.iter().map(|(name, value)| ((*name).into(), value.clone()));
    let variables = S3Server::variables_at(address).into_iter().chain(more).collect();
    S3::new(&S3Options { url: MINIO.new_url(), variables, uses_instance_role: false }).unwrap()
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_read_ends_with_its_object() {
    let s3 = Site::new().s3();
    s3.put("a/b", vec!["0123".into(), "456".into()]).await.unwrap();
    for (range, expected) in [(0..7, "0123456"), (3..5, "34"), (5..99, "56"), (7..9, ""), (2..2, "")] {
        assert_eq!(s3.get("a/b", range).await.unwrap(), expected);
    }
    s3.delete(Vec::new()).await.unwrap();
    s3.delete(vec!["a/b".into(), "never".into()]).await.unwrap();
    assert!(matches!(s3.get("a/b", 0..1).await, Err(ObjectError::Missing(key)) if key == "a/b"));
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_listing_has_pages() {
    let s3 = Site::new().s3();
    let keys = Vec::from_iter((0..1002).map(|number| format!("o/1/{number:04}")));
    let put = async |key: &String| s3.put(key, vec!["x".into()]).await.unwrap();
    stream::iter(&keys).for_each_concurrent(16, &put).await;
    put(&"o/10/0".into()).await;
    assert_eq!(s3.list("o/1", None).await.unwrap(), keys[..1000]);
    assert_eq!(s3.list("o/1", Some(&keys[999])).await.unwrap(), keys[1000..]);
    assert_eq!(s3.list("o/1", Some(&keys[1001])).await.unwrap(), [""; 0]);
    s3.delete(keys).await.unwrap();
    assert_eq!(s3.list("o", None).await.unwrap(), ["o/10/0"]);
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_damaged_upload_is_refused() {
    let without_crc = Relay::refusing("x-amz-checksum-crc32c:").await;
    for server in [MINIO.address(), without_crc.address] {
        let proxy = Proxy::to(server);
        proxy.corrupt(Direction::ToServer, Some(50_000));
        let s3 = s3_at(proxy.address(), &[]);
        let bytes = bytes::Bytes::from(vec![7; 100_000]);
        match s3.put("a", vec![bytes.clone()]).await {
            // A repetition has succeeded.
            Ok(()) => assert!(s3.get("a", 0..100_000).await.unwrap() == bytes, "a damaged upload was stored"),
            Err(_) => assert!(matches!(s3.get("a", 0..1).await, Err(ObjectError::Missing(_)))),
        }
    }
    assert!(without_crc.count("content-md5:") > 2);
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn only_one_of_two_replacements_succeeds() {
    let s3 = s3_at(MINIO.address(), &[]);
    assert_eq!(s3.revision("a").await.unwrap(), None);
    for text in ["first", "second"] {
        let seen = s3.revision("a").await.unwrap();
        assert!(s3.replace("a", text.into(), seen.as_ref()).await.unwrap());
        assert!(!s3.replace("a", "late".into(), seen.as_ref()).await.unwrap());
        assert_eq!(s3.revision("a").await.unwrap().unwrap().bytes, text);
    }
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_store_may_lack_conditional_writes_or_bulk_deletion() {
    for lacking in ["\r\nif-", "?delete"] {
        let relay = Relay::refusing(lacking).await;
        let s3 = s3_at(relay.address, &[]);
        let mut refused = Vec::new();
        for _ in 0..2 {
            assert!(s3.replace("o/a", "text".into(), None).await.unwrap());
            assert_eq!(s3.list("o", None).await.unwrap(), ["o/a"]);
            s3.delete(vec!["o/a".into(), "o/never".into()]).await.unwrap();
            assert_eq!(s3.list("o", None).await.unwrap(), [""; 0]);
            refused.push(relay.count(lacking));
        }
        assert!(refused[0] > 0 && refused[1] == refused[0], "{lacking}: {refused:?}");
    }
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_refused_bulk_deletion_is_tried_again_later() {
    let relay = Relay::refusing("?delete").await;
    let s3 = s3_at(relay.address, &[]);
    let mut attempts = Vec::new();
    for _ in 0..9 {
        s3.delete(vec!["a".into()]).await.unwrap();
        attempts.push(relay.count("?delete"));
    }
    assert!(attempts[0] == attempts[7] && attempts[7] < attempts[8], "{attempts:?}");
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn an_endpoint_with_the_name_of_the_bucket_deletes_objects_and_is_explained() {
    let url = MINIO.new_url();
    let right = S3Server::variables_at(MINIO.address());
    let (bucket, prefix) = url.trim_start_matches("s3://").split_once('/').unwrap();
    let endpoint = ("AWS_ENDPOINT_URL".into(), format!("http://{}/{bucket}", MINIO.address()));
    let open = |url, variables| S3::new(&S3Options { url, variables, uses_instance_role: false }).unwrap();
    let s3 = open(url.clone(), right.iter().cloned().chain([endpoint]).collect());
    for key in ["o/a", "o/b", "o/c"] {
        s3.put(key, vec!["text".into()]).await.unwrap();
    }
    s3.delete(vec!["o/a".into(), "o/b".into()]).await.unwrap();
    let error = s3.list("o", None).await.unwrap_err().to_string();
    assert!(error.contains("s3://BUCKET/BUCKET/PREFIX"), "{error}");
    let advised = open(format!("s3://{bucket}/{bucket}/{prefix}"), right);
    assert_eq!(advised.list("o", None).await.unwrap(), ["o/c"]);
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn variables_may_end_with_a_line_break() {
    let variables =
        S3Server::variables_at(MINIO.address()).into_iter().map(|(name, value)| (name, value + "\r\n"));
    let options =
        S3Options { url: MINIO.new_url(), variables: variables.collect(), uses_instance_role: false };
    let s3 = S3::new(&options).unwrap();
    s3.put("a", vec!["text".into()]).await.unwrap();
    assert_eq!(s3.get("a", 0..9).await.unwrap(), "text");
}

#[tokio::test]
#[ignore = "needs Postgres and MinIO: run .ci/check-cluster"]
async fn a_proxy_carries_the_requests_unless_the_bucket_is_on_loopback() {
    for (endpoint, expected) in [("bucket.test".into(), 1), (MINIO.address().to_string(), 0)] {
        let relay = Relay::refusing("nothing").await;
        let s3 = s3_at(&endpoint, &[("http_proxy", format!("http://me:secret@{}", relay.address))]);
        s3.put("a", vec!["text".into()]).await.unwrap();
        assert_eq!(s3.get("a", 0..9).await.unwrap(), "text");
        assert_eq!(relay.count("proxy-authorization: basic").min(1), expected, "{endpoint}");
    }
}

#[tokio::test]
async fn a_failing_proxy_is_reported() {
    // Nothing listens on the port of a socket that is only bound.
    let proxy = tokio::net::TcpSocket::new_v4().unwrap();
    proxy.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let mut variables = Vec::from_iter(S3Server::variables_at("bucket.test"));
    variables.push(("HTTP_PROXY".into(), format!("http://me:secret@{}", proxy.local_addr().unwrap())));
    let s3 =
        S3::new(&S3Options { url: "s3://bucket/a".into(), variables, uses_instance_role: false }).unwrap();
    let error = s3.get("a", 0..9).await.unwrap_err().to_string();
    assert!(error.contains("through the proxy: ") && !error.contains("secret"), "{error}");
}

/// A store whose answer, a status and a body, follows from the first line of the request.
async fn scripted(answer: fn(&str) -> (u16, &'static str)) -> S3 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let variables = S3Server::variables_at(listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut head = String::new();
                while !head.ends_with("\r\n\r\n") {
                    head.push(client.read_u8().await?.into());
                }
                let (status, body) = answer(head.lines().next().unwrap());
                let length = body.len();
                let text = format!(
                    "HTTP/1.1 {status} -\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
                );
                client.write_all(text.as_bytes()).await?;
                client.read_to_end(&mut Vec::new()).await
            });
        }
    });
    S3::new(&S3Options { url: "s3://events/test".into(), variables, uses_instance_role: false }).unwrap()
}

#[tokio::test]
async fn a_store_may_answer_a_range_with_the_whole_object() {
    let s3 = scripted(|_| (200, "0123456")).await;
    assert_eq!(s3.revision("mark").await.unwrap().unwrap().bytes, "0123456");
    assert_eq!(s3.get("cluster", 0..64).await.unwrap(), "0123456");
    assert_eq!(s3.get("a", 0..3).await.unwrap(), "012");
    assert!(matches!(s3.get("a", 2..5).await, Err(ObjectError::Failed(_))));
}

#[tokio::test]
async fn an_error_has_no_entities_of_xml() {
    let s3 =
        scripted(|_| (400, "<Error><Code>Region</Code><Message>use &#39;eu&#39;</Message></Error>")).await;
    let error = s3.revision("mark").await.unwrap_err().to_string();
    assert!(error.ends_with("Region: use 'eu'"), "{error}");
}

#[tokio::test]
async fn a_deletion_goes_on_after_a_refusal_and_names_the_objects_that_stay() {
    let s3 = scripted(|line| match line {
        _ if line.contains("/missing") => (404, ""),
        _ if line.contains("/locked") || line.contains("?delete") => (403, ""),
        _ => (204, ""),
    })
    .await;
    let result = s3.delete(["a", "locked", "missing", "z"].map(Into::into).into()).await;
    assert!(
        matches!(&result, Err(ObjectError::Undeleted { keys, .. }) if keys.iter().eq(["locked"])),
        "{result:?}"
    );
}

#[tokio::test]
async fn only_a_missing_object_confirms_a_bulk_deletion() {
    fn answer<const LOOKUP: u16>(line: &str) -> (u16, &'static str) {
        match line {
            _ if line.contains("?delete") => {
                (200, "<DeleteResult><Deleted><Key>test/a</Key></Deleted></DeleteResult>")
            }
            _ if line.starts_with("HEAD") => (LOOKUP, ""),
            _ => (403, ""),
        }
    }
    scripted(answer::<404>).await.delete(vec!["a".into()]).await.unwrap();
    assert!(scripted(answer::<403>).await.delete(vec!["a".into()]).await.is_err());
}
