//! `ottla storage`: inspects, copies, converts and repairs a data directory.

use std::{
    fs,
    io::{self, BufWriter, ErrorKind, Write},
    os::unix::fs::MetadataExt,
    path::{self, Path},
    process::ExitCode,
};

use ottla_cli::terminal::Consent;
use ottla_engine::settings::{BrokerSettings, TopicSettings};
use ottla_records::TimestampMs;
use ottla_server::{
    Error,
    bucket::Keys,
    config::{self, Flags, Machine},
    exit::{self, DAMAGED, UNUSABLE},
};
use ottla_storage::{Clock, LogSettings, StoredSettings, SystemClock, SystemRandom, TopicRow};
use ottla_storage_bucket::{
    OpenError,
    claims::{self, ClaimError},
    was_encrypted,
};
use ottla_storage_files::data_dir::is_incomplete;
use ottla_storage_local::{RealDisk, STATE_FILE};
use ottla_storage_tools::{
    BackupError, RestoreNote, backup_with,
    inspect::{self, Impact, InspectError},
    restore,
};
use ottla_transfer::{Job, Summary, TransferError, export, import, with_defaults};

use crate::{
    args::{BucketKey, StorageCommand, TransferArgs},
    bucket,
    delete_topics::{self, DeletionError},
    fail, owner, progress,
    repair::{Outcome, repair},
};

/// Like `println!`, but the program goes on if nobody reads its output.
macro_rules! say {
    ($($line:tt)*) => { drop(writeln!(io::stdout(), $($line)*)) };
}

/// The advice for a backup that cannot be restored.
const SAVE_THE_REST: &str = "If you have no other backup, copy this one with `cp -a`, run `ottla storage repair` on the copy, and restore that";

/// Runs the command and returns the exit code.
pub fn run(command: &StorageCommand) -> ExitCode {
    owner::inherit_privacy(command);
    let done = match command {
        StorageCommand::Dump { path } => dump(path),
        StorageCommand::Check { dir, key } if let Some(url) = bucket::url(dir.path()) => {
            return check_bucket(&url, key).unwrap_or_else(report);
        }
        StorageCommand::Backup { target, data } => return back_up(data, target),
        StorageCommand::Restore { source, key, data, at } if let Some(url) = bucket::url(source) => {
            return restore_bucket(&url, key, data, *at).unwrap_or_else(report);
        }
        StorageCommand::Check { key, .. } | StorageCommand::Restore { key, .. }
            if key.bucket_key.is_some() =>
        {
            eprintln!("ottla: --bucket-key needs the URL of a continuous backup, such as file:///FOLDER");
            return ExitCode::from(exit::USAGE);
        }
        StorageCommand::Check { dir, .. } => check(dir.path(), |_| true).map(verdict),
        StorageCommand::Restore { at: Some(_), .. } => {
            eprintln!("ottla: --at needs the URL of a continuous backup, such as file:///FOLDER");
            return ExitCode::from(exit::USAGE);
        }
        StorageCommand::Restore { source, data, at: None, .. } => return run_restore(source, data),
        StorageCommand::Repair { dir, yes } => return run_repair(dir.path(), *yes),
        StorageCommand::DeleteTopics { topics, data, yes } => return run_deletion(data, topics, *yes),
        StorageCommand::NewKey { file } => return new_key(file),
        StorageCommand::LeaveBucket { dir, lose_remote } => return leave_bucket(dir.path(), *lose_remote),
        StorageCommand::KeepBucket { dir } => return keep_bucket(dir.path()),
        StorageCommand::TakeBucket { dir, consent } => return take_bucket(dir.path(), *consent),
        StorageCommand::Import { sources, shared, brokers, accept_loss } => {
            return transfer(shared, "imported", &|job| {
                warn_of_space(job.data, progress::total_bytes(sources), Some(job.data));
                let imported =
                    progress::show("importing", sources, || import(job, sources, brokers, *accept_loss));
                // An import that fails has created files too.
                owner::hand_over(job.data);
                imported
            });
        }
        StorageCommand::Export { target, shared, node_id, accept_loss } => {
            // An export of some topics may be much smaller than the directory.
            if !shared.topic.is_empty() {
                warn_of_space(target, progress::total_bytes(&[&shared.data]), beside(&shared.data, target));
            } else if !may_copy(&shared.data, target) {
                return ExitCode::from(UNUSABLE);
            }
            return transfer(shared, "exported", &|job| {
                progress::show("exporting", &[job.data], || export(job, target, *node_id, *accept_loss))
            });
        }
    };
    exit_code(done)
}

