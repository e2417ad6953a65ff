//! Adds to the positions of a group what only the leaders of their partitions know.

use ottla_engine::{Broker, lag::Position};
use ottla_monitor::Missing;
use ottla_records::Offset;

use crate::{
    cluster::{
        calls::{Detail, Lookup},
        leaders,
    },
    reply::Error,
};

/// Adds the ends and backlogs of other brokers' partitions.
pub(super) async fn add_ends(
    broker: &Broker,
    group: &str,
    positions: &mut [Position],
) -> Result<Missing, Error> {
    let is_queue = positions.iter().any(|it| it.backlog.is_some());
    let detail = if is_queue { Detail::Backlog(group.into()) } else { Detail::None };
    let open = Vec::from_iter(positions.iter_mut().filter(|it| it.end.is_none()));
    let (found, missing) =
        leaders::ask(broker, &Vec::from_iter(open.iter().map(|it| lookup(it))), &detail).await?;
    for (position, led) in open.into_iter().zip(found) {
        let Some(led) = led else { continue };
        position.set_bounds(led.extent.start, led.extent.end);
        if let Some((start, backlog)) = led.queue {
            position.offset = Offset(start);
            position.backlog = Some(backlog);
        }
    }
    Ok(missing)
}

/// The age of each position's first unread record in milliseconds, or 0 without lag. `untimed` stands for a record without a time.
pub(super) async fn ages_ms(
    broker: &Broker,
    positions: &[&Position],
    untimed: Option<i64>,
    missing: &mut Missing,
) -> Result<Vec<Option<i64>>, Error> {
    // A leader that has not told the end gets no second chance to delay the request.
    let is_behind = |it: &Position| it.end.is_some() && it.lag() > Some(0);
    let lookups = Vec::from_iter(positions.iter().filter(|it| is_behind(it)).map(|it| lookup(it)));
    let (found, gaps) = leaders::ask(broker, &lookups, &Detail::UnreadTime).await?;
    missing.extend(&gaps);
    let mut found = found.into_iter();
    let now = broker.clock().wall();
    let age = |position: &&Position| {
        if !is_behind(position) {
            return position.lag().filter(|lag| *lag == 0);
        }
        let time = found.next()??.found?;
        if time < 0 { untimed } else { Some(now.0.saturating_sub(time).max(0)) }
    };
    Ok(positions.iter().map(age).collect())
}

fn lookup(position: &Position) -> Lookup {
    (position.topic.clone(), position.partition, position.offset.0)
}
