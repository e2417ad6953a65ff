//! Relays one connection of a Kafka client. Answers keep the order of their requests, whether the broker or a rule gives them.

use std::{io, pin::pin};

use bytes::Bytes;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{
        TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
    sync::mpsc,
};

use crate::{
    KafkaBroker,
    plan::{Answer, LENGTH_BYTES, Plan},
};

/// The most requests that await their answers.
const PENDING_MAX: usize = 64;
/// The longest frame, in bytes. A broker takes requests of 100 MiB by default.
const FRAME_BYTES_MAX: u32 = 256 << 20;

/// Relays until one side closes, or a rule drops the connection.
pub(crate) async fn relay(
    client: &mut TcpStream,
    upstream: &mut TcpStream,
    broker: &KafkaBroker,
) -> io::Result<()> {
    let (from_client, to_client) = client.split();
    let (from_broker, to_broker) = upstream.split();
    let (expect, expected) = mpsc::channel(PENDING_MAX);
    let mut answers = pin!(pass_answers(BufReader::new(from_broker), to_client, expected));
    tokio::select! {
        // A request must reach the broker before its connection is dropped.
        biased;
        requests = pass_requests(BufReader::new(from_client), to_broker, expect, broker) => {
            requests?;
            answers.await
        }
        ended = &mut answers => ended,
    }
}

async fn pass_requests(
    mut client: BufReader<ReadHalf<'_>>,
    mut upstream: WriteHalf<'_>,
    expect: mpsc::Sender<Answer>,
    broker: &KafkaBroker,
) -> io::Result<()> {
    while !client.fill_buf().await?.is_empty() {
        let frame = read_frame(&mut client).await?;
        let Plan { delay, forward, answer } = broker.plan(&frame);
        if let Some(delay) = delay {
            delay.wait().await;
        }
        let is_last = matches!(answer, Answer::Close | Answer::CloseAfterBroker);
        let Ok(place) = expect.reserve().await else { return Ok(()) };
        upstream.write_all(&forward.unwrap_or_default()).await?;
        place.send(answer);
        if is_last {
            return Ok(());
        }
    }
    upstream.shutdown().await
}

async fn pass_answers(
    mut upstream: BufReader<ReadHalf<'_>>,
    mut client: WriteHalf<'_>,
    mut expected: mpsc::Receiver<Answer>,
) -> io::Result<()> {
    loop {
        let answer = tokio::select! {
            biased;
            answer = expected.recv() => answer,
            // The broker sends nothing unasked, so it has closed the connection.
            _ = upstream.fill_buf() => None,
        };
        let frame = match answer {
            None | Some(Answer::Close) => return Ok(()),
            Some(Answer::CloseAfterBroker) => return read_frame(&mut upstream).await.map(drop),
            Some(Answer::Nothing) => continue,
            Some(Answer::FromBroker) => read_frame(&mut upstream).await?,
            Some(Answer::Edited(edit)) => edit(read_frame(&mut upstream).await?).map_err(io::Error::other)?,
            Some(Answer::Own(frame)) => frame,
        };
        client.write_all(&frame).await?;
    }
}

/// Reads a frame with its length field. It takes memory only as its bytes arrive.
async fn read_frame(stream: &mut BufReader<ReadHalf<'_>>) -> io::Result<Bytes> {
    let length = stream.read_u32().await?;
    if length > FRAME_BYTES_MAX {
        return Err(io::Error::other(format!(
            "a frame has {length} bytes; is the peer a Kafka client without TLS?"
        )));
    }
    let mut frame = length.to_be_bytes().to_vec();
    stream.take(length.into()).read_to_end(&mut frame).await?;
    if frame.len() < LENGTH_BYTES + length as usize {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(frame.into())
}
