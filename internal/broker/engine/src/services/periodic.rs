//! The periodic work of a broker.
