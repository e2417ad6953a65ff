//! Tests repairs: after each kind of damage, every record that the repair does not list as lost is still at its
//! offset, producers and new appends work, and the check finds nothing.

mod clients;
mod files;
mod killed;
mod losses;
mod ordered;
mod random;
mod refusals;