fn exit_code(done: Result<ExitCode, InspectError>) -> ExitCode {
    match done {
        Ok(code) => code,
        // The reader of the output has closed the pipe.
        Err(InspectError::Output(error)) if error.kind() == ErrorKind::BrokenPipe => ExitCode::SUCCESS,
        Err(error) => fail(UNUSABLE, error),
    }
}

/// Warns if a copy of this size would reach the disk limit of the broker with the data directory `data`.
fn warn_of_space(target: &Path, bytes: u64, data: Option<&Path>) {
    let state = data.map(|dir| dir.join(STATE_FILE));
    if let Some(warning) = inspect::disk_warning(target, bytes, state.as_deref()) {
        let _ = writeln!(io::stderr(), "{warning}");
    }
}

/// Prints a warning or a refusal if a copy of a data directory would make its own broker delete records.
fn may_copy(data: &Path, target: &Path) -> bool {
    let own = beside(data, target);
    let bytes = progress::total_bytes(&[data]);
    let refusal = own.and_then(|_| inspect::disk_refusal(target, bytes, &data.join(STATE_FILE)));
    match &refusal {
        Some(refusal) => eprintln!("ottla: {refusal}"),
        None => warn_of_space(target, bytes, own),
    }
    refusal.is_none()
}

/// The data directory, if its segments are on the disk of `target`, which may not exist yet.
fn beside<'a>(data: &'a Path, target: &Path) -> Option<&'a Path> {
    let device = |path: &Path| {
        Some(path::absolute(path).ok()?.ancestors().find_map(|it| fs::metadata(it).ok())?.dev())
    };
    Some(data).filter(|data| device(&data.join("logs")) == device(target))
}

fn back_up(data: &Path, target: &Path) -> ExitCode {
    let bucket = config::load(&Flags::default(), &Machine).ok().map(|it| it.settings.bucket.clone());
    // The broker may have its key from a flag.
    let is_encrypted = matches!(claims::bucket_of(&RealDisk::new(false), data), Ok(Some(_)))
        && was_encrypted(data).is_ok_and(|it| it);
    if bucket.map_or(is_encrypted, |it| it.key_file.is_some() || (is_encrypted && !it.is_key_off)) {
        eprintln!(
            "ottla: the continuous backup has a key, but this copy is a data directory, and cannot be encrypted. For an encrypted \
             backup in a folder, run the broker with --bucket file:///FOLDER, and copy that folder while the broker is stopped. \
             For a copy in clear text, run this command with OTTLA_SET_BUCKET_KEY_LOCATION=off in front"
        );
        return ExitCode::from(exit::USAGE);
    }
    if !may_copy(data, target) {
        return ExitCode::from(UNUSABLE);
    }
    // The segments are read twice.
    match progress::show_copy(data, target, || backup_with(data, target, &partition_settings)) {
        Ok(summary) => {
            say!("copied {} to {}: {summary}", data.display(), target.display());
            if let Some(reason) = &summary.unerased {
                say!("warning: the backup may contain deleted records: {reason}");
            }
            if is_encrypted {
                say!("note: this copy is in clear text, although the continuous backup is encrypted");
            }
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("ottla: {error}");
            if matches!(error, BackupError::Damaged(_)) {
                eprintln!(
                    "Keep your earlier backups, and delete the incomplete backup {}.\n\
                     Restore one of them, or stop the broker and run `ottla storage repair {}`, which keeps what is intact.\n\
                     A running broker may still serve records that its files have lost: `ottla mirror` can copy them before you stop it.",
                    target.display(),
                    data.display()
                );
            }
            ExitCode::from(UNUSABLE)
        }
    }
}

/// A backup compacts no topic whose settings are not fully known.
fn partition_settings(
    topic: &TopicRow,
    partition: usize,
    brokers: &[Option<&StoredSettings>; 3],
) -> LogSettings {
    let own = TopicSettings::of_stored(&with_defaults(topic.settings.clone(), brokers));
    match (own, brokers) {
        (Ok(own), [.., Some(_configured)]) => own.resolve(&BrokerSettings::default()).log_settings(
            &topic.name,
            partition,
            topic.logs[partition],
        ),
        _ => LogSettings::default(),
    }
}

