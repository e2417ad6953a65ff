//! Puts the keys of a listing in order, with bounded memory, even if the store lists them in another order.

use std::collections::BTreeSet;

/// The most keys that one search of an unsorted listing keeps. They take about 1 MB.
const KEYS_MAX: usize = 10_000;

/// The answer to [`Objects::list_page`](crate::Objects::list_page).
#[derive(Debug)]
pub struct KeyPage {
    /// The keys, in order.
    pub keys: Vec<String>,
    /// Where the other keys are.
    pub more: MoreKeys,
}

/// The keys that a [`KeyPage`] lacks.
#[derive(Debug, Eq, PartialEq)]
pub enum MoreKeys {
    /// There are none.
    None,
    /// They follow the last key of the page, which is not empty.
    Later,
    /// They can be earlier too, because the store does not sort. This token asks for the next page.
    Anywhere(String),
}

/// The first keys of a listing. `request` gets the token of a page. The result never has [`MoreKeys::Anywhere`].
///
/// A store that sorts needs one request. Otherwise this reads all pages twice. While a writer adds keys in order, the first pass
/// can see a key and miss the one before it. The second pass closes such gaps.
pub async fn first_keys<E, F>(request: impl Fn(Option<String>) -> F) -> Result<KeyPage, E>
where
    F: Future<Output = Result<KeyPage, E>>,
{
    let mut page = request(None).await?;
    if !matches!(page.more, MoreKeys::Anywhere(_)) {
        return Ok(page);
    }
    let mut keys = BTreeSet::default();
    let mut more = MoreKeys::None;
    let mut last_of_first_pass: Option<String> = None;
    loop {
        let is_wanted = |key: &String| last_of_first_pass.as_ref().is_none_or(|last| key <= last);
        keys.extend(page.keys.into_iter().filter(is_wanted));
        while keys.len() > KEYS_MAX {
            keys.pop_last();
            more = MoreKeys::Later;
        }
        let token = match page.more {
            MoreKeys::Anywhere(token) => Some(token),
            _ if last_of_first_pass.is_none() && !keys.is_empty() => {
                last_of_first_pass = keys.last().cloned();
                None
            }
            _ => return Ok(KeyPage { keys: keys.into_iter().collect(), more }),
        };
        page = request(token).await?;
    }
}
