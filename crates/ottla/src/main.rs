//! The `ottla` binary: flags, signals and printing. The broker itself is `ottla-server`.
//!
//! Modules:
//! - `args` has the flags. `serve`, `temporary`, `init`, `storage`, `bucket`, `drill`, `undelete`, `repair`, `cluster`, `user`, `gateway` and
//!   `health` are commands.
//! - `backup_server` serves a continuous backup to `drill` and `undelete`, through a `private_server`.
//! - `service` handles signals and systemd. `log` and `output` write the log, and `start_output` the lines of a start.
//! - In the images, `own_broker` leads commands to the container's broker, and `container` checks the temporary directory.
//!   `kafka_image` starts the broker of `ottla-kafka`.
//! - `glibc` and `program_pages` keep the process small.

mod args;
mod backup_server;
mod bucket;
mod cluster;
mod container;
mod debug;
mod delete_topics;
mod drill;
mod gateway;
mod glibc;
mod health;
mod init;
mod kafka_image;
mod log;
mod log_levels;
mod log_variable;
mod manual;
mod output;
mod own_broker;
mod owner;
mod private_server;
mod program_pages;
mod progress;
mod repair;
mod serve;
mod service;
mod start_output;
mod storage;
mod temporary;
mod undelete;
mod user;

use std::{
    fmt::Display,
    io::{self, BufWriter, Write},
    process::ExitCode,
};

use clap::{CommandFactory, FromArgMatches};

use args::{Args, Command, DebugCommand, ServeArgs, Storage};
use ottla_server::config::{self, Config, Machine};
use output::STDERR;

fn main() -> ExitCode {
    let _flush = output::FlushAtExit;
    glibc::resolve_names_without_plugins();
    glibc::limit_heaps();
    ottla_cli::own_broker::find_with(own_broker::find);
    ottla_storage_local::handle_bus_errors();
    if let Some(args) = ServeArgs::of_process() {
        return serve(args);
    }
    if let Some(command) = kafka_image::Command::of_process() {
        return command.run();
    }
    if let Some(code) = ottla_kafka_scripts::run_if_called() {
        return code;
    }
    let matches = args::with_home_paths(Args::command())
        .try_get_matches()
        .map_err(ottla_cli::habits::hide_secrets)
        .inspect_err(temporary::report_wrong_flags)
        .unwrap_or_else(|error| ottla_cli::habits::explain(error).exit());
    if let Some(command) = cluster::find_command(&matches) {
        return cluster::run(command);
    }
    match Args::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()).command {
        Command::Init(flags) => init::run(&flags),
        Command::Serve(args) => serve(args),
        Command::Gateway(args) => gateway::run(&args),
        Command::Health(args) => health::run(&args.into()),
        Command::Debug(DebugCommand::Memory(args)) => debug::memory(args),
        Command::Storage(Storage::Files(command)) => storage::run(&command),
        Command::Storage(Storage::Drill(it)) => drill::run(&it),
        Command::Storage(Storage::Undelete(it)) => undelete::run(&it),
        Command::Client(ottla_cli::Command::User(ref it)) if let Some(data) = &it.flags.data => {
            user::run(&it.flags.command, data, it.options.output)
        }
        Command::Client(ottla_cli::Command::Doctor(mut it)) => match cluster::examine(&mut it.flags) {
            Ok(()) => ottla_cli::run(ottla_cli::Command::Doctor(it)),
            Err(error) => cluster::report(&error),
        },
        Command::Client(command) => ottla_cli::run(command),
        Command::Completions { shell } => manual::completions(shell),
        Command::Man { dir } => manual::pages(&dir),
    }
}

/// Prints the error that ends a command, and returns `code`.
fn fail(code: u8, error: impl Display) -> ExitCode {
    eprintln!("ottla: {error}");
    ExitCode::from(code)
}

fn serve(args: ServeArgs) -> ExitCode {
    glibc::release_large_buffers();
    if args.temporary {
        return temporary::run(args);
    }
    service::ignore_hangup();
    let shows_config = args.show_config;
    let loaded = config::load(&args.into(), &Machine);
    let config = match loaded.and_then(|it| config::check_keystore(&it, &Machine).map(|()| it)) {
        Ok(config) => config,
        Err(error) => {
            STDERR.say(&format!("ottla: {error}"));
            return ExitCode::from(service::exit_code(&error.into(), false));
        }
    };
    if shows_config {
        return show(&config);
    }
    serve::serve(config, || {}, |_| {})
}

fn show(config: &Config) -> ExitCode {
    let mut out = BufWriter::new(io::stdout().lock());
    let shown = config::show(config, &mut out).and_then(|()| show_registry_fault(config, &mut out));
    match shown.and_then(|()| out.flush()) {
        // The reader of the output may have closed the pipe.
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            eprintln!("ottla: cannot print the configuration: {error}");
            ExitCode::FAILURE
        }
        _ => ExitCode::SUCCESS,
    }
}

/// A start logs this warning when the HTTP server opens the registry. The configuration cannot check its address.
fn show_registry_fault(config: &Config, out: &mut impl Write) -> io::Result<()> {
    let url = config.settings.given("schema.registry.url");
    let fault = url.and_then(|url| ottla_schema::Registry::new(&url.to_string(), Default::default()).err());
    fault.map_or(Ok(()), |fault| writeln!(out, "# warning: schema.registry.url: {fault}"))
}
