//! `--grep`, `--text` and `--filter`.

use std::ops::Range;

use ottla_client::consumer::Record;
use ottla_search::{Case, Headers, Host, Pattern, Query, Scope, export::Decoded};

use crate::{
    failure::{Failure, Result},
    terminal,
};

/// The flags that choose records by their contents.
#[derive(Debug, Default, clap::Args)]
#[group(skip)]
pub struct Flags {
    /// Print only records in which this regular expression matches. Can be repeated, and all must match
    #[arg(long, value_name = "REGEX", allow_hyphen_values = true)]
    grep: Vec<String>,
    /// The same for a plain text
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    text: Vec<String>,
    /// Where --grep and --text look: key, value or header [default: any]
    #[arg(long = "in", value_name = "PART")]
    scope: Option<Scope>,
    /// Whether case counts for them: sensitive, insensitive, or smart, where it counts if they have a capital [default: smart]
    #[arg(long, value_name = "RULE")]
    case: Option<Case>,
    /// Print only records that meet this condition in JMESPath, such as "value.amount > 10 && headers.source == 'web'"
    #[arg(long, value_name = "CONDITION")]
    filter: Option<String>,
}

impl Flags {
    pub fn is_search(&self) -> bool {
        !self.grep.is_empty() || !self.text.is_empty() || self.filter.is_some()
    }

    pub fn query(&self) -> Result<Query> {
        let scope = self.scope.unwrap_or_default();
        let case = self.case.unwrap_or_default();
        let mut query = Query::default();
        for source in &self.grep {
            let wrong = |error| Failure::usage(error).hint("--text finds a plain text.");
            query.patterns.push((scope, Pattern::regex(source, case).map_err(wrong)?));
        }
        for text in &self.text {
            query.patterns.push((scope, Pattern::text(text, case).map_err(Failure::usage)?));
        }
        if query.patterns.is_empty() && (self.scope.is_some() || self.case.is_some()) {
            return Err(Failure::usage("--in and --case need --grep or --text"));
        }
        query.filter = self.filter.as_deref().map(str::parse).transpose().map_err(Failure::usage)?;
        Ok(query)
    }
}

pub fn view(record: &Record) -> ottla_search::Record<'_, impl Headers<'_>> {
    ottla_search::Record {
        partition: record.partition(),
        offset: record.offset(),
        timestamp: record.timestamp(),
        key: record.key(),
        value: record.value(),
        headers: record.headers().map(|it| (it.name, it.value)),
    }
}

/// The records that the filter has skipped because it could not read them.
#[derive(Default)]
pub struct Skipped {
    unparsed: u64,
    has_undecoded: bool,
}

impl Skipped {
    pub fn warn(&self) {
        if self.unparsed > 0 {
            let warning = ottla_search::unparsed_warning(self.unparsed);
            terminal::note(&format!("Warning: {warning}. --text and --grep search such records too."));
        }
        if self.has_undecoded {
            let advice = "If their subject is not named for the topic, add --value-as schema.";
            terminal::note(&format!("Warning: {}. {advice}", ottla_search::UNDECODED_WARNING));
        }
    }
}

pub fn matches(query: &mut Query, record: &Record, decoded: &Decoded, skipped: &mut Skipped) -> bool {
    let mut host = AlreadyDecoded::new(decoded);
    let matches = query.is_empty() || query.matches(&view(record), &mut host);
    skipped.unparsed += u64::from(host.is_unparsed && !matches);
    skipped.has_undecoded |= host.is_undecoded && !matches;
    matches
}

pub fn highlights(query: &mut Query, scope: Scope, shown: &[u8]) -> Vec<Range<usize>> {
    query.highlights(scope, shown, &mut AlreadyDecoded::new(&Decoded::default()))
}

struct AlreadyDecoded<'a> {
    decoded: &'a Decoded,
    is_unparsed: bool,
    is_undecoded: bool,
}

impl<'a> AlreadyDecoded<'a> {
    fn new(decoded: &'a Decoded) -> Self {
        Self { decoded, is_unparsed: false, is_undecoded: false }
    }
}

impl Host for AlreadyDecoded<'_> {
    fn decode(&mut self, scope: Scope, _: &[u8]) -> Option<String> {
        if scope == Scope::Key { self.decoded.key.clone() } else { self.decoded.value.clone() }
    }

    fn has_space(&mut self, _: usize) -> bool {
        true
    }

    fn cannot_parse(&mut self) {
        self.is_unparsed = true;
    }

    fn lacks_schema(&mut self) {
        self.is_undecoded = true;
    }
}
