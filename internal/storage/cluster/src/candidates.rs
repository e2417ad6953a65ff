//! Finds the primary among several hosts or addresses, of which some may be silent.

use std::{future::pending, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use tokio::time::{Instant, sleep, sleep_until};

use crate::{database_errors::is_permanent, meta::Lost};

/// How long a candidate has to itself, and the pause before one is asked again.
const HEAD_START: Duration = Duration::from_secs(1);

/// `None` stands for a standby.
pub(crate) type Answer<T> = Result<Option<T>, Lost>;

/// Asks the candidates in turn, but waits only briefly before it asks the next one too. Returns the first wanted primary alone, or
/// else the latest answer of each candidate, in their order.
///
/// While a candidate owes its first answer, standbys and failed ones are asked again, because one may become the primary.
pub(crate) async fn ask_in_turn<T, F: Future<Output = Answer<T>>>(
    candidates: usize,
    ask: impl Fn(usize) -> F,
    is_wanted: impl Fn(&T) -> bool,
) -> Vec<Answer<T>> {
    let ask = &ask;
    let attempt = |candidate, pause: Option<Duration>| async move {
        if let Some(pause) = pause {
            sleep(pause).await;
        }
        (candidate, ask(candidate).await)
    };
    let mut attempts = FuturesUnordered::new();
    let mut answers = Vec::<Option<Answer<T>>>::new();
    let mut next_at = Instant::now();
    while answers.len() < candidates || answers.iter().any(Option::is_none) {
        let has_more = answers.len() < candidates;
        if has_more && (next_at <= Instant::now() || answers.last().is_some_and(Option::is_some)) {
            attempts.push(attempt(answers.len(), None));
            answers.push(None);
            next_at = Instant::now() + HEAD_START;
            continue;
        }
        let next_turn = async { if has_more { sleep_until(next_at).await } else { pending().await } };
        let (candidate, answer) = tokio::select! {
            biased;
            Some(answered) = attempts.next() => answered,
            () = next_turn => continue,
        };
        match &answer {
            Ok(Some(primary)) if is_wanted(primary) => return vec![answer],
            Ok(Some(_)) => {}
            Ok(None) | Err(_) => attempts.push(attempt(candidate, Some(HEAD_START))),
        }
        answers[candidate] = Some(answer);
    }
    answers.into_iter().flatten().collect()
}

/// The first host that takes writes.
pub(crate) async fn first_primary<T, F: Future<Output = Answer<T>>>(
    hosts: usize,
    connect: impl Fn(usize) -> F,
) -> Result<T, Lost> {
    let answers = ask_in_turn(hosts, connect, |_| true).await;
    // A refused login says more than a host that is down.
    if let Some(refusal) = answers.iter().filter_map(|it| it.as_ref().err()).find(|it| is_permanent(it)) {
        return Err(refusal.clone());
    }
    answers.into_iter().rev().find_map(Result::transpose).unwrap_or_else(|| Err(Lost::only_standbys()))
}

/// The first address of one host that takes writes. The host has failed only if no address answers.
pub(crate) async fn first_address<T, F: Future<Output = Answer<T>>>(
    addresses: usize,
    connect: impl Fn(usize) -> F,
) -> Answer<T> {
    let answers = ask_in_turn(addresses, connect, |_| true).await;
    answers.into_iter().reduce(Result::or).unwrap_or_else(|| Err(Lost("its name has no address".into())))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `s` is silent for 5 s, `r` refuses, `p` is the primary, `o` is an outdated one, and `f` is a standby for the first 2.5 s.
    async fn check(hosts: &str, expected: &str, seconds: u64) {
        let began = Instant::now();
        let ask = async |host: usize| match hosts.as_bytes()[host] {
            b's' => {
                sleep(Duration::from_secs(5)).await;
                Err(Lost("silent".into()))
            }
            b'r' => Err(Lost("refused".into())),
            b'f' if began.elapsed().as_millis() < 2500 => Ok(None),
            kind => Ok(Some(char::from(kind))),
        };
        let answers = ask_in_turn(hosts.len(), ask, |kind| *kind != 'o').await;
        let found = String::from_iter(answers.into_iter().map(|it| it.map_or('!', |it| it.unwrap_or('-'))));
        assert_eq!((&*found, began.elapsed().as_secs()), (expected, seconds), "{hosts}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_host_costs_a_second_while_another_works() {
        check("ps", "p", 0).await;
        check("rfop", "p", 0).await;
        check("sp", "p", 1).await;
        check("ssp", "p", 2).await;
        check("sf", "f", 3).await;
        check("fr", "-!", 0).await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_refused_login_is_reported_before_a_host_that_is_down() {
        let errors = ["password authentication failed", "connection refused"].map(|it| Lost(it.into()));
        let connect = async |host: usize| Answer::<()>::Err(errors[host].clone());
        assert_eq!(first_primary(2, connect).await, Err(errors[0].clone()));
    }

    #[tokio::test(start_paused = true)]
    async fn an_outdated_primary_counts_only_after_all_hosts_have_had_their_time() {
        check("os", "o!", 5).await;
        check("osf", "f", 3).await;
    }
}
