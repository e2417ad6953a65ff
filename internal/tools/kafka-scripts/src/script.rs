//! The description of a script.

use std::pin::Pin;

use ottla_cli_shared::context::Context;

use crate::{args::Args, error::Result};

type Running<'a> = Pin<Box<dyn Future<Output = Result> + 'a>>;

pub struct Script {
    pub name: &'static str,
    /// Its class in Kafka, without the package.
    pub class: &'static str,
    /// Its own flags, as [`Args::parse`] takes them.
    pub flags: &'static str,
    /// Some scripts also print an error on the standard output, after this text.
    pub error_prefix: Option<&'static str>,
    pub run: for<'a> fn(&'a Args, &'a mut Context) -> Running<'a>,
}
