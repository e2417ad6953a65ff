//! `ottla mirror status`, `switch-group` and `switch`. They look only at the two clusters, so they work on any machine.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use ottla_cli_shared::{
    context::Context,
    failure::{Exit, Failure, Result},
    lookup::Partition,
    operator, position,
    table::{Table, row},
    terminal,
};
use tokio::time::sleep;

use crate::{
    group_settings,
    groups::{self, CopiedOffsets, Occasion, Offsets},
    left_behind,
    mirror::{Mirror, in_source},
    partition::{Progress, Progresses},
    permissions, progress,
    read::{self, Edge},
    rest, settings,
    topic::Topics,
    topics, transactions,
};

/// The message if nothing is selected.
pub const NO_TOPIC: &str = "no topic of the source matches the selection, or this user may see none";
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How often a log gets the reason for waiting.
const NOTE_INTERVAL: Duration = Duration::from_secs(5);

/// The time limit of a switch.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Limit {
    /// Give up after this time, with exit code 6 [default: never]
    #[arg(long, value_name = "DURATION", value_parser = position::duration)]
    wait: Option<Duration>,
}

/// Prints a row for each topic.
pub async fn status(mirror: &Mirror, context: &Context) -> Result {
    let topics = selected(mirror).await?;
    let progresses = progress_of(mirror, &topics).await?;
    let mut table = Table::new(&["topic", "target", "partitions", "lag", "state"]);
    let mut is_equal = true;
    for topic in topics.values() {
        let found = Vec::from_iter(topic.partitions().filter_map(|it| progresses.get_key_value(&it)));
        let conflict = found.iter().find_map(|(partition, it)| it.explain_conflict(partition));
        let lag = found.iter().map(|(_, it)| it.lag(it.source.end)).fold(0, i64::saturating_add);
        let (state, lag) = match conflict.inspect(|it| mirror.notes.problem(it)) {
            Some(_) => ("conflict", None),
            None if !topic.is_created() => ("missing", None),
            None if found.len() < topic.source.partitions as usize => ("unknown", None),
            None if lag > 0 => ("behind", Some(lag)),
            None if found.iter().any(|(_, it)| it.has_loss(mirror)) => ("incomplete", Some(lag)),
            None => ("equal", Some(lag)),
        };
        is_equal &= state == "equal";
        table.push(row![
            topic.source.name.clone(),
            topic.target.name.clone(),
            topic.source.partitions,
            lag,
            state
        ]);
    }
    context.print(&table)?;
    if is_equal && mirror.notes.take_problem_count() == 0 {
        Ok(())
    } else {
        Err(Failure::new(Exit::NeedsAttention, ""))
    }
}

/// Moves one group, while producers go on in the source.
pub async fn switch_group(mirror: &Mirror, group: &str, limit: Limit) -> Result {
    let mut waiting = Waiting::new(limit);
    while waiting.goes_on(mirror, try_group(mirror, group).await).await? {}
    terminal::note(&format!("Group {group} can start in the target."));
    Ok(())
}

/// Moves everything.
pub async fn switch(mirror: &Mirror, quiet_for: Duration, limit: Limit) -> Result {
    transactions::warn_in_advance(mirror).await;
    let mut waiting = Waiting::new(limit);
    let mut last_change = None;
    while waiting.goes_on(mirror, try_all(mirror, quiet_for, &mut last_change).await).await? {}
    permissions::name_missing_users(mirror).await;
    if mirror.source.admin().list_topics().await.is_ok_and(|all| all.iter().any(|it| &*it.name == "_schemas"))
    {
        terminal::note(
            "The source has a topic _schemas. To use Ottla's own schema registry, run `ottla schema import --topic --from SOURCE` against the target.",
        );
    }
    let extent = if mirror.consent.accept_loss { " that the source still has" } else { "" };
    let caveat = if mirror.notes.has_warnings() { ", but see the warnings above" } else { "" };
    terminal::note(&format!(
        "The target has everything{extent}{caveat}. Stop the mirror, and start the clients in the target."
    ));
    Ok(())
}

