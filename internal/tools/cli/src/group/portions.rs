//! Splits a call about many groups, so that the time limit applies to each portion and no list is too long for it.

use ottla_client::{Error, ErrorKind};

const PORTION: usize = 2500;

type Answers<T> = Result<Vec<(String, Result<T, Error>)>, Error>;

/// Returns the answers in the given order.
pub async fn ask<'a, T, F: Future<Output = Answers<T>>>(
    mut ids: Vec<&'a str>,
    call: impl Fn(Vec<&'a str>) -> F,
) -> Answers<T> {
    let mut all = Vec::new();
    let mut portion = PORTION;
    while !ids.is_empty() {
        let asked = Vec::from_iter(ids.drain(..portion.min(ids.len())));
        let answers = call(asked).await?;
        // A silent coordinator would use up the time limit of every portion.
        if answers.iter().any(|(_, it)| it.as_ref().is_err_and(|error| error.kind() == ErrorKind::Timeout)) {
            portion = usize::MAX;
        }
        all.extend(answers);
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_group_is_in_one_portion() {
        let ids = Vec::from_iter((0..=PORTION).map(|it| it.to_string()));
        let sizes = |ids: Vec<&str>| {
            std::future::ready(Ok(ids.iter().map(|id| (id.to_string(), Ok(ids.len()))).collect()))
        };
        let answers = ottla_client::block_on(ask(ids.iter().map(String::as_str).collect(), sizes)).unwrap();
        assert!(answers.iter().map(|(id, _)| id).eq(&ids));
        assert!(matches!(answers[..], [(_, Ok(PORTION)), .., (_, Ok(1))]));
    }
}
