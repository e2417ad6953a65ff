//! `ottla storage undelete`: lists the deleted topics of a continuous backup, or copies one into the running broker.
//!
//! The command reads the bucket itself, and serves the topic to the mirror inside its own process. The broker sees only a client.

use std::process::ExitCode;

use ottla_cli::{
    Context, Exit, Failure, Single, lookup,
    table::{Table, row},
    terminal,
    undelete::{Destination, NameUse, Original, Outcome},
};
use ottla_records::TimestampMs;
use ottla_storage::TopicRow;
use ottla_storage_bucket::{
    Bucket,
    claims::check_kind,
    cuts::{Chain, DeletedTopic, Target, deleted_topics, show_time},
    restore::{Progress, RestoreError, patient},
};
use ottla_text::amounts::counted;

use crate::{
    args::UndeleteArgs,
    backup_server::{CommandError, Scratch, TopicServer, interrupted},
    bucket, progress,
};

const UNLISTED: &str = "A deletion appears in the list within a few seconds. \
                        With --at TIME, the command brings back any topic as it was at that time, also one that the list lacks.";

pub fn run(Single { flags, options }: &Single<UndeleteArgs>) -> ExitCode {
    let outcome = ottla_cli::block_on(Box::pin(async {
        let context = Context::new(options)?;
        match execute(flags, &context).await {
            Err(CommandError::Client(failure)) => context.fail(failure),
            outcome => outcome?,
        }
        Ok(context.exit())
    }));
    terminal::clear_progress();
    match outcome.unwrap_or_else(|failure| Err(CommandError::Client(failure))) {
        Ok(exit) => ExitCode::from(exit as u8),
        Err(error) => error.report(),
    }
}

async fn execute(flags: &UndeleteArgs, context: &Context) -> Result<(), CommandError> {
    let url = bucket::url(&flags.bucket).ok_or_else(|| {
        Failure::usage(format!("{} is not the URL of a continuous backup", flags.bucket.display()))
            .hint("The bucket comes first, as in `ottla storage undelete s3://backups/events orders`.")
    })?;
    let bucket = bucket::connect(&url, &flags.key)?;
    let Some(topic) = &flags.topic else { return list(&bucket, context) };
    let name = flags.new_name.as_ref().unwrap_or(topic);
    let destination = Destination::connect(context, name).await?;
    let name_use = destination.name_use(topic).await?;
    terminal::take_over_progress();
    let deleted = if flags.at.is_none() { read_patiently(&bucket, deleted_topics)? } else { Vec::new() };
    let mut namesakes = deleted.iter().filter(|it| it.name == *topic);
    let last = namesakes.next();
    let at = match name_use {
        NameUse::Taken | NameUse::Recreated
            if name == topic && flags.at.is_none() && destination.last_deletion().is_some_and(|it| it.1) =>
        {
            let hint = format!(
                "An earlier run has restored it. To get the old records once more, use --as {name}-restored"
            );
            return Err(taken(name, None).hint(hint).into());
        }
        NameUse::Taken => return Err(taken(name, flags.at.or(last.map(|it| it.time))).into()),
        NameUse::Interrupted { moment } => {
            let moment = TimestampMs(moment);
            terminal::note(&format!(
                "Continuing the interrupted undelete, from the restore point {}.",
                show_time(moment)
            ));
            Some(moment)
        }
        NameUse::Free | NameUse::Recreated => flags.at.or(last.map(|it| it.time)),
    };
    let is_first_run = !matches!(name_use, NameUse::Interrupted { .. });
    let is_gone = name == topic || destination.topic_id(topic).await?.is_none();
    // For a topic that exists, the newest moment would undo nothing.
    if at.is_none() && !is_gone {
        let text = format!("topic {topic} exists, so the command needs a time");
        let hint =
            "To get its deleted records, add --at TIME. The broker's log has the time of each deletion.";
        return Err(Failure::new(Exit::NotFound, text).hint(hint).into());
    }

    let scratch = Scratch::create()?;
    let is_unlisted = |it: &TopicServer| deleted.iter().all(|listed| listed.id != it.topic.id);
    // A topic that was deleted just now is still in the newest moment, and the list has only its predecessors.
    let mut server = match last {
        Some(_) if is_gone && is_first_run => {
            serve(&scratch, &bucket, topic, None).await?.filter(is_unlisted)
        }
        _ => None,
    };
    // A client may have created the topic again.
    let present = destination.topic_id(topic).await?;
    server.take_if(|it| Some(it.topic.id.0) == present);
    let earlier = if server.is_some() { last } else { namesakes.next() };
    if server.is_none() {
        // The last topic of this name may have lived only between two moments.
        let is_wanted = |it: &TopicServer| !is_first_run || last.is_none_or(|last| last.id == it.topic.id);
        server = serve(&scratch, &bucket, topic, at).await?.filter(is_wanted);
    }
    let server = server.ok_or_else(|| missing(topic, at, &deleted))?;
    // The bucket may not have the last deletion yet, and an earlier topic must not take its place.
    if name_use == NameUse::Recreated
        && flags.at.is_none()
        && destination.last_deletion().is_some_and(|it| it.0 != server.topic.id.0)
    {
        let text = format!("the backup does not list the last deletion of topic {topic}");
        return Err(Failure::new(Exit::NotFound, text).hint(UNLISTED).into());
    }
    server.restored.lost.iter().for_each(|loss| terminal::note(&format!("problem: {loss}")));
    let moment = server.restored.time;
    let time = show_time(server.restored.time);
    let login = server.private.login();
    let view = server.view.as_ref().map(|row| Box::new(original_of(&server, &login, row)));
    let original = Original { view, ..original_of(&server, &login, &server.topic) };
    if present == Some(server.topic.id.0) {
        note_lost_offsets(&destination.starts(topic, original.partition_bytes.len()).await?, &server);
    }
    let outcome = tokio::select! {
        outcome = destination.restore(&original, flags.accept_loss) => outcome,
        () = scratch.interrupt.arrived() => Err(interrupted()),
    };
    let (offsets, groups) = match outcome.map_err(advise_to_continue)? {
        Outcome::Complete { offsets, groups } => (offsets, groups),
        Outcome::Taken => return Err(taken(name, Some(moment)).into()),
        Outcome::Disturbed(how) => {
            let failure =
                Failure::new(Exit::NeedsAttention, format!("the restore cannot go on, because {how}"));
            return Err(failure
                .hint(format!("To get all records, use --as {name}-restored --at {time}"))
                .into());
        }
    };
    if let Some(earlier) = earlier.filter(|_| is_first_run) {
        let time = show_time(earlier.time);
        terminal::note(&format!(
            "An earlier topic had the same name. To get that one, use --as {name}-earlier --at {time}"
        ));
    }
    let partitions = original.partition_bytes.len();
    let columns = &["topic", "moment", "partitions", "offsets", "groups"];
    Ok(context.print_changes(
        &Table::of(columns, [row![name, time, partitions, offsets, groups]]),
        |row| {
            format!(
                "Restored topic {} as of {}: partitions {}, offsets {}, groups {}.",
                row[0], row[1], row[2], row[3], row[4]
            )
        },
    )?)
}

