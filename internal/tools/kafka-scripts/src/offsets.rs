//! `kafka-get-offsets`.

use std::ops::Range;

use ottla_cli_shared::{context::Context, lookup, terminal};
use ottla_client::admin::OffsetSpec;

use crate::{
    args::{Args, parsed},
    error::{Exception, Result, usage},
    output::say,
    script::Script,
    topic_pattern::{self, TopicPattern},
};

pub const SCRIPT: Script = Script {
    name: "kafka-get-offsets",
    class: "GetOffsetShell",
    flags: "--topic= --partitions= --topic-partitions= --time= --exclude-internal-topics --offsets= --max-wait-ms=",
    error_prefix: None,
    run: |args, context| Box::pin(run(args, context)),
};

/// Selects some partitions of the topics that match.
struct Rule {
    topics: TopicPattern,
    partitions: Range<i32>,
}

async fn run(args: &Args, context: &Context) -> Result {
    let rules = rules(args)?;
    let spec = spec(args.value("time").unwrap_or("latest"))?;
    let admin = &context.admin().await?;
    let mut names = topic_pattern::all_names(admin, args.has("exclude-internal-topics")).await?;
    names.retain(|name| rules.iter().any(|it| it.topics.matches(name)));
    let mut partitions = Vec::new();
    for topic in lookup::topics(admin, &names).await? {
        partitions.extend(lookup::partitions(&topic, &[])?);
    }
    partitions.retain(|(topic, number)| {
        rules.iter().any(|it| it.partitions.contains(number) && it.topics.matches(topic))
    });
    if partitions.is_empty() {
        return Err(usage("Error occurred: Could not match any topic-partitions with the specified filters"));
    }
    // Kafka's script sorts by text, so partition 10 comes before 2.
    partitions.sort_by_key(|(topic, number)| format!("{topic}-{number}"));
    for (topic, number, listed) in
        admin.list_offsets(partitions.into_iter().map(|(topic, number)| (topic, number, spec))).await?
    {
        match listed.map(|it| it.offset).map_err(Exception::from) {
            Ok(Some(offset)) => say!("{topic}:{number}:{offset}")?,
            Ok(None) => {}
            Err(error) => terminal::note(&format!(
                "Skip getting offsets for topic-partition {topic}-{number} due to error: {error}"
            )),
        }
    }
    Ok(())
}

fn spec(time: &str) -> Result<OffsetSpec> {
    match (time, time.parse()) {
        ("latest" | "-1", _) => Ok(OffsetSpec::Latest),
        ("earliest" | "-2", _) => Ok(OffsetSpec::Earliest),
        ("max-timestamp" | "-3", _) => Ok(OffsetSpec::MaxTimestamp),
        (_, Ok(timestamp @ 0..)) => Ok(OffsetSpec::Timestamp(timestamp)),
        _ => Err(usage(
            "In this image, --time takes latest, earliest, max-timestamp, -1 to -3, or milliseconds since 1970",
        )),
    }
}

fn rules(args: &Args) -> Result<Vec<Rule>> {
    args.refuse_with("topic-partitions", "topic partitions")?;
    if let Some(list) = args.value("topic-partitions") {
        let parts = list.split_terminator(',').map(|it| it.split_once(':').unwrap_or((it, "")));
        return parts
            .map(|(topics, partitions)| rule(if topics.is_empty() { ".*" } else { topics }, partitions))
            .collect();
    }
    let partitions = args.value("partitions").unwrap_or_default().trim_end_matches(',').split(',');
    partitions.map(|it| rule(args.value("topic").unwrap_or(".*"), it)).collect()
}

/// The partitions are a number, or a range such as `1-3`, `1-` or `-3` that excludes its end. Empty text means all.
fn rule(topics: &str, partitions: &str) -> Result<Rule> {
    let number =
        |text: &str, default: i32| if text.is_empty() { Ok(default) } else { parsed("partitions", text) };
    let partitions = match partitions.split_once('-') {
        Some((start, end)) => number(start, 0)?..number(end, i32::MAX)?,
        None => number(partitions, 0)?..number(partitions, i32::MAX)?.saturating_add(1),
    };
    Ok(Rule { topics: TopicPattern::new(topics)?, partitions })
}
