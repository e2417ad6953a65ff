//! Deletes all records of a topic, like DeleteRecords up to the end of each partition.

use hyper::StatusCode;
use ottla_engine::rules::Operation;

use super::{complete, done, peers::Peers, topics::find};
use crate::{
    reply::{Answer, Error},
    request::Request,
};

pub(crate) async fn topic(request: Request) -> Answer {
    let topic = find(&request, Operation::Delete, &request.names[0])?;
    // An ignored `{"partition": 0}` would do harm.
    if !request.body.is_empty() {
        return Err(Error::invalid("this request takes no body: it empties all partitions"));
    }
    topic.check_trimmable()?;
    let (peers, all) = (Peers::of(request.broker()), topic.partitions.len());
    let advise = |error: Error| match error.status {
        StatusCode::MISDIRECTED_REQUEST => Error::new(
            error.status,
            format!(
                "nothing was deleted: {}. `ottla topic delete-records {} --before end` reaches all brokers",
                error.message, topic.name
            ),
        ),
        _ => error,
    };
    let bounds: Vec<_> =
        (0..all).map(|it| peers.bounds(&topic, it)).collect::<Result<_, _>>().map_err(advise)?;
    complete(Box::pin(async move {
        // Begin all deletions before waiting for one, so that they share a commit.
        let (storage, ends) = (request.broker().storage(), bounds.iter().map(|it| it.high_watermark));
        let begun = Vec::from_iter(
            topic.partitions.iter().zip(ends).map(|(log, end)| storage.delete_records(log, end)),
        );
        let (mut emptied, mut failure) = (0, None);
        for deletion in begun {
            match deletion.await {
                Ok(_) => emptied += 1,
                Err(error) => failure = Some(Error::from(error)),
            }
        }
        if emptied > 0 {
            request.audit("deleted records of a topic", &topic.name);
        }
        let Some(Error { status, message }) = failure else { return done() };
        Err(Error::new(status, format!("only {emptied} of {all} partitions were emptied: {message}")))
    }))
    .await?
}
