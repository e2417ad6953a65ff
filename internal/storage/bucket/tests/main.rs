//! The tests of the copy in a bucket.

mod backlog;
mod calls;
mod claims;
mod copier;
mod deletions;
mod encryption;
mod erasure;
mod failover;
mod harness;
mod healing;
mod history;
mod links;
mod pieces;
mod recent_damage;
mod remote;
mod restore;
mod steps;
mod stores;
mod survey;
mod thin_link;
mod tiering;
