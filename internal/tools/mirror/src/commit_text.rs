//! The metadata in which the mirror commits its progress: `1 TOPIC_ID MISSED MAP`, or `1 TOPIC_ID ! CONFLICT`.
//!
//! The 1 is the version of the format, and the map an [`OffsetMap`].

use crate::offset_map::OffsetMap;

/// Progress that release 0.7 has stored ends with one of these words. The parser ignores them.
const RUNNING: &str = " running";
const STOPPED: &str = " stopped";

/// The words after the id of the source's topic.
#[derive(Debug, PartialEq)]
pub enum Outcome<'a> {
    Copied { missed: i64, map: OffsetMap },
    Conflict(&'a str),
}

pub fn write(source_id: &str, outcome: &Outcome<'_>) -> String {
    match outcome {
        Outcome::Copied { missed, map } => format!("1 {source_id} {missed} {}", map.to_text()),
        Outcome::Conflict(conflict) => format!("1 {source_id} ! {conflict}"),
    }
}

/// Returns the id of the source's topic, and the outcome if it is readable.
pub fn parse(text: &str) -> Option<(&str, Option<Outcome<'_>>)> {
    let words = Vec::from_iter(text.splitn(4, ' '));
    let ["1", source_id, ref rest @ ..] = words[..] else { return None };
    let outcome = match *rest {
        ["!", conflict] => Some(Outcome::Conflict(conflict)),
        [missed, map] => missed
            .parse()
            .ok()
            .zip(OffsetMap::parse(map.trim_end_matches(RUNNING).trim_end_matches(STOPPED)))
            .map(|(missed, map)| Outcome::Copied { missed, map }),
        _ => None,
    };
    Some((source_id, outcome))
}
