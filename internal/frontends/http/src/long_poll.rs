//! Serves a request that waits for its answer. Meanwhile the connection does without hyper, whose buffers take 16 KiB.

use std::{future::pending, io};

use bytes::Buf;
use http_body_util::BodyExt;
use hyper::{Version, body::Incoming};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncWrite, AsyncWriteExt};

use crate::{
    guard::header,
    reply::{Later, Reply},
};

pub(crate) struct LongPoll {
    pub(crate) answer: Later,
    pub(crate) keeps_alive: bool,
}

impl LongPoll {
    /// Drops the wait if the client leaves. Returns whether the connection may have another request.
    pub(crate) async fn serve(
        self,
        stream: &mut (impl AsyncBufRead + AsyncWrite + Unpin),
    ) -> io::Result<bool> {
        let departure = async {
            if stream.fill_buf().await.is_ok_and(|next| !next.is_empty()) {
                pending::<()>().await;
            }
        };
        let reply = tokio::select! {
            biased;
            () = departure => return Ok(false),
            answer = self.answer => answer.unwrap_or_else(Reply::from),
        };
        Box::pin(write(stream, reply, self.keeps_alive)).await?;
        Ok(self.keeps_alive)
    }
}

/// Whether the client wants to use its connection again.
pub(crate) fn keeps_alive(request: &hyper::Request<Incoming>) -> bool {
    let mut options = header(request.headers(), "connection").unwrap_or_default().split(',');
    request.version() == Version::HTTP_11 && !options.any(|it| it.trim().eq_ignore_ascii_case("close"))
}

async fn write(stream: &mut (impl AsyncWrite + Unpin), reply: Reply, keeps_alive: bool) -> io::Result<()> {
    let (parts, body) = reply.into_response().into_parts();
    let body = body.collect().await.map_err(io::Error::other)?.to_bytes();
    let mut head = format!("HTTP/1.1 {}\r\ncontent-length: {}\r\n", parts.status, body.len());
    for (name, value) in &parts.headers {
        head.extend([name.as_str(), ": ", value.to_str().map_err(io::Error::other)?, "\r\n"]);
    }
    head.push_str(if keeps_alive { "\r\n" } else { "connection: close\r\n\r\n" });
    stream.write_all_buf(&mut head.as_bytes().chain(body)).await?;
    if keeps_alive { stream.flush().await } else { stream.shutdown().await }
}
