//! The regular expressions with which Kafka's scripts select topics.

use ottla_client::Admin;
use regex_lite::Regex;

use crate::error::{Result, illegal_argument};

pub struct TopicPattern(Regex);

impl TopicPattern {
    /// The whole name must match. A comma separates alternatives, and blanks and outer quotes do not count.
    pub fn new(text: &str) -> Result<Self> {
        let source = text.replace(',', "|").replace(' ', "");
        let source = source.trim().trim_matches(['"', '\'']);
        // On its own first, so that a stray parenthesis cannot end the group.
        let regex = Regex::new(source).and_then(|_| Regex::new(&format!("^(?:{source})$")));
        regex.map(Self).map_err(|_| illegal_argument(format!("{source} is an invalid regex.")))
    }

    pub fn matches(&self, name: &str) -> bool {
        self.0.is_match(name)
    }
}

/// The names of all topics, sorted.
pub async fn all_names(admin: &Admin, excludes_internal: bool) -> Result<Vec<String>> {
    let topics = admin.list_topics().await?.into_iter().filter(|it| !(excludes_internal && it.is_internal));
    let mut names = Vec::from_iter(topics.map(|it| it.name));
    names.sort();
    Ok(names)
}
