//! Makes binary keys and values readable, by a type that the user names or through a schema registry.

use clap::builder::{PossibleValuesParser, TypedValueParser};
use ottla_client::consumer::Record;
use ottla_schema::{Options, Registry};
use ottla_search::{Encoding, export::Decoded};

use super::{Flags, template::Template};
use crate::{
    context::Context,
    failure::{Failure, Result},
    table::Format,
    terminal,
};

/// How many undecodable keys and values are reported.
const REPORTS_MAX: u64 = 10;

/// Decodes the parts of records that are printed or searched.
pub struct Decoder<'a> {
    context: &'a Context,
    registry: Option<Registry>,
    /// `None` leaves the choice to the registry.
    key: Option<Encoding>,
    value: Option<Encoding>,
    faults: u64,
}

impl<'a> Decoder<'a> {
    /// Checks the registry's settings, without connecting.
    pub fn new(flags: &Flags, template: Option<&Template>, context: &'a Context) -> Result<Self> {
        let property = |names: [&str; 2]| names.into_iter().find_map(|name| context.property(name));
        let options = Options {
            user_info: property(["schema.registry.basic.auth.user.info", "basic.auth.user.info"])
                .map(Into::into),
            ca_file: property(["schema.registry.ssl.ca.location", "schema.registry.ssl.truststore.location"])
                .map(Into::into),
            ca_password: context.property("schema.registry.ssl.truststore.password").map(Into::into),
        };
        let url = flags.schema_registry.as_deref().or(context.property("schema.registry.url"));
        // Java's clients take a list.
        let url = url.and_then(|list| list.split(",http").next());
        Ok(Self {
            context,
            registry: url.map(|url| Registry::new(url, options)).transpose().map_err(Failure::usage)?,
            key: if template.is_none_or(Template::has_key) { flags.key_as } else { Some(Encoding::Raw) },
            value: if template.is_none_or(Template::has_value) {
                flags.value_as
            } else {
                Some(Encoding::Raw)
            },
            faults: 0,
        })
    }

    /// Fails if the registry does. Undecodable bytes are reported, and stay as they are.
    pub fn decode(&mut self, record: &Record) -> Result<Decoded> {
        Ok(Decoded {
            key: self.part(record, "key", record.key(), self.key)?,
            value: self.part(record, "value", record.value(), self.value)?,
        })
    }

    #[inline]
    fn part(
        &mut self,
        record: &Record,
        name: &str,
        bytes: Option<&[u8]>,
        encoding: Option<Encoding>,
    ) -> Result<Option<String>> {
        let fault = match (bytes, encoding, &mut self.registry) {
            (None, ..) | (_, Some(Encoding::Raw), _) | (_, None, None) => return Ok(None),
            (Some(bytes), Some(encoding), _) => match encoding.show(bytes) {
                Ok((text, false)) if self.context.format == Format::Json => {
                    return Ok(Some(format!("\"{text}\"")));
                }
                Ok((text, _)) => return Ok(Some(text)),
                Err(fault) => fault,
            },
            (Some(bytes), None, Some(registry)) => match registry.decode(bytes) {
                Err(error) if error.is_about_record() => error.to_string(),
                decoded => return decoded.map_err(Failure::other),
            },
        };
        self.report(record, name, &fault);
        Ok(None)
    }

    fn report(&mut self, record: &Record, name: &str, fault: &str) {
        self.faults += 1;
        if self.faults <= REPORTS_MAX {
            let place = format!("{}-{} at offset {}", record.topic(), record.partition(), record.offset());
            let failure = Failure::other(format!("the {name} in {place}: {fault}"));
            self.context
                .fail(failure.hint(format!("It is printed as it is. --{name}-as hex shows its bytes.")));
        } else if self.faults == REPORTS_MAX + 1 {
            terminal::note("More records cannot be decoded. They are not reported.");
        }
    }
}

/// Reads the types of `--key-as` and `--value-as`, and lists them in the help.
pub fn encodings() -> impl TypedValueParser<Value = Encoding> {
    PossibleValuesParser::new(Encoding::ALL.map(|it| it.0)).try_map(|word| word.parse())
}
