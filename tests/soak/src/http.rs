//! GET requests, each on a new connection. HTTP/1.0 has no chunks, so a body ends with its connection.

use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};
use ottla_testing_internal::PATIENCE;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

const RESPONSE_BYTES_MAX: u64 = 16 << 20;

/// Returns the body. Fails unless the status is 200.
pub async fn get(address: SocketAddr, path: &str) -> Result<String> {
    let mut response = String::new();
    let exchange =
        async { send(address, path).await?.take(RESPONSE_BYTES_MAX).read_to_string(&mut response).await };
    let request = || format!("GET {path}");
    timeout(PATIENCE, exchange).await.with_context(request)?.with_context(request)?;
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
    let status = head.split(' ').nth(1).unwrap_or("no response");
    ensure!(status == "200", "GET {path}: {status} {body}");
    Ok(body.to_owned())
}

/// Sends a request without reading its response.
pub async fn send(address: SocketAddr, path: &str) -> std::io::Result<TcpStream> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes()).await?;
    Ok(stream)
}
