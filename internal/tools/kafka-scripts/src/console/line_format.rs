//! The values of `--property`, which say how a line represents a record.

use std::collections::BTreeMap;

use ottla_cli::escapes::unescaped;
use ottla_cli_shared::terminal;

use crate::{args::Args, error::Result, settings};

/// The properties that the script has not used yet.
pub struct LineFormat(BTreeMap<String, String>);

impl LineFormat {
    pub fn new(args: &Args) -> Result<Self> {
        let of_file = args.value("reader-config formatter-config").map(settings::of_file).transpose()?;
        let of_flags = args.values("property reader-property formatter-property").into_iter();
        let of_flags = of_flags
            .map(|it| it.split_once('=').unwrap_or((it, "")))
            .map(|(name, value)| (name.into(), value.into()));
        Ok(Self(of_file.into_iter().flatten().chain(of_flags).collect()))
    }

    pub fn text(&mut self, name: &str) -> Option<String> {
        self.0.remove(name)
    }

    pub fn switch(&mut self, name: &str, default: bool) -> bool {
        self.text(name).map_or(default, |it| it.trim().eq_ignore_ascii_case("true"))
    }

    /// Unlike in Kafka, a separator may have escapes such as `\t`.
    pub fn separator(&mut self, name: &str, default: &str) -> Vec<u8> {
        let text = self.text(name).unwrap_or_else(|| default.into());
        unescaped(&text).unwrap_or_else(|_| text.into_bytes())
    }

    /// Kafka's scripts ignore unknown properties too.
    pub fn warn_of_unused(self) {
        for name in self.0.keys() {
            terminal::note(&format!("warning: --property {name} has no effect."));
        }
    }
}
