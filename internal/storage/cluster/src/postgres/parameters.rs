//! The parameters of libpq 18, from a URL's query and from variables. `docs/reference/postgres-url.md` lists them for operators.
//!
//! Invariant: each parameter takes effect, causes a warning, or is refused.

use std::{collections::BTreeMap, fs::File, path::Path};

use percent_encoding::percent_decode_str;

use self::Treatment::{Ignored, Library, Own, Refused};
use super::ambient::Ambient;

/// Reads a variable of the environment.
pub(super) type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

enum Treatment {
    /// `url`, `tls` or `schema` applies it.
    Own,
    /// tokio-postgres applies it.
    Library,
    /// The broker always behaves as these values say. It warns of any other value.
    Ignored(&'static [&'static str]),
    /// The broker supports only these values. Another value in a variable causes only a warning, because the variable may be meant for other programs.
    Refused(&'static [&'static str]),
}

/// The name, the variable if there is one, and the treatment. The caller passes `PGPASSWORD` itself.
const ALL: &[(&str, &str, Treatment)] = &[
    ("host", "PGHOST", Own),
    ("hostaddr", "PGHOSTADDR", Own),
    ("port", "PGPORT", Own),
    ("dbname", "PGDATABASE", Own),
    ("user", "PGUSER", Own),
    ("password", "", Library),
    ("passfile", "PGPASSFILE", Own),
    ("options", "PGOPTIONS", Library),
    ("application_name", "PGAPPNAME", Library),
    ("fallback_application_name", "", Own),
    ("connect_timeout", "PGCONNECT_TIMEOUT", Library),
    ("keepalives", "", Library),
    ("keepalives_idle", "", Library),
    ("keepalives_interval", "", Library),
    ("keepalives_count", "", Own),
    ("tcp_user_timeout", "", Library),
    ("channel_binding", "PGCHANNELBINDING", Library),
    ("sslmode", "PGSSLMODE", Own),
    ("sslnegotiation", "PGSSLNEGOTIATION", Library),
    ("sslrootcert", "PGSSLROOTCERT", Own),
    ("sslcert", "PGSSLCERT", Own),
    ("sslkey", "PGSSLKEY", Own),
    ("sslpassword", "", Own),
    ("sslsni", "PGSSLSNI", Own),
    ("ssl_min_protocol_version", "PGSSLMINPROTOCOLVERSION", Own),
    ("ssl_max_protocol_version", "PGSSLMAXPROTOCOLVERSION", Own),
    ("target_session_attrs", "PGTARGETSESSIONATTRS", Ignored(&["any", "read-write", "primary"])),
    ("load_balance_hosts", "PGLOADBALANCEHOSTS", Ignored(&["disable"])),
    ("client_encoding", "PGCLIENTENCODING", Ignored(&["UTF8", "UTF-8", "utf8", "utf-8", "auto"])),
    ("max_protocol_version", "PGMAXPROTOCOLVERSION", Ignored(&["3.0", "3.2", "latest"])),
    ("sslcompression", "PGSSLCOMPRESSION", Ignored(&["0"])),
    ("sslkeylogfile", "", Ignored(&[])),
    ("krbsrvname", "PGKRBSRVNAME", Ignored(&[])),
    ("gsslib", "PGGSSLIB", Ignored(&[])),
    ("gssdelegation", "PGGSSDELEGATION", Ignored(&["0"])),
    ("gssencmode", "PGGSSENCMODE", Refused(&["disable", "prefer"])),
    ("sslcertmode", "PGSSLCERTMODE", Refused(&["allow", "disable"])),
    ("sslcrl", "PGSSLCRL", Refused(&[])),
    ("sslcrldir", "PGSSLCRLDIR", Refused(&[])),
    ("require_auth", "PGREQUIREAUTH", Refused(&[])),
    ("requirepeer", "PGREQUIREPEER", Refused(&[])),
    ("service", "PGSERVICE", Refused(&[])),
    ("min_protocol_version", "PGMINPROTOCOLVERSION", Refused(&["3.0"])),
    ("replication", "", Refused(&["0", "false", "off", "no"])),
    ("scram_client_key", "", Refused(&[])),
    ("scram_server_key", "", Refused(&[])),
    ("oauth_issuer", "", Refused(&[])),
    ("oauth_client_id", "", Refused(&[])),
    ("oauth_client_secret", "", Refused(&[])),
    ("oauth_scope", "", Refused(&[])),
    // libpq lacks these two.
    ("keepalives_retries", "", Library),
    ("search_path", "", Own),
];
/// libpq turns these into settings of the session.
const IGNORED_VARIABLES: [&str; 3] = ["PGDATESTYLE", "PGTZ", "PGGEQO"];
/// A server or a pooler may refuse a login because of these. They name no files.
const DEMANDS: [&str; 7] = [
    "options",
    "channel_binding",
    "sslmode",
    "sslnegotiation",
    "sslsni",
    "ssl_min_protocol_version",
    "ssl_max_protocol_version",
];

