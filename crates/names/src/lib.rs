//! Finds the IP addresses of host names, also while name servers are down. This crate has no stable API.
//!
//! | module | contents |
//! |---|---|
//! | `names` | [`Names`]: the system's resolver, and the addresses that were found last |
//! | `query` | one question to one name server |

mod names;
mod query;

pub use names::{Addresses, Names};
pub use query::{address_of, name_of};

/// Private parsers, for the fuzz targets.
#[doc(hidden)]
pub mod fuzzing {
    pub use crate::query::names_in;
}
