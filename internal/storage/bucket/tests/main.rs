//! The tests of the copy in a bucket.

mod calls;
mod claims;
mod copier;
mod harness;
mod healing;
mod history;
mod pieces;
mod recent_damage;
mod remote;
mod restore;
mod survey;
mod tiering;