fn run_restore(source: &Path, data: &Path) -> ExitCode {
    let (from, to) = (source.display(), data.display());
    warn_of_space(data, progress::total_bytes(&[source]), Some(source));
    let error = match progress::show_copy(source, data, || restore(source, data)) {
        Ok(summary) => {
            say!("restored {from} to {to}: {summary}");
            owner::hand_over(data);
            if summary.keeps_all_records {
                say!(
                    "note: the backup does not tell its retention. The broker keeps all records until you configure one"
                );
            } else {
                say!(
                    "note: the broker deletes what has expired since the backup. To keep that, start it with"
                );
                // A topic's own retention and a live setting would override `log.retention.ms`.
                say!(
                    "      --set log.retention.check.interval.ms=3650d --set offsets.retention.minutes=5256000"
                );
                say!(
                    "      This pauses the retention of all topics. Raise it before you start without these flags"
                );
            }
            return finish_restore(data);
        }
        Err(BackupError::NoDataDirectory { .. })
            if source.join("logs").is_dir() && !is_incomplete(source) =>
        {
            format!("{from} is not a complete backup: it has no state.db. {SAVE_THE_REST}")
        }
        Err(BackupError::NoDataDirectory { .. }) => {
            format!("{from} is not a complete backup: it has no state.db")
        }
        Err(BackupError::NotEmpty { .. }) => {
            format!(
                "{to} is not empty: move it away, or name a new directory with --data; nothing was changed"
            )
        }
        Err(error @ BackupError::Damaged(_)) => {
            format!("{error}\nDelete the incomplete copy {to}. {SAVE_THE_REST}")
        }
        Err(error) => error.to_string(),
    };
    fail(UNUSABLE, error)
}

fn restore_bucket(
    url: &str,
    key: &BucketKey,
    data: &Path,
    at: Option<TimestampMs>,
) -> Result<ExitCode, Error> {
    let restored = bucket::restore(url, key, data, at)?;
    say!("restored {url} to {}: {restored}", data.display());
    owner::hand_over(data);
    restored.lost.iter().for_each(|loss| say!("problem: {loss}"));
    say!("note: this directory is independent. Start its broker without --bucket, or with another bucket");
    say!(
        "note: while the original runs, a second broker must not get its advertise, alert.url or alert.heartbeat.url."
    );
    say!("      To test a backup, run `ottla storage drill` instead");
    if restored.is_retention_paused {
        say!("note: retention is paused. To resume it, run");
        say!("      ottla config unset --all-brokers log.retention.paused");
    } else {
        say!(
            "note: the broker deletes expired records. To keep them, start it with --set log.retention.paused=true"
        );
    }
    let code = finish_restore(data);
    Ok(if restored.lost.is_empty() { code } else { ExitCode::from(DAMAGED) })
}

/// Prints the advice for clients, and checks the new directory.
fn finish_restore(data: &Path) -> ExitCode {
    let to = data.display();
    // The check below reports a database that cannot be read.
    let note = RestoreNote::read(data).ok().flatten().unwrap_or_default();
    say!("note: {}", note.age(SystemClock::new().wall()));
    note.newer.iter().for_each(|evidence| say!("warning: newer data existed: {evidence}"));
    say!("note: restart the producers that use transactions or schemas. Open transactions are aborted,");
    say!("      and schemas that are newer than the backup must be registered again");
    say!(
        "note: groups, schedules and MQTT's sessions deliver again what they have delivered since the backup"
    );
    let checked = check(data, Impact::needs_repair);
    if matches!(checked, Ok(false)) {
        eprintln!(
            "ottla: the backup is damaged. Restore another one, or run `ottla storage repair {to}`, which keeps what is intact"
        );
    }
    exit_code(checked.map(verdict))
}

fn check_bucket(url: &str, key: &BucketKey) -> Result<ExitCode, Error> {
    let checked = bucket::check(url, key, &mut |problem| say!("problem: {problem}"))?;
    say!("{checked}");
    Ok(verdict(checked.problems == 0))
}

pub fn report(error: Error) -> ExitCode {
    let is_damage = matches!(&error, Error::Bucket(OpenError::Restore(it)) if it.is_damage());
    fail(if is_damage { DAMAGED } else { error.exit_code() }, error)
}

