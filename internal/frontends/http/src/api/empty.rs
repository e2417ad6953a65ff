//! Deletes all records of a topic, like DeleteRecords up to the end of each partition.

use ottla_engine::{Trim, delete_records, rules::Operation};
use ottla_records::Offset;

use super::{
    complete,
    deletion_plan::{self, Confirm},
    done,
    topics::find,
};
use crate::{
    cluster::{calls::Detail, leaders},
    reply::{Answer, Error},
    request::Request,
};

pub(crate) async fn topic(request: Request) -> Answer {
    request.broker().controller().catch_up().await?;
    let topic = find(&request, Operation::Delete, &request.names[0])?;
    let confirm = Confirm::of_deletion(&request.body)?;
    request.broker().topics().check_trimmable(&topic)?;
    let advise = |error: Error| {
        let command = format!("ottla topic delete-records {} --before end", topic.name);
        Error::new(
            error.status,
            format!("nothing was deleted: {}. `{command}` connects to each leader", error.message),
        )
    };
    let found =
        leaders::require(request.broker(), &leaders::lookups(&topic), &Detail::None).await.map_err(advise)?;
    if confirm.needs_plan() {
        let found = Vec::from_iter(found.iter().copied().map(Some));
        if let Some(refusal) = confirm.refusal(deletion_plan::of_all_records(&request, &topic, &found).await)
        {
            return Ok(refusal);
        }
    }
    complete(Box::pin(async move {
        let broker = request.broker();
        let all = found.len();
        // Records may have arrived since the lookup. A deletion up to the earlier ends would not empty an ordered topic.
        let is_plain = broker.topics().view_of(&topic).is_none();
        let trims = Vec::from_iter(topic.partitions.iter().zip(found.iter()).map(|(log, it)| Trim {
            topic: topic.clone(),
            log: log.clone(),
            before: is_plain.then_some(Offset(it.extent.end)),
        }));
        let mut emptied = 0;
        let mut failure = None;
        for deleted in delete_records(broker.controller(), &confirm.requester(&request), &trims).await {
            match deleted {
                Ok(_) => emptied += 1,
                Err(error) => failure = Some(Error::from(error)),
            }
        }
        request.services.monitor.surveys.outdate();
        // A leader that has not answered may have deleted its records.
        if emptied > 0 || !broker.ownership().leads_all(&topic) {
            request.audit("deleted records of a topic", &topic.name);
        }
        let Some(Error { status, message, .. }) = failure else { return done() };
        Err(Error::new(status, format!("only {emptied} of {all} partitions were emptied: {message}")))
    }))
    .await?
}
