//! Imports from directories that the tests build byte by byte, and round trips. `compat/suites/transfer/run` uses real ones.

mod export;
mod kafka;
mod logs;
mod ottla;
mod registry;
mod state;
mod target;
