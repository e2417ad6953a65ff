//! The tests of the log sink. Tests that replace the allocator or the global subscriber are separate programs.

mod chaos;
mod ends;
mod security;
mod sending;
mod support;
