//! `ottla profile`: named connections to clusters. These commands only use a file, and never connect.

use std::{
    fs,
    path::{self, PathBuf},
};

use ottla_cli_shared::profile_file::{self, ProfileFile};

use crate::{
    context::{Context, Options},
    failure::{Failure, Result},
    password,
    table::{Format, Table, row},
    terminal::{self, escaped, quoted},
};

/// The subcommands of `ottla profile`.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List the profiles, without their passwords
    List {
        /// The form of the output
        #[arg(long, short, value_name = "FORMAT", default_value = "table")]
        output: Format,
    },
    /// Save a connection under a name
    Add(AddFlags),
    /// Select the profile for commands that name no cluster
    Use {
        /// The name of the profile
        #[arg(required_unless_present = "none")]
        name: Option<String>,
        /// Select no profile, so that commands connect to localhost:9092
        #[arg(long, conflicts_with = "name")]
        none: bool,
    },
    /// Remove a profile
    Remove {
        /// The name of the profile
        name: String,
        #[command(flatten)]
        consent: terminal::Consent,
    },
}

/// The flags of `ottla profile add`.
#[derive(Debug, clap::Args)]
pub struct AddFlags {
    /// The name of the profile
    name: String,
    /// Brokers, separated by commas [default: from the properties, or localhost:9092]
    #[arg(long, short, value_name = "HOST:PORT", alias = "bootstrap-server")]
    bootstrap: Option<String>,
    /// Copy the properties of this file, as for Kafka's tools and kcat
    #[arg(long, short = 'F', value_name = "FILE", alias = "command-config")]
    properties: Option<PathBuf>,
    /// A client property. Can be repeated. With sasl.username and no password, the command asks for the password
    #[arg(short = 'X', value_name = "NAME=VALUE")]
    property: Vec<String>,
    /// Also select the profile, as `ottla profile use` does
    #[arg(long = "use")]
    select: bool,
}

/// Runs a subcommand.
pub fn run(command: Command) -> Result {
    let path = &profile_file::path()?;
    let sentence = match command {
        Command::List { output } => return list(&ProfileFile::read(path)?, output),
        Command::Add(flags) => add(flags, path)?,
        Command::Use { name, .. } => {
            ProfileFile::edit(path, |file| file.set_current(name.as_deref()))?;
            if std::env::var_os("OTTLA_PROFILE").is_some_and(|it| !it.is_empty()) {
                terminal::note("The variable OTTLA_PROFILE overrides this choice as long as it is set.");
            }
            name.map_or("Commands now use no profile.".into(), |it| {
                format!("Commands now use the profile {it}.")
            })
        }
        Command::Remove { name, consent } => {
            ProfileFile::read(path)?.check_exists(&name)?;
            consent.ask(&format!("Remove the profile {name}, and any password in it?"))?;
            ProfileFile::edit(path, |file| file.remove(&name))?;
            format!("Removed the profile {name}.")
        }
    };
    terminal::print(&format!("{}\n", escaped(&sentence)))
}

fn list(file: &ProfileFile, format: Format) -> Result {
    let mut table = Table::new(&["profile", "current", "brokers", "user"]);
    let current = file.current()?;
    for name in file.names()? {
        let context = Context::new(&Options::one_of_two(None, Some(name.clone()), None, None, format))?;
        let user = context.user();
        let is_current = current.as_ref() == Some(&name);
        table.push(row![name, is_current, context.seeds, user]);
    }
    if table.is_empty() && format == Format::Table {
        terminal::note("There are no profiles. `ottla profile add` adds one.");
    }
    terminal::print(&table.render(format))
}

fn add(flags: AddFlags, path: &path::Path) -> Result<String> {
    let AddFlags { name, bootstrap, properties, property, select } = flags;
    // A name that is taken must fail before anybody types a password.
    ProfileFile::read(path)?.add(&name, &[])?;
    let mut options = Options::one_of_two(bootstrap, None, properties, None, Format::Table);
    options.property = property;
    let mut context = Context::new(&options)?;
    for (name, file) in context.properties().iter().filter(|(name, value)| is_path(name, value)) {
        // The error does not repeat the value, because people paste keys there.
        fs::metadata(file).map_err(|error| {
            Failure::usage(format!("cannot use the file of {name}: {error}"))
                .hint("A relative path starts at the current directory.")
        })?;
    }
    let has_password = ["sasl.password", "sasl.jaas.config"].iter().any(|it| context.property(it).is_some());
    let user = context.property("sasl.username").filter(|_| !has_password);
    let password = user.map(|user| password::read(&escaped(user))).transpose().map_err(Failure::usage)?;
    context.set_properties(password.map(|it| ("sasl.password".into(), it)));
    context.config(&[], &[])?;
    let mut properties = context.properties();
    // In a profile, a relative path would start at the directory of the profiles.
    for (_, value) in
        properties.iter_mut().filter(|(name, value)| is_path(name, value) && !value.starts_with(['/', '~']))
    {
        *value = path::absolute(&value).map_err(Failure::other)?.display().to_string();
    }
    ProfileFile::edit(path, |file| {
        file.add(&name, &properties)?;
        if select { file.set_current(Some(&name)) } else { Ok(()) }
    })?;
    Ok(match select {
        true => format!("Added the profile {name}. Commands now use it."),
        false => format!("Added the profile {name}. Select it with `ottla profile use {}`.", quoted(&name)),
    })
}

fn is_path(name: &str, value: &str) -> bool {
    name.ends_with(".location") && !["", "probe"].contains(&value)
}
