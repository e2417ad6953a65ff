//! The topics that a member wants to read.

use std::{collections::BTreeSet, sync::Arc};

use regex_lite::Regex;

use crate::{
    error::{Error, ErrorKind},
    kafka::Kafka,
};

/// Topics by name or by pattern. The client matches a pattern itself, so it means the same with both protocols.
#[derive(Clone, Debug)]
pub(super) enum Subscription {
    Topics(Vec<Arc<str>>),
    Pattern(Regex),
}

impl Subscription {
    pub(super) fn topics<N: AsRef<str>>(names: impl IntoIterator<Item = N>) -> Result<Self, Error> {
        topic_names(names).map(Self::Topics)
    }

    pub(super) fn pattern(pattern: &str) -> Result<Self, Error> {
        // Checked alone first, because a stray parenthesis could pair with ours.
        let whole = Regex::new(pattern).and_then(|_| Regex::new(&format!("^(?:{pattern})$")));
        let invalid =
            |error| Error::because(ErrorKind::Config, format!("the pattern {pattern:?} is invalid"), error);
        whole.map(Self::Pattern).map_err(invalid)
    }

    /// The names of the topics, sorted.
    pub(super) async fn resolve(&self, kafka: &Kafka) -> Result<Vec<Arc<str>>, Error> {
        match self {
            Self::Topics(names) => Ok(names.clone()),
            Self::Pattern(pattern) => {
                let all = kafka.admin().list_topics().await?.into_iter();
                Ok(all
                    .filter(|topic| !topic.is_internal && pattern.is_match(&topic.name))
                    .map(|it| it.name.into())
                    .collect())
            }
        }
    }
}

/// Checks the topics of a subscription. Returns them sorted, and each once.
pub(in crate::consumer) fn topic_names<N: AsRef<str>>(
    names: impl IntoIterator<Item = N>,
) -> Result<Vec<Arc<str>>, Error> {
    let names: BTreeSet<Arc<str>> = names.into_iter().map(|name| name.as_ref().into()).collect();
    let is_legal = |it: char| it.is_ascii_alphanumeric() || "._-".contains(it);
    let fault = match names.iter().find(|name| name.is_empty() || !name.chars().all(is_legal)) {
        Some(name) => {
            format!("{name:?} cannot be the name of a topic; for a pattern, use subscribe_pattern")
        }
        None if names.is_empty() => "a subscription needs at least one topic".into(),
        None => return Ok(names.into_iter().collect()),
    };
    Err(Error::new(ErrorKind::Config, fault))
}