/// Gives groups their exact offsets, gives groups and topics their final settings, and copies the transactional ids.
pub async fn finish(
    mirror: &Mirror,
    topics: &Topics,
    progresses: &Progresses,
    groups: BTreeMap<String, Offsets>,
) -> Result {
    group_settings::switch(mirror, &Vec::from_iter(groups.keys().map(String::as_str))).await?;
    groups::copy_all(mirror, groups, progresses, &mut BTreeMap::new(), Occasion::Switch).await?;
    settings::copy(mirror, topics, &Topics::new(), true).await?;
    without_problems(mirror)?;
    transactions::copy(mirror).await
}

/// The outcome of an attempt to switch: success, or a refusal that no later attempt overcomes.
type Attempt = Result<Option<Failure>>;

async fn try_group(mirror: &Mirror, group: &str) -> Attempt {
    let mut topics = selected(mirror).await?;
    let described = mirror.source.admin().describe_groups(vec![group]).await.map_err(in_source)?;
    let is_share = matches!(&described[..], [(_, Ok(it))] if it.is_share_group());
    let commits = groups::read_one(&mirror.source, group, is_share, false).await.map_err(in_source)?;
    if !commits.keys().any(|(topic, _)| topics.contains_key(topic)) {
        without_problems(mirror)?;
        return Err(Failure::new(
            Exit::NotFound,
            format!("group {group} has no offsets in the selected topics of the source"),
        ));
    }
    have_no_members(mirror, vec![group]).await?;
    let mut commits = groups::read_one(&mirror.source, group, is_share, true).await.map_err(in_source)?;
    topics.retain(|_, topic| topic.partitions().any(|it| commits.contains_key(&it)));
    let progresses = complete_progress_of(mirror, &topics).await?;
    commits.retain(|partition, _| progresses.contains_key(partition));
    // The source still has all records after its start, so the target gets them.
    let is_behind = |(partition, it): &(&Partition, &Progress)| {
        commits.get(*partition).is_some_and(|commit| commit.offset < it.source.start)
    };
    if let Some(refusal) = loss(mirror, progresses.iter().filter(is_behind)) {
        return Ok(Some(refusal));
    }
    for (partition, commit) in &commits {
        has_reached(mirror, &progresses, partition, commit.offset).await?;
    }
    group_settings::switch(mirror, &[group]).await?;
    let offsets = Offsets { is_share, commits };
    groups::copy(mirror, group, offsets, &progresses, &mut CopiedOffsets::default(), Occasion::SwitchOfGroup)
        .await?;
    Ok(None)
}

/// The ends of the source's partitions, and the offsets of its groups.
type SourceState = (Vec<i64>, BTreeMap<String, Offsets>);

