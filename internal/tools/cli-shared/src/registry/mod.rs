//! Reaches a schema registry: the broker's own through the Kafka connection, or another one by its URL. All calls block.

mod broker;
mod version;

use ottla_schema::Options;
pub use ottla_schema::{Definition, Format, Http, Reference, SCHEMA_BYTES_MAX, path_segment};

pub use self::{
    broker::{BrokerRegistry, Refusal},
    version::{Schema, Version, Versions, definition, version_path},
};
use crate::context::Context;

/// The URL of another registry: that of a flag, or else of the properties.
pub fn url<'a>(flag: Option<&'a str>, context: &'a Context) -> Option<&'a str> {
    // Java's clients take a list.
    flag.or(context.property("schema.registry.url"))?.split(",http").next()
}

/// The user and the certificate authorities for another registry.
pub fn options(context: &Context) -> Options {
    let property = |names: [&str; 2]| names.into_iter().find_map(|name| context.property(name));
    Options {
        user_info: property(["schema.registry.basic.auth.user.info", "basic.auth.user.info"]).map(Into::into),
        ca_file: property(["schema.registry.ssl.ca.location", "schema.registry.ssl.truststore.location"])
            .map(Into::into),
        ca_password: context.property("schema.registry.ssl.truststore.password").map(Into::into),
    }
}
