//! `ottla kafka-script NAME ARGUMENT...`: Kafka's scripts, with their flags, output and exit codes.
//!
//! Each script has a module with a `Script`. `args` parses the flags, `connection` finds the cluster, and `error` and `output`
//! word the results as Kafka does.
//!
//! `compat/run scripts` compares them with Kafka's, and `docs/reference/kafka-scripts.md` lists the differences.

#![allow(clippy::disallowed_methods, reason = "commands use the real time, and tests run them as processes")]

mod acls;
mod args;
mod cluster;
mod configs;
mod connection;
mod console;
mod error;
mod groups;
mod offsets;
mod output;
mod script;
mod settings;
mod topic_pattern;
mod topics;

use std::{env, process::ExitCode};

use ottla_cli_shared::{failure::Exit, terminal};

use crate::{
    args::Args,
    error::{Result, usage},
    output::say,
    script::Script,
};

const RUN_CLASS: &str = "kafka-run-class";
const SCRIPTS: [&Script; 10] = [
    &topics::SCRIPT,
    &groups::SCRIPT,
    &configs::SCRIPT,
    &acls::SCRIPT,
    &offsets::SCRIPT,
    &console::producer::SCRIPT,
    &console::consumer::SCRIPT,
    &cluster::API_VERSIONS,
    &cluster::CLUSTER,
    &cluster::QUORUM,
];

/// Runs a script if the arguments of the process ask for one.
pub fn run_if_called() -> Option<ExitCode> {
    let mut words = env::args_os().skip(1);
    words.next().filter(|it| it == "kafka-script")?;
    let words: Result<Vec<_>> =
        words.map(|it| it.into_string().map_err(|_| usage("An argument is not UTF-8"))).collect();
    let outcome = words.and_then(|words| run(&words));
    terminal::clear_progress();
    Some(outcome.unwrap_or_else(|error| error.report(None)))
}

fn run(words: &[String]) -> Result<ExitCode> {
    let wants_help = words.iter().any(|it| it == "--help" || it == "-h");
    if words.iter().any(|it| it == "--version") {
        return say!("ottla {}", env!("CARGO_PKG_VERSION")).map(|()| ExitCode::SUCCESS);
    }
    let Some((script, words)) = find(words) else {
        let known = SCRIPTS.map(|it| format!("{} ({})", it.name, it.class)).join(", ");
        let text = format!("This image has no Java. It runs only these scripts and classes: {known}");
        return if wants_help { say!("{text}").map(|()| ExitCode::SUCCESS) } else { Err(usage(text)) };
    };
    if wants_help {
        return help(script).map(|()| ExitCode::SUCCESS);
    }
    let args = Args::parse(&[script.flags, connection::FLAGS], words)?;
    let connection = connection::flags(script, &args);
    connection::replace_zookeeper(&args, &connection)?;
    let outcome = connection::context(&connection).and_then(|mut context| {
        ottla_cli::block_on((script.run)(&args, &mut context))??;
        Ok(context.exit())
    });
    Ok(match outcome {
        Ok(exit @ (Exit::Success | Exit::Interrupted)) => ExitCode::from(exit as u8),
        Ok(_) => ExitCode::FAILURE,
        Err(error) => error.report(script.error_prefix),
    })
}

/// The script that the first words name, and its arguments.
fn find(words: &[String]) -> Option<(&'static Script, &[String])> {
    match words {
        // Kafka has moved the classes between packages.
        [name, class, rest @ ..] if name == RUN_CLASS => {
            Some((SCRIPTS.into_iter().find(|it| class.rsplit('.').next() == Some(it.class))?, rest))
        }
        [name, rest @ ..] => Some((SCRIPTS.into_iter().find(|it| it.name == name)?, rest)),
        [] => None,
    }
}

fn help(script: &Script) -> Result {
    say!(
        "This is Ottla's version of {}. The ottla command can do more; see ottla --help. The flags are:",
        script.name
    )?;
    for flag in script.flags.split_whitespace().chain(connection::FLAGS.split_whitespace()) {
        say!("  {}", flag.replace('=', " VALUE").replace('?', " [VALUE]"))?;
    }
    Ok(())
}