fn transfer(
    args: &TransferArgs,
    verb: &str,
    run: &dyn Fn(&Job<'_>) -> Result<Summary, TransferError>,
) -> ExitCode {
    // A closed pipe must not interrupt the work.
    let print = &|line: &str| drop(writeln!(io::stdout(), "{line}"));
    let done = SystemRandom::open().map_err(|error| error.to_string()).and_then(|random| {
        let now = SystemClock::new().wall();
        run(&Job { data: &args.data, topics: &args.topic, now, random: &random, print })
            .map_err(|error| error.to_string())
    });
    match done {
        Ok(summary) => {
            print(&format!("{verb} {summary}"));
            ExitCode::SUCCESS
        }
        Err(error) => fail(UNUSABLE, error),
    }
}

fn run_repair(data: &Path, is_confirmed: bool) -> ExitCode {
    match repair(data, is_confirmed, &mut io::stdout().lock()) {
        Ok(Outcome::Usable) => {
            owner::hand_over(data);
            ExitCode::SUCCESS
        }
        Ok(Outcome::Unconfirmed) => ExitCode::from(DAMAGED),
        Err(error) => {
            eprintln!("ottla: {error}");
            // A repair that fails may have created files too.
            owner::hand_over(data);
            ExitCode::from(UNUSABLE)
        }
    }
}

fn run_deletion(data: &Path, topics: &[String], is_confirmed: bool) -> ExitCode {
    let done = delete_topics::run(data, topics, is_confirmed);
    // A command that fails may have created files too.
    owner::hand_over(data);
    let Err(error) = done else { return ExitCode::SUCCESS };
    eprintln!("ottla: nothing was deleted: {error}");
    ExitCode::from(match error {
        DeletionError::Data(_) | DeletionError::Store(_) => UNUSABLE,
        DeletionError::Unconfirmed => DAMAGED,
        DeletionError::Unknown(_) => exit::NOT_FOUND,
        _ => exit::FAILED,
    })
}

fn new_key(file: &Path) -> ExitCode {
    let name = file.display();
    match Keys::create(file) {
        Ok(id) => {
            say!(
                "wrote the key {id} to {name}. Give it to the broker with --bucket-key or bucket.key.location"
            );
            say!(
                "Keep a copy apart from the backup and from this server, for example in a password manager."
            );
            say!("Without the key, the backup is lost: nobody can restore it.");
            return ExitCode::SUCCESS;
        }
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            eprintln!("ottla: {name} exists, and a backup may need its keys; name a new file");
        }
        Err(error) => eprintln!("ottla: cannot write {name}: {error}"),
    }
    ExitCode::from(UNUSABLE)
}

fn leave_bucket(data: &Path, may_lose_remote: bool) -> ExitCode {
    let left = claims::leave(&RealDisk::new(false), data, may_lose_remote).map(|has_lost_files| {
        say!("{} has no bucket now. Start it without --bucket, or with an empty bucket", data.display());
        if was_encrypted(data).is_ok_and(|it| it) {
            say!("note: its backup was encrypted, so a new one needs --bucket-key too");
        }
        if has_lost_files {
            say!("note: first run `ottla storage repair {}`, which lists the lost records", data.display());
        }
    });
    end_bucket_command(data, left)
}

fn keep_bucket(data: &Path) -> ExitCode {
    let kept = claims::keep(&RealDisk::new(false), data).map(|url| {
        say!(
            "{} may continue the backup in {url}. Its start stops any broker on the original",
            data.display()
        );
    });
    end_bucket_command(data, kept)
}

fn take_bucket(data: &Path, consent: Consent) -> ExitCode {
    let question = format!(
        "This stops any other broker that uses the bucket. {} will not get the records that the other broker has received. Take the bucket back?",
        data.display()
    );
    if let Err(failure) = consent.ask(&question) {
        return ExitCode::from(failure.report() as u8);
    }
    let asked = claims::take_back(&RealDisk::new(false), data).map(|url| {
        say!("the next start of {} takes {url} back, and stops any other broker that uses it", data.display());
        say!("note: that start uploads all local records again. The other broker's restore points stay until they expire");
    });
    end_bucket_command(data, asked)
}

fn end_bucket_command(data: &Path, done: Result<(), ClaimError>) -> ExitCode {
    owner::hand_over(data);
    done.map_or_else(|error| fail(UNUSABLE, error), |()| ExitCode::SUCCESS)
}

fn dump(path: &Path) -> Result<ExitCode, InspectError> {
    let mut out = BufWriter::new(io::stdout().lock());
    inspect::dump(path, &mut out)?;
    out.flush().map_err(InspectError::Output)?;
    Ok(ExitCode::SUCCESS)
}

/// Prints all problems. Returns `false` if one of them `counts`.
fn check(data: &Path, counts: fn(Impact) -> bool) -> Result<bool, InspectError> {
    let mut out = io::stdout().lock();
    let mut written = Ok(());
    let mut is_good = true;
    let summary = progress::show("checking", &[data], || {
        inspect::check(data, &mut |problem| {
            is_good &= !counts(problem.impact);
            if written.is_ok() {
                written = writeln!(out, "problem: {problem}");
            }
        })
    })?;
    match written.and_then(|()| writeln!(out, "{summary}")) {
        // The exit code must report damage even if nobody reads the output.
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(InspectError::Output(error)),
        _ => Ok(is_good),
    }
}

fn verdict(is_good: bool) -> ExitCode {
    if is_good { ExitCode::SUCCESS } else { ExitCode::from(DAMAGED) }
}
