//! `ottla storage drill`: restores a continuous backup into a broker of its own, and reports what that broker has.

use std::{fs::File, io::Write, os::unix::fs::OpenOptionsExt, path::Path, process::ExitCode};

use ottla_cli::{
    Exit, Failure, Format, group,
    table::{Table, row},
    terminal::{self, escaped, quoted},
};
use ottla_health::consumers::time_span;
use ottla_server::exit;
use ottla_storage::{Clock, SystemClock};
use ottla_storage_bucket::cuts::show_time;
use ottla_text::amounts::counted;

use crate::{
    args::DrillArgs,
    backup_server::{CommandError, DrillServer, Scratch},
    bucket,
};

pub fn run(args: &DrillArgs) -> ExitCode {
    let outcome = ottla_cli::block_on(Box::pin(execute(args)));
    terminal::clear_progress();
    match outcome.unwrap_or_else(|failure| Err(failure.into())) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(exit::DAMAGED),
        Err(error) => error.report(),
    }
}

/// Returns whether the restore point is intact.
async fn execute(args: &DrillArgs) -> Result<bool, CommandError> {
    let url = bucket::url(&args.bucket).ok_or_else(|| {
        Failure::usage(format!("{} is not the URL of a continuous backup", args.bucket.display()))
            .hint("Give the broker's bucket.url, such as file:///mnt/backup/ottla or s3://backups/events.")
    })?;
    let bucket = bucket::connect(&url, &args.key)?;
    terminal::take_over_progress();
    let scratch = Scratch::create()?;

    // The age counts from now, because the broker goes on adding restore points while the drill reads.
    let began = SystemClock::new().wall();
    let server = scratch.start(&bucket, args.at, DrillServer::start).await?;

    let properties = scratch.directory.path().join("client.properties");
    write_private(&properties, &server.client_properties())?;
    let groups = group::overview(properties.clone()).await?;
    let age_ms = began.0.saturating_sub(server.restored.time.0).max(0);
    let printed = terminal::print(&report(&url, &server, age_ms, groups, args.output));
    // The exit code must report damage even if nobody reads the output.
    printed.or_else(|failure| if failure.exit == Exit::Success { Ok(()) } else { Err(failure) })?;
    if args.serve {
        terminal::note(
            "The drill serves this data until you press Ctrl-C. Use it from another terminal, as the same user:",
        );
        terminal::note(&format!("  ottla topic list -F {}", quoted(&properties.to_string_lossy())));
        scratch.interrupt.arrived().await;
    }
    Ok(server.restored.lost.is_empty())
}

fn write_private(path: &Path, text: &str) -> Result<(), Failure> {
    let file = File::options().write(true).create_new(true).mode(0o600).open(path);
    let written = file.and_then(|mut file| file.write_all(text.as_bytes()));
    written.map_err(|error| Failure::other(format!("cannot write {}: {error}", path.display())))
}

fn report(url: &str, server: &DrillServer, age_ms: i64, groups: Table, format: Format) -> String {
    let DrillServer { topics, newer, restored, .. } = server;
    let rows = topics.iter().map(|it| {
        row![&it.name, it.partitions, it.records as usize, it.newest.map(show_time), it.is_complete]
    });
    let table = Table::of(&["topic", "partitions", "records", "newest_record", "complete"], rows);
    let time = show_time(restored.time);
    let records = topics.iter().map(|it| it.records).sum::<u64>();
    if format != Format::Table {
        let columns =
            &["backup", "restore_point", "age_ms", "newer_data", "records", "problems", "topics", "groups"];
        let row =
            row![url, time, age_ms, newer.as_ref(), records as usize, restored.lost.clone(), table, groups];
        return Table::of(columns, [row]).render(format);
    }
    let newer = newer.as_ref().map(|it| format!("Newer data has existed: {it}.\n")).unwrap_or_default();
    let mut parts =
        vec![format!("The restore point of {time} in {url} is {} old.\n{newer}", time_span(age_ms))];
    for (table, empty) in [(table, "It has no topics.\n"), (groups, "It has no groups.\n")] {
        parts.push(if table.is_empty() { empty.into() } else { table.render(format) });
    }
    let problems = String::from_iter(restored.lost.iter().map(|it| format!("problem: {}\n", escaped(it))));
    let verdict = if problems.is_empty() { "no problems" } else { "the backup is incomplete" };
    parts.push(format!("{problems}Read {}: {verdict}.\n", counted(records, "record")));
    parts.join("\n")
}
