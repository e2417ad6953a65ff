//! An HTTP server before the S3 server. It plays a proxy, or a store that lacks a feature.

use std::{net::SocketAddr, sync::Arc};

use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional},
    net::{TcpListener, TcpStream},
};

use super::site::MINIO;

pub struct Relay {
    pub address: SocketAddr,
    /// The heads of all requests, in lower case.
    heads: Arc<Mutex<Vec<String>>>,
}

impl Relay {
    /// Refuses the requests whose heads have this text, with the status 501.
    pub async fn refusing(text: &'static str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let relay = Self { address: listener.local_addr().unwrap(), heads: Arc::default() };
        let heads = relay.heads.clone();
        let server = MINIO.address();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(serve(client, server, text, heads.clone()));
            }
        });
        relay
    }

    /// How many requests had this text in their heads.
    pub fn count(&self, text: &str) -> usize {
        self.heads.lock().iter().filter(|head| head.contains(text)).count()
    }
}

async fn serve(
    mut client: TcpStream,
    server: SocketAddr,
    refused: &str,
    heads: Arc<Mutex<Vec<String>>>,
) -> std::io::Result<()> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(client.read_u8().await?.into());
    }
    heads.lock().push(head.to_lowercase());
    if head.to_lowercase().contains(refused) {
        client
            .write_all(b"HTTP/1.1 501 Not Implemented\r\nConnection: close\r\nContent-Length: 0\r\n\r\n")
            .await?;
        return client.read_to_end(&mut Vec::new()).await.map(drop);
    }
    let mut server = TcpStream::connect(server).await?;
    server.write_all(head.replace("\r\n\r\n", "\r\nConnection: close\r\n\r\n").as_bytes()).await?;
    copy_bidirectional(&mut client, &mut server).await.map(drop)
}