pub(super) struct Parameters<'a> {
    of_url: BTreeMap<String, String>,
    variables: Variables<'a>,
    pub(super) warnings: Vec<String>,
    pub(super) ambient: Ambient,
}

impl<'a> Parameters<'a> {
    pub(super) fn parse(query: &str, variables: Variables<'a>) -> Result<Self, String> {
        let mut this =
            Self { of_url: BTreeMap::new(), variables, warnings: Vec::new(), ambient: Ambient::default() };
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').ok_or("write each parameter as NAME=VALUE")?;
            let [name, value] = [name, value].map(|it| percent_decode_str(it).decode_utf8_lossy());
            let (name, value) = match (&*name, &*value) {
                ("ssl", "true") | ("requiressl", "1") => ("sslmode", "require".into()),
                ("requiressl", "0") => ("sslmode", "prefer".into()),
                (name @ ("host" | "hostaddr" | "port"), value) if let Some(first) = this.in_url(name) => {
                    (name, format!("{first},{value}"))
                }
                (name, value) if ALL.iter().any(|it| it.0 == name) => (name, value.into()),
                (name, _) => return Err(format!("unknown option `{name}`")),
            };
            this.of_url.insert(name.into(), value);
        }
        for (name, _, treatment) in ALL {
            let (Some(value), source) = (this.get(name), this.source(name)) else { continue };
            match treatment {
                Ignored(met) if !met.contains(&&*value) => {
                    this.ignore(source, "it does not apply to a broker")
                }
                Refused(met) if !met.contains(&&*value) => {
                    if this.in_url(name).is_none() {
                        this.ignore(source, "Ottla does not support it");
                        continue;
                    }
                    let which = if met.is_empty() { "" } else { "this value of " };
                    return Err(format!(
                        "Ottla does not support {which}{name}; remove it to connect without it"
                    ));
                }
                _ if source != *name && DEMANDS.contains(name) => this.ambient.add(source.into(), name),
                _ => {}
            }
        }
        for variable in IGNORED_VARIABLES {
            if this.variable(variable).is_some() {
                this.ignore(variable, "it does not apply to a broker");
            }
        }
        Ok(this)
    }

    /// The value in the URL, or else in the variable. An empty value in the URL hides the variable.
    pub(super) fn get(&self, name: &str) -> Option<String> {
        match self.in_url(name) {
            Some(value) => (!value.is_empty()).then(|| value.into()),
            None => self.variable(variable_of(name)?),
        }
    }

    pub(super) fn in_url(&self, name: &str) -> Option<&str> {
        self.of_url.get(name).map(String::as_str)
    }

    pub(super) fn variable(&self, variable: &str) -> Option<String> {
        (self.variables)(variable).filter(|value| !value.is_empty())
    }

    /// The name under which the operator has given a parameter.
    pub(super) fn source(&self, name: &'static str) -> &'static str {
        variable_of(name).filter(|_| self.in_url(name).is_none()).unwrap_or(name)
    }

    /// The path in a parameter. A variable may be meant for other programs, so it counts only if its file exists, as in libpq.
    pub(super) fn file(&mut self, name: &'static str) -> Option<String> {
        let file = self.get(name)?;
        if self.in_url(name).is_none() && !Path::new(&file).exists() {
            self.ignore(self.source(name), "its file does not exist");
            return None;
        }
        Some(file)
    }

    /// A parameter's default file in the home directory, if the parameter is not given and the file is readable.
    pub(super) fn default_file(&self, name: &str, path: &str) -> Option<String> {
        let is_given = self.in_url(name).is_some() || self.get(name).is_some();
        Some(format!("{}/{path}", self.variable("HOME")?))
            .filter(|file| !is_given && File::open(file).is_ok())
    }

    /// Notes that the connection uses a file, unless the URL names it.
    pub(super) fn note_file(&mut self, name: &'static str, file: &str) {
        if self.in_url(name).is_none() {
            let source = self.get(name).map_or(file.into(), |_| format!("{}={file}", self.source(name)));
            self.ambient.add(source, name);
        }
    }

    pub(super) fn ignore(&mut self, source: &str, why: &str) {
        self.warnings.push(format!("the connection to Postgres ignores {source}, because {why}"));
    }

    /// The parameters for tokio-postgres, as a connection string.
    pub(super) fn for_library(&self) -> String {
        let quoted =
            |name| Some(format!("{name}='{}' ", self.get(name)?.replace('\\', r"\\").replace('\'', r"\'")));
        ALL.iter().filter(|it| matches!(it.2, Library)).filter_map(|it| quoted(it.0)).collect()
    }
}

fn variable_of(name: &str) -> Option<&'static str> {
    ALL.iter().find(|it| it.0 == name && !it.1.is_empty()).map(|it| it.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_lists_each_parameter_and_variable() {
        let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/postgres-url.md");
        let page = std::fs::read_to_string(page).unwrap();
        for name in ALL.iter().flat_map(|it| [it.0, it.1]).chain(IGNORED_VARIABLES) {
            assert!(name.is_empty() || page.contains(&format!("`{name}`")), "{name}");
        }
    }
}
