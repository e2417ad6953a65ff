//! The topics and groups that a mirror copies, and their names in the target.

use ottla_cli_shared::lookup::MIRROR_SOURCE_GROUP;
use regex_lite::Regex;

/// The group in which the mirror commits.
pub const OWN_GROUP: &str = "ottla-mirror";
/// Topics with these prefixes belong to the brokers, although not all brokers mark them as internal.
pub const OF_BROKERS: [&str; 7] = [
    "__consumer_offsets",
    "__transaction_state",
    "__share_group_state",
    "__remote_log_metadata",
    "__redpanda",
    "_redpanda",
    "__amazon_msk",
];

/// The flags that select.
#[derive(Debug, Default, clap::Args)]
#[command(
    next_help_heading = "Selection (patterns are regular expressions for whole names; each flag can be repeated)"
)]
pub struct Selection {
    /// The topics to copy [default: all but the internal ones]
    #[arg(long, global = true, value_name = "PATTERN", value_parser = pattern)]
    topics: Vec<Regex>,
    /// Topics to leave out
    #[arg(long, global = true, value_name = "PATTERN", value_parser = pattern)]
    exclude: Vec<Regex>,
    /// Another name in the target, such as '(.*)=eu.${1}'. The first match counts
    #[arg(long, global = true, value_name = "PATTERN=NAME", value_parser = renaming)]
    rename: Vec<(Regex, String)>,
    /// The groups whose offsets to copy [default: all]
    #[arg(long, global = true, value_name = "PATTERN", value_parser = pattern)]
    groups: Vec<Regex>,
    /// Groups to leave out
    #[arg(long, global = true, value_name = "PATTERN", value_parser = pattern)]
    exclude_groups: Vec<Regex>,
}

impl Selection {
    /// The name of a topic in the target. `None` if it is not selected.
    pub fn target_of(&self, topic: &str) -> Option<String> {
        if !is_selected(topic, &self.topics, &self.exclude)
            || OF_BROKERS.iter().any(|it| topic.starts_with(it))
        {
            return None;
        }
        let renaming = self.rename.iter().find(|(pattern, _)| pattern.is_match(topic));
        Some(renaming.map_or(topic.into(), |(pattern, name)| pattern.replace(topic, name).into()))
    }

    /// Whether a group is selected.
    pub fn has_group(&self, group: &str) -> bool {
        group != OWN_GROUP
            && !group.starts_with(MIRROR_SOURCE_GROUP)
            && is_selected(group, &self.groups, &self.exclude_groups)
    }

    /// The names in `--rename`.
    pub fn new_names(&self) -> String {
        Vec::from_iter(self.rename.iter().map(|(_, name)| &**name)).join(" ")
    }

    /// Whether the whole cluster moves: no pattern chooses topics, and they keep their names.
    pub fn is_whole_cluster(&self) -> bool {
        self.topics.is_empty() && self.rename.is_empty()
    }
}

fn is_selected(name: &str, included: &[Regex], excluded: &[Regex]) -> bool {
    let matches = |patterns: &[Regex]| patterns.iter().any(|it| it.is_match(name));
    (included.is_empty() || matches(included)) && !matches(excluded)
}

fn pattern(text: &str) -> Result<Regex, String> {
    let whole = Regex::new(text).and_then(|_| Regex::new(&format!("^(?:{text})$")));
    whole.map_err(|error| format!("{error}; write .* for any text"))
}

fn renaming(text: &str) -> Result<(Regex, String), String> {
    let (from, to) = text.rsplit_once('=').filter(|(_, to)| !to.is_empty()).ok_or("write PATTERN=NAME")?;
    // Without braces, `$1_copy` would mean the group `1_copy`, and become nothing.
    let to = Regex::new(r"\$(\d+)").map_err(|error| error.to_string())?.replace_all(to, "$${$1}");
    Ok((pattern(from)?, to.into()))
}
