//! Makes the changes of an incarnation in order. All changes that wait share one transaction and one round trip.

use std::pin::Pin;

use futures_util::{
    FutureExt,
    future::{MaybeDone, maybe_done},
};
use ottla_storage::StateStoreError;
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};
use tokio_postgres::{Error, Row, error::SqlState};

use super::{
    blobs::reserve,
    connection::{Connection, Ending, Sql, durably, end, sql},
    session::{CALL_MAX, too_slow},
};
use crate::{meta::Lost, objects::IncarnationId};

/// The most changes in one transaction.
const JOBS_MAX: usize = 256;
/// How often a change is tried that runs into deadlocks with other brokers.
const ATTEMPTS: usize = 5;

/// One change.
pub(super) struct Job {
    pub(super) statements: Vec<Sql>,
    /// Whether it runs at the end of its transaction. If it waits for no lock either, its locks cannot cause a deadlock.
    pub(super) is_last: bool,
    pub(super) answer: oneshot::Sender<Result<Vec<Row>, StateStoreError>>,
}

/// Why a transaction has not taken effect.
enum Failure {
    /// The database has refused one of its statements, and has rolled it back.
    Refused(Error),
    /// Its outcome is unknown, or no change can succeed any more.
    Lost(Lost),
}

/// Runs until the session ends. Jobs that remain then are dropped, which fails them.
pub(super) async fn run(
    connection: Connection,
    incarnation: IncarnationId,
    mut queue: mpsc::UnboundedReceiver<Job>,
    ending: Ending,
) {
    let mut jobs = Vec::new();
    while queue.recv_many(&mut jobs, JOBS_MAX).await > 0 {
        jobs.sort_by_key(|job| job.is_last);
        let written = timeout(CALL_MAX, write(&connection, incarnation, &mut jobs)).await;
        if let Err(lost) = written.unwrap_or_else(|_| Err(too_slow(CALL_MAX))) {
            end(&ending, lost);
            return;
        }
    }
}

/// Makes the changes together. If one is refused, makes each by itself.
async fn write(connection: &Connection, incarnation: IncarnationId, jobs: &mut Vec<Job>) -> Result<(), Lost> {
    if jobs.len() > 1 {
        match transact(connection, incarnation, jobs).await {
            Ok(results) => {
                jobs.drain(..).zip(results).for_each(|(job, rows)| drop(job.answer.send(Ok(rows))))
            }
            Err(Failure::Refused(_)) => {}
            Err(Failure::Lost(lost)) => return Err(lost),
        }
    }
    jobs.reverse();
    let mut attempts = 0;
    while let Some(job) = jobs.last() {
        attempts += 1;
        let result = match transact(connection, incarnation, std::slice::from_ref(job)).await {
            Ok(mut results) => Ok(results.pop().unwrap_or_default()),
            Err(Failure::Lost(lost)) => return Err(lost),
            Err(Failure::Refused(error)) => match error.code() {
                Some(&SqlState::T_R_DEADLOCK_DETECTED) if attempts < ATTEMPTS => continue,
                Some(&SqlState::DISK_FULL) => {
                    reserve::release(connection).await;
                    Err(StateStoreError::DiskFull)
                }
                _ => Err(StateStoreError::Refused(Lost::from(error).0)),
            },
        };
        attempts = 0;
        jobs.pop().into_iter().zip([result]).for_each(|(job, result)| drop(job.answer.send(result)));
    }
    Ok(())
}

/// Runs jobs in one transaction, behind the fence. Returns the rows of each job's last statement.
async fn transact(
    connection: &Connection,
    incarnation: IncarnationId,
    jobs: &[Job],
) -> Result<Vec<Vec<Row>>, Failure> {
    let start = [sql!("BEGIN"), sql!(concat!("SELECT hold($1), ", durably!()), incarnation.0)];
    let statements = || start.iter().chain(jobs.iter().flat_map(|job| &job.statements));
    let [commit, rollback] = [sql!("COMMIT"), sql!("ROLLBACK")];
    let texts = Vec::from_iter(statements().chain([&commit, &rollback]).map(|sql| sql.text));
    connection.prepare_all(texts).await.map_err(|error| Failure::Lost(error.into()))?;
    // A prepared statement is sent when it is first polled. It fails at once if its parameters cannot be encoded.
    let mut calls = Vec::new();
    let mut last = &commit;
    for sql in statements() {
        let mut call = Box::pin(maybe_done(connection.query(sql)));
        let _ = call.as_mut().now_or_never();
        if matches!(&*call, MaybeDone::Done(Err(_))) {
            last = &rollback;
        }
        calls.push(call);
    }
    let finish = async {
        let mut results = Vec::with_capacity(calls.len());
        for call in &mut calls {
            call.as_mut().await;
            results.extend(Pin::as_mut(call).take_output());
        }
        results
    };
    // After an error, Postgres answers COMMIT with a rollback.
    let (ended, results) = tokio::join!(connection.query(last), finish);
    ended.map_err(|error| Failure::Lost(error.into()))?;
    let mut results =
        results.into_iter().collect::<Result<Vec<_>, _>>().map_err(classify)?.into_iter().skip(start.len());
    Ok(jobs
        .iter()
        .map(|job| results.by_ref().take(job.statements.len()).last().unwrap_or_default())
        .collect())
}

fn classify(error: Error) -> Failure {
    // The classes: bad data, a broken constraint, a deadlock, no space, and a limit such as the length of a key.
    let is_refusal = |code: &SqlState| {
        ["22", "23", "40", "53100", "54"].iter().any(|class| code.code().starts_with(class))
    };
    if error.code().is_some_and(is_refusal) { Failure::Refused(error) } else { Failure::Lost(error.into()) }
}