fn original_of<'a>(server: &TopicServer, login: &'a [(&'a str, &'a str)], row: &'a TopicRow) -> Original<'a> {
    Original {
        address: server.private.server.address(),
        login,
        name: &row.name,
        id: row.id.0,
        moment: server.restored.time.0,
        settings: &row.settings,
        partition_bytes: server.partition_bytes(row),
        view: None,
    }
}

/// Names the records that arrived after the restore point, and that the topic has lost since. `starts` are its present first offsets.
fn note_lost_offsets(starts: &[i64], server: &TopicServer) {
    let ends = server.partition_ends();
    let mut lost = starts.iter().zip(ends).enumerate().filter(|(_, (start, end))| *start > end);
    let Some((partition, (start, end))) = lost.next() else { return };
    let others = match lost.count() {
        0 => String::new(),
        count => format!(", and some of {}", counted(count, "other partition")),
    };
    terminal::note(&format!(
        "warning: this restore point lacks the deleted offsets {end} to {} of partition {partition}{others}. A later --at may have \
         them, unless they were deleted within seconds of their arrival.",
        start - 1
    ));
}

fn list(bucket: &Bucket, context: &Context) -> Result<(), CommandError> {
    let deleted = read_patiently(bucket, deleted_topics)?;
    if deleted.is_empty() {
        // A wrong URL or key must not look like a backup without deletions.
        read_patiently(bucket, check_kind)?;
        read_patiently(bucket, |bucket| Chain::find(bucket, Target::Newest))?;
    }
    let rows = deleted
        .iter()
        .map(|it| row![&it.name, show_time(it.time), it.partitions as usize, it.id.to_string()]);
    let table = Table::of(&["topic", "deleted", "partitions", "id"], rows);
    Ok(context.print_or(&table, &format!("The backup lists no deleted topic. {UNLISTED}"))?)
}

/// Waits for a busy store, as a restore does.
fn read_patiently<T, E: Into<RestoreError>>(
    bucket: &Bucket,
    read: impl FnOnce(&Bucket) -> Result<T, E>,
) -> Result<T, RestoreError> {
    let outage = Progress::default();
    progress::show_steps(&outage, || read(&patient(bucket, &outage))).map_err(Into::into)
}

async fn serve(
    scratch: &Scratch,
    bucket: &Bucket,
    topic: &str,
    at: Option<TimestampMs>,
) -> Result<Option<TopicServer>, CommandError> {
    let topic = topic.to_owned();
    scratch.start(bucket, at, move |prepared, options| TopicServer::start(prepared, options, &topic)).await
}

fn advise_to_continue(failure: Failure) -> Failure {
    match failure.exit {
        Exit::Interrupted | Exit::Unreachable => {
            failure.hint("The same command continues where this one has stopped.")
        }
        _ => failure,
    }
}

/// The advice must not be to delete the topic, because its newer records would be lost.
fn taken(name: &str, at: Option<TimestampMs>) -> Failure {
    let at = at.map_or("TIME".into(), show_time);
    Failure::other(format!("topic {name} exists, and stays as it is"))
        .hint(format!("Choose another name, and a time before the loss: --as {name}-restored --at {at}"))
}

fn missing(topic: &str, at: Option<TimestampMs>, deleted: &[DeletedTopic]) -> Failure {
    match at {
        Some(at) => {
            Failure::new(Exit::NotFound, format!("the backup has no topic {topic} at {}", show_time(at)))
                .hint("Choose another time with --at. Without a topic, the command lists the deletions.")
        }
        None => Failure::new(Exit::NotFound, format!("the backup lists no deleted topic {topic}"))
            .hint(lookup::suggestion(topic, deleted.iter().map(|it| &it.name)).unwrap_or(UNLISTED.into())),
    }
}
