//! Ids and epochs of groups and their members.

use std::{borrow::Borrow, fmt, sync::Arc};

/// Defines a newtype over a shared string.
macro_rules! text {
    ($(#[$meta:meta])* $name:ident) => {
        $(#[$meta])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(Arc<str>);

        impl $name {
            /// The string as sent in requests.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl From<&str> for $name {
            fn from(text: &str) -> Self {
                Self(text.into())
            }
        }

        impl From<Arc<str>> for $name {
            fn from(text: Arc<str>) -> Self {
                Self(text)
            }
        }

        impl Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

text! {
    /// The id of a member within its group. The broker assigns it in the classic protocol. With KIP-848 the
    /// member chooses it itself, from version 1 of the heartbeat.
    MemberId
}

text! {
    /// The id that a static member keeps over restarts (`group.instance.id`, KIP-345).
    InstanceId
}

/// Defines a newtype over a counter.
macro_rules! counter {
    ($(#[$meta:meta])* $name:ident) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub i32);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

counter! {
    /// The number of rebalances of a classic group, from 0.
    Generation
}

counter! {
    /// The number of changes to the members, subscriptions or topics of a KIP-848 group.
    GroupEpoch
}

counter! {
    /// The epoch of the target assignment that a member of a KIP-848 group has reached. In a heartbeat, 0
    /// means that the member joins, [`MemberEpoch::LEAVES`] that it leaves, and
    /// [`MemberEpoch::LEAVES_FOR_NOW`] that it is a static member that leaves temporarily.
    MemberEpoch
}

impl MemberEpoch {
    pub const JOINS: Self = Self(0);
    pub const LEAVES: Self = Self(-1);
    /// A static member leaves and keeps its place until its session ends.
    pub const LEAVES_FOR_NOW: Self = Self(-2);
}
