//! The variables and default files that a connection uses. They may be meant for other programs, so a failure names them.

use tokio_postgres::Error;

use crate::{
    database_errors::{is_about_password, is_unreachable, lacks_tls},
    meta::Lost,
};

/// Each variable or file, with the parameter that it stands for.
#[derive(Default)]
pub(super) struct Ambient(Vec<(String, &'static str)>);

impl Ambient {
    pub(super) fn add(&mut self, source: String, parameter: &'static str) {
        self.0.push((source, parameter));
    }

    /// Adds the possible causes to the error of a login.
    pub(super) fn explain(&self, error: Error) -> Lost {
        // The database is missing, lacks resources, or is starting.
        let is_of_server = error
            .code()
            .is_some_and(|it| ["3D", "53", "57"].iter().any(|class| it.code().starts_with(class)));
        let lost = Lost::from(error);
        if is_of_server || is_unreachable(&lost) {
            return lost;
        }
        if lacks_tls(&lost) {
            let advice = "Turn TLS on in Postgres, or add `sslmode=disable` to the URL to send the password and the records in clear text";
            return Lost(format!("{lost}. {advice}").into());
        }
        Lost(format!("{lost}{}", self.advice(is_about_password(&lost))).into())
    }

    pub(super) fn advice(&self, is_about_password: bool) -> String {
        let sentence = |(source, parameter): &(String, &str)| {
            let value = if *parameter == "sslmode" { "require" } else { "" };
            format!(". Ottla uses {source}; to connect without it, add `{parameter}={value}` to the URL")
        };
        self.0.iter().filter(|it| (it.1 == "passfile") == is_about_password).map(sentence).collect()
    }
}
