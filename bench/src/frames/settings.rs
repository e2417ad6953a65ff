//! The request that changes settings: IncrementalAlterConfigs 1.

use super::{Malformed, Reader, Writer};

const INCREMENTAL_ALTER_CONFIGS: (i16, i16) = (44, 1);

/// The kind of thing that has the settings.
pub enum Resource {
    /// A topic.
    Topic = 2,
    /// A group.
    Group = 32,
}

/// A request that gives these settings to a topic or a group.
pub fn alter(resource: Resource, name: &str, settings: &[(&str, &str)]) -> Vec<u8> {
    let mut w = Writer::request(INCREMENTAL_ALTER_CONFIGS);
    w.array(1);
    w.i8(resource as i8);
    w.string(name);
    w.array(settings.len());
    for (setting, value) in settings {
        w.string(setting);
        w.i8(0); // operation: set
        w.string(value);
        w.tags();
    }
    w.tags();
    w.i8(0); // validate only
    w.tags();
    w.finish()
}

/// Decodes the response to [`alter`]: its error code.
pub fn read_altered(response: &[u8]) -> Result<i16, Malformed> {
    let mut r = Reader::response(response)?;
    r.skip(4)?; // throttle time
    r.expect_array(1)?;
    r.i16()
}
