//! The limits that all stores share.

/// The most keys that S3 lists or deletes in one request.
pub(crate) const PAGE: usize = 1000;
/// How much of a [`Revision`](ottla_storage::Revision) is read.
pub(crate) const REVISION_BYTES_MAX: usize = 4096;