async fn try_all(
    mirror: &Mirror,
    quiet_for: Duration,
    last_change: &mut Option<(SourceState, Instant)>,
) -> Attempt {
    let start = Instant::now();
    let topics = selected(mirror).await?;
    // This comes before the ends are read, so that a record that arrives in between counts in one of the two.
    let scheduled = left_behind::scheduled_records(mirror, &topics).await?;
    let progresses = complete_progress_of(mirror, &topics).await?;
    if let Some(refusal) = loss(mirror, &progresses) {
        return Ok(Some(refusal));
    }
    let groups = groups::find(mirror, &progresses, Occasion::Switch).await?;
    without_problems(mirror)?;
    let state = (progresses.values().map(|it| it.source.end).collect(), groups);
    let earlier = last_change.take_if(|(earlier, _)| *earlier != state);
    let ((ends, groups), since) = last_change.get_or_insert((state, Instant::now()));

    have_no_members(mirror, groups.keys().map(String::as_str).collect()).await?;
    if let Some(((earlier, _), _)) = earlier
        && let Some(((topic, _), _)) =
            progresses.keys().zip(earlier.iter().zip(&*ends)).find(|(_, (old, new))| old != new)
    {
        return Err(not_yet(format!("topic {topic} still gets records in the source; stop its producers")));
    }
    for partition in progresses.keys() {
        has_reached(mirror, &progresses, partition, i64::MAX).await?;
    }
    if start.saturating_duration_since(*since) < quiet_for {
        return Err(not_yet(format!("the source must stay unchanged for {quiet_for:?}")));
    }
    let rest = rest::longest(topics.len() + progresses.len() + groups.len());
    // The round after the rest needs some time too.
    let may_rest = rest > rest::PAUSE_MIN && start.saturating_duration_since(*since) < rest * 4 / 3;
    permissions::count_missing_acls(mirror, &topics, may_rest).await?;
    if let Some(refusal) = left_behind::missing_schemas(mirror).or(scheduled) {
        return Ok(Some(refusal));
    }
    if let Some(refusal) =
        left_behind::mqtt_state(mirror).await?.or_else(|| left_behind::behaviour(mirror, &topics))
    {
        return Ok(Some(refusal));
    }
    finish(mirror, &topics, &progresses, groups.clone()).await?;
    Ok(None)
}

/// Describes the selected topics, and fails if there is none to work with.
pub async fn selected(mirror: &Mirror) -> Result<Topics> {
    match topics::find_and_count_failures(mirror).await? {
        (topics, _) if !topics.is_empty() => Ok(topics),
        (_, 0) => Err(Failure::new(Exit::NotFound, NO_TOPIC)),
        _ => Err(Failure::new(Exit::Failed, "cannot describe any selected topic; see the problems above")),
    }
}

async fn progress_of(mirror: &Mirror, topics: &Topics) -> Result<Progresses> {
    let partitions =
        Vec::from_iter(topics.values().filter(|it| it.is_created()).flat_map(|it| it.partitions()));
    let progresses = progress::find(mirror, topics, &partitions).await?;
    progresses.iter().for_each(|(partition, it)| it.warn_of_missed(mirror, partition));
    Ok(progresses)
}

/// Fails unless every partition has a copy.
async fn complete_progress_of(mirror: &Mirror, topics: &Topics) -> Result<Progresses> {
    if let Some(topic) = topics.values().find(|it| !it.is_created()) {
        return Err(not_yet(format!(
            "the target lacks partitions of topic {}; is `ottla mirror run` running?",
            topic.target.name
        )));
    }
    let progresses = progress_of(mirror, topics).await?;
    without_problems(mirror)?;
    match progresses.iter().find_map(|(partition, it)| it.explain_conflict(partition)) {
        Some(conflict) => Err(Failure::other(conflict)),
        None => Ok(progresses),
    }
}

/// Fails unless a partition is copied up to this offset, or to its end.
async fn has_reached(mirror: &Mirror, progresses: &Progresses, partition: &Partition, offset: i64) -> Result {
    let progress = &progresses[partition];
    let name = read::name(partition);
    let lag = progress.lag(offset.min(progress.source.end));
    if lag == 0 {
        return Ok(());
    }
    let stable = read::offsets(&mirror.source, std::slice::from_ref(partition), Edge::Stable)
        .await
        .map_err(in_source)?;
    Err(not_yet(match stable[..] {
        [Ok(stable)] if stable <= progress.position() => transactions::explain_open(mirror, partition).await,
        _ => format!("{name} has a lag of {lag}; is `ottla mirror run` running?"),
    }))
}

