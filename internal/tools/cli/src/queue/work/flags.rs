//! The flags of `ottla queue work`.

use std::{ffi::OsString, time::Duration};

use clap::value_parser;

use crate::position;

const HELP: &str = "\
Exit code 0 or a status of 2xx accepts the job. After any other outcome, the queue tries the job again.

The program gets the job's value on its standard input, and the variables OTTLA_JOB_TOPIC, OTTLA_JOB_PARTITION,
OTTLA_JOB_OFFSET, OTTLA_JOB_DELIVERY and OTTLA_JOB_KEY. A record's header trace-id becomes OTTLA_JOB_HEADER_TRACE_ID.
OTTLA_JOB_OMITTED names the key and the headers that are missing because they are binary, long or repeated.
A URL gets headers such as Ottla-Job-Offset, and the record's content-type.

Ctrl-C or SIGTERM lets the running jobs finish. A second signal kills them.";

/// The flags of `ottla queue work`.
#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub struct Flags {
    /// The queue
    pub(super) queue: String,
    /// How many jobs run at the same time
    #[arg(long, short, value_name = "N", default_value = "1", value_parser = value_parser!(u16).range(1..))]
    pub(super) jobs: u16,
    /// Post each job to this URL, instead of running a program
    #[arg(long, conflicts_with = "program")]
    pub(super) url: Option<String>,
    /// With --url: a header, such as 'Content-Type: application/json'. Can be repeated
    #[arg(long, short = 'H', value_name = "NAME: VALUE", conflicts_with = "program")]
    pub(super) header: Vec<String>,
    /// End an attempt that takes longer, and count it as failed
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = time_limit)]
    pub(super) job_timeout: Duration,
    /// Exit codes or HTTP statuses that make a job a dead letter at once, separated by commas
    #[arg(long, value_name = "CODE", value_delimiter = ',', value_parser = value_parser!(u16).range(1..600))]
    pub(super) reject_on: Vec<u16>,
    /// Add the last 2 KiB of the program's error output, or of the response, to a dead letter. They may contain secrets
    #[arg(long)]
    pub(super) error_output: bool,
    /// Stop if no job has run for this long, and none waits for its next attempt
    #[arg(long, value_name = "DURATION", value_parser = position::duration)]
    pub(super) idle: Option<Duration>,
    /// The program and its arguments. No shell reads them
    #[arg(last = true, required_unless_present = "url")]
    pub(super) program: Vec<OsString>,
}

fn time_limit(text: &str) -> Result<Duration, &'static str> {
    Some(position::duration(text)?).filter(|it| !it.is_zero()).ok_or("it must be more than 0")
}
