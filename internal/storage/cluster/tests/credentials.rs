//! Credentials whose renewal fails. One scripted server on loopback issues them, and is the store.

use std::{sync::Arc, time::Duration};

use ottla_storage_cluster::{S3Options, open_bucket};
use ottla_testing_internal::within;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

#[derive(Clone, Copy)]
enum Issuer {
    Gives(&'static str),
    Fails,
    Hangs,
}

/// Each object consists of the token of its request. All credentials are due for renewal at once.
async fn answer(mut client: TcpStream, issuer: Issuer) -> std::io::Result<usize> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(client.read_u8().await?.into());
    }
    let line = head.lines().next().unwrap();
    let expiry = "2001-01-01T00:00:00Z";
    let (status, body) = match issuer {
        _ if line.contains("/events/") => {
            (200, ["old-token", "new-token"].into_iter().filter(|it| head.contains(it)).collect())
        }
        _ if line.contains("/container ") && !head.contains("authorization: test\r\n") => {
            (401, String::new())
        }
        Issuer::Fails => (503, String::new()),
        Issuer::Hangs => std::future::pending().await,
        Issuer::Gives(_) if line.contains("/api/token") || line.contains("credentials/ ") => {
            (200, "name".into())
        }
        Issuer::Gives(token) if line.contains("/oauth2/") => {
            (200, format!(r#"{{"access_token": "{token}", "expires_in": 200}}"#))
        }
        Issuer::Gives(token) if line.contains("/identity?") => {
            (200, format!(r#"{{"access_token": "{token}", "expires_on": "1"}}"#))
        }
        Issuer::Gives(token) => (
            200,
            format!(
                r#"{{"AccessKeyId": "a", "SecretAccessKey": "b", "Token": "{token}", "Expiration": "{expiry}"}}"#
            ),
        ),
    };
    let headers = "Connection: close\r\nETag: 1\r\nLast-Modified: Mon, 01 Jan 2001 00:00:00 GMT";
    let text = format!("HTTP/1.1 {status} -\r\n{headers}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    client.write_all(text.as_bytes()).await?;
    client.read_to_end(&mut Vec::new()).await
}

/// The variables choose the kind of login.
async fn check(scheme: &str, names: &[&str]) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "test").unwrap();
    let issuer = Arc::new(Mutex::new(Issuer::Gives("old-token")));
    let current = issuer.clone();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(answer(client, *current.lock()));
        }
    });
    let endpoints =
        ["AWS_ENDPOINT_URL", "AWS_METADATA_ENDPOINT", "AZURE_STORAGE_ENDPOINT", "AZURE_AUTHORITY_HOST"];
    let value = |name: &str| match name {
        _ if endpoints.contains(&name) => url.clone(),
        "AWS_CONTAINER_CREDENTIALS_FULL_URI" => format!("{url}/container"),
        "IDENTITY_ENDPOINT" => format!("{url}/identity"),
        _ if name.ends_with("_FILE") => file.path().display().to_string(),
        _ => "test".into(),
    };
    let all =
        endpoints.iter().chain(&["AZURE_STORAGE_ACCOUNT", "AZURE_CLIENT_ID", "AZURE_TENANT_ID"]).chain(names);
    let variables = all.map(|name| ((*name).into(), value(name))).collect();
    let options =
        S3Options { url: format!("{scheme}://events/test"), variables, uses_instance_role: names.is_empty() };
    let store = open_bucket(&options).unwrap();
    let token = async || store.revision("a").await.unwrap().unwrap().bytes;

    for (now, expected, is_reported) in [
        (Issuer::Gives("old-token"), "old-token", false),
        (Issuer::Fails, "old-token", true),
        (Issuer::Gives("new-token"), "new-token", false),
    ] {
        *issuer.lock() = now;
        let is_right = async || token().await == expected && store.renewal_failure().is_some() == is_reported;
        assert!(within(Duration::from_secs(60), is_right).await, "{names:?}: {expected}");
    }
    *issuer.lock() = Issuer::Hangs;
    tokio::time::sleep(Duration::from_millis(600)).await;
    assert_eq!([token().await, token().await], ["new-token"; 2]);
}

#[tokio::test]
async fn credentials_stay_in_use_while_their_renewal_fails() {
    tokio::join!(
        check("s3", &[]),
        check("s3", &["AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"]),
        check("s3", &["AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN"]),
        check("az", &["IDENTITY_ENDPOINT", "IDENTITY_HEADER"]),
        check("az", &["AZURE_CLIENT_SECRET"]),
        check("az", &["AZURE_FEDERATED_TOKEN_FILE"]),
    );
}
