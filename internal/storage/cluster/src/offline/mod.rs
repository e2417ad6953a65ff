//! Work on a cluster's data that needs no broker.

pub(crate) mod check;
pub(crate) mod examine;
pub(crate) mod import;
pub(crate) mod import_check;
pub(crate) mod repair;
pub(crate) mod stranded;
