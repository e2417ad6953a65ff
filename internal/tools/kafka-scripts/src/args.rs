//! The flags of a call, by the rules of Kafka's parser. Unlike clap, it accepts `-topic` for `--topic`, and skips stray words.

use std::str::FromStr;

use ottla_cli_shared::terminal;

use crate::error::{Result, usage};

/// The flags in their order, with their full names. A flag without a value has an empty one.
pub struct Args(Vec<(&'static str, String)>);

impl Args {
    /// `lists` have the known flags, separated by blanks. `--name=` needs a value, `--name?` may have one, and a
    /// name without hyphens is a subcommand.
    pub fn parse(lists: &[&'static str], words: &[String]) -> Result<Self> {
        let known = Vec::from_iter(lists.iter().flat_map(|it| it.split_whitespace()));
        let mut flags = Vec::new();
        let mut words = words.iter().zip(1..).peekable();
        while let Some((word, position)) = words.next() {
            if !word.starts_with('-') {
                match known.iter().copied().find(|it| it == word) {
                    Some(subcommand) => flags.push((subcommand, String::new())),
                    None if word.trim().is_empty() => {}
                    // The word may be a part of a password.
                    None => terminal::note(&format!(
                        "warning: argument {position} is ignored, because it belongs to no flag."
                    )),
                }
                continue;
            }
            let (given, attached) =
                word.split_once('=').map_or((&**word, None), |(name, value)| (name, Some(value)));
            let flag = find(given.trim_start_matches('-'), &known)?;
            let name = name_of(flag);
            let value = match (flag.chars().last(), attached) {
                (Some('=' | '?'), Some(value)) => value,
                (Some('='), None) => {
                    words.next().ok_or_else(|| usage(format!("Option {name} requires an argument")))?.0
                }
                (Some('?'), None) => words.next_if(|(it, _)| !it.starts_with('-')).map_or("", |(it, _)| it),
                // `--execute=false` must not execute.
                (_, Some(value)) if value != "true" => {
                    return Err(usage(format!("Option {name} takes no argument")));
                }
                _ => "",
            };
            flags.push((name, value.to_owned()));
        }
        Ok(Self(flags))
    }

    pub fn iter(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.0.iter().map(|(name, value)| (*name, value.as_str()))
    }

    /// The values of a flag. Here and below, `names` may be several names, separated by blanks.
    pub fn values(&self, names: &str) -> Vec<&str> {
        self.iter()
            .filter(|(name, _)| names.split(' ').any(|it| it == *name))
            .map(|(_, value)| value)
            .collect()
    }

    /// The last value of a flag.
    pub fn value(&self, names: &str) -> Option<&str> {
        self.values(names).pop()
    }

    pub fn has(&self, names: &str) -> bool {
        self.value(names).is_some()
    }

    pub fn required(&self, name: &str) -> Result<&str> {
        self.value(name).ok_or_else(|| usage(format!("Missing required argument \"[{name}]\"")))
    }

    pub fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>> {
        self.value(name).map(|it| parsed(name, it)).transpose()
    }

    /// The one of these flags that the call has.
    pub fn one_of(&self, names: &'static str) -> Result<&'static str> {
        let missing =
            || usage(format!("Command must include exactly one of: --{}", names.replace(' ', ", --")));
        self.at_most_one_of(names)?.ok_or_else(missing)
    }

    pub fn at_most_one_of(&self, names: &'static str) -> Result<Option<&'static str>> {
        let first = names.split(' ').find(|it| self.has(it));
        first.map(|name| self.refuse_with(name, names).map(|()| name)).transpose()
    }

    /// Fails if the call has one of these flags twice. Choosing one of the values could change the wrong thing.
    pub fn refuse_repeated(&self, names: &str) -> Result {
        match names.split(' ').find(|name| self.values(name).len() > 1) {
            Some(name) => Err(usage(format!("Option \"[{name}]\" can be given only once"))),
            None => Ok(()),
        }
    }

    /// Fails if the call has this flag and one of the others.
    pub fn refuse_with(&self, name: &str, others: &str) -> Result {
        match others.split(' ').find(|other| *other != name && self.has(name) && self.has(other)) {
            Some(other) => Err(usage(format!("Option \"[{name}]\" can't be used with option \"[{other}]\""))),
            None => Ok(()),
        }
    }
}

/// Parses the value of a flag, or a part of it.
pub fn parsed<T: FromStr>(flag: &str, text: &str) -> Result<T> {
    text.trim().parse().map_err(|_| usage(format!("Cannot parse argument '{text}' of option {flag}")))
}

/// Parses the flags of one of `ottla`'s commands.
pub fn ottla_flags<T: clap::Args>(words: &[String]) -> Result<T> {
    let matches =
        T::augment_args(clap::Command::new("ottla").no_binary_name(true)).try_get_matches_from(words);
    matches
        .and_then(|it| T::from_arg_matches(&it))
        .map_err(|error| usage(error.to_string().lines().next().unwrap_or_default()))
}

fn name_of(flag: &str) -> &str {
    flag.trim_start_matches('-').trim_end_matches(['=', '?'])
}

fn find(given: &str, known: &[&'static str]) -> Result<&'static str> {
    known.iter().copied().find(|it| name_of(it) == given).ok_or_else(|| {
        usage(format!(
            "{given} is not a recognized option. --help lists the options that this image supports"
        ))
    })
}
