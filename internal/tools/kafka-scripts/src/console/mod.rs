//! The console producer and consumer. They translate their flags for `ottla produce` and `ottla consume`.

pub mod consumer;
mod line_format;
pub mod producer;