async fn have_no_members(mirror: &Mirror, groups: Vec<&str>) -> Result {
    let admin = mirror.source.admin();
    let mut queues = Vec::new();
    for (group, described) in admin.describe_groups(groups).await.map_err(in_source)? {
        queues.extend(described.as_ref().is_ok_and(|it| it.is_share_group()).then(|| group.clone()));
        let has_members = match described {
            // The group may be of a kind that the client cannot describe.
            Err(error) if error.code_name() == Some("GROUP_ID_NOT_FOUND") => {
                let listed = admin.list_groups().await.map_err(in_source)?.groups;
                listed
                    .iter()
                    .any(|it| it.id == group && !matches!(it.state.as_deref(), Some("Empty" | "Dead")))
            }
            described => !described.map_err(in_source)?.members.is_empty(),
        };
        if has_members {
            return Err(not_yet(format!("group {group} has members in the source; stop them")));
        }
    }
    if queues.is_empty() { Ok(()) } else { have_no_http_workers(mirror, &queues).await }
}

async fn have_no_http_workers(mirror: &Mirror, queues: &[String]) -> Result {
    let admin = mirror.source.admin();
    let mut brokers = operator::brokers(&admin).await?;
    for queue in queues {
        match operator::describe_queue(&admin, &mut brokers, queue).await {
            Ok(Some(it)) if it.has_http_workers => {
                return Err(not_yet(format!(
                    "group {queue} has recently had HTTP workers in the source; stop them"
                )));
            }
            Ok(Some(_)) => {}
            Ok(None) => break,
            Err(failure) if failure.exit == Exit::Unreachable => return Err(failure),
            Err(failure) => mirror.notes.warn(format!(
                "cannot tell whether group {queue} has HTTP workers in the source: {}",
                failure.message
            )),
        }
    }
    Ok(())
}

/// The refusal to go on if one of these copies lacks records for good.
pub fn loss<'a>(
    mirror: &Mirror,
    progresses: impl IntoIterator<Item = (&'a Partition, &'a Progress)>,
) -> Option<Failure> {
    let (partition, progress) = progresses.into_iter().find(|(_, it)| it.has_loss(mirror))?;
    let message = format!(
        "the target lacks {} offsets of {}, which the source deleted before they were copied",
        progress.missed,
        read::name(partition)
    );
    Some(Failure::new(Exit::NeedsAttention, message).hint("To go on without them, add --accept-loss."))
}

fn without_problems(mirror: &Mirror) -> Result {
    if mirror.notes.take_problem_count() == 0 {
        Ok(())
    } else {
        Err(not_yet("the problems above remain".into()))
    }
}

fn not_yet(reason: String) -> Failure {
    Failure::new(Exit::NeedsAttention, reason)
}

/// The wait between the attempts of a switch.
struct Waiting {
    limit: Limit,
    start: Instant,
    /// The last printed reason, and its time.
    printed: Option<(String, Instant)>,
    has_failed: bool,
}

impl Waiting {
    fn new(limit: Limit) -> Self {
        Self { limit, start: Instant::now(), printed: None, has_failed: false }
    }

    /// Returns whether another attempt is needed, after a pause.
    async fn goes_on(&mut self, mirror: &Mirror, attempt: Attempt) -> Result<bool> {
        let failure = match attempt {
            Ok(None) => return Ok(false),
            Ok(Some(refusal)) => return Err(refusal),
            Err(failure) => failure,
        };
        mirror.notes.take_problem_count();
        // The clusters change during an attempt, so only a repeated failure counts.
        let has_failed = !matches!(failure.exit, Exit::NeedsAttention | Exit::Unreachable);
        if std::mem::replace(&mut self.has_failed, has_failed) && has_failed {
            return Err(failure);
        }
        let reason = failure.message;
        if !has_failed {
            if self.limit.wait.is_some_and(|limit| self.start.elapsed() >= limit) {
                return Err(not_yet(format!("not switched: {reason}")));
            }
            if self
                .printed
                .as_ref()
                .is_none_or(|(last, time)| *last != reason && time.elapsed() >= NOTE_INTERVAL)
            {
                terminal::note(&format!("Waiting: {reason}"));
                self.printed = Some((reason, Instant::now()));
            }
        }
        sleep(POLL_INTERVAL).await;
        Ok(true)
    }
}
