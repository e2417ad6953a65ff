//! HTTP requests, each on a new connection. HTTP/1.0 has no chunks, so a body ends with its connection.

use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};
use ottla_testing_internal::PATIENCE;
use serde_json::Value;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

const RESPONSE_BYTES_MAX: u64 = 16 << 20;

/// Returns the body. Fails unless the status is 200.
pub async fn get(address: SocketAddr, path: &str) -> Result<String> {
    call(address, "GET", path, "", &[200]).await
}

/// Sends and returns JSON. Fails unless the status is 200.
pub async fn post(address: SocketAddr, path: &str, body: &Value) -> Result<Value> {
    Ok(call(address, "POST", path, &body.to_string(), &[200]).await?.parse()?)
}

/// Returns the body. Fails unless the response has one of these statuses.
pub async fn call(
    address: SocketAddr,
    method: &str,
    path: &str,
    body: &str,
    statuses: &[u16],
) -> Result<String> {
    let mut response = String::new();
    let exchange = async {
        send(address, method, path, body).await?.take(RESPONSE_BYTES_MAX).read_to_string(&mut response).await
    };
    let request = || format!("{method} {address}{path}");
    timeout(PATIENCE, exchange).await.with_context(request)?.with_context(request)?;
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
    let status = head.split(' ').nth(1).unwrap_or("no response");
    ensure!(status.parse().is_ok_and(|it| statuses.contains(&it)), "{}: {status} {body}", request());
    Ok(body.to_owned())
}

/// Sends a request without reading its response.
pub async fn send(address: SocketAddr, method: &str, path: &str, body: &str) -> std::io::Result<TcpStream> {
    let mut stream = TcpStream::connect(address).await?;
    let headers =
        format!("Host: {address}\r\nContent-Type: application/json\r\nContent-Length: {}", body.len());
    stream.write_all(format!("{method} {path} HTTP/1.0\r\n{headers}\r\n\r\n{body}").as_bytes()).await?;
    Ok(stream)
}
