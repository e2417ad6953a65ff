//! The statements of the specifications that no other test covers.
