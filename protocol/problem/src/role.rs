//! The findings of `why` about a peer that is an exit or a router: why this machine uses it or not.
//!
//! The name of a variant is its code in a [`Notice`](crate::Notice): never rename it or its fields.

use std::fmt;

use serde::Serialize;

/// What a peer routes for this machine, and why. Its `Display` is one sentence without a full stop.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "code", content = "fields", rename_all = "kebab-case")]
#[non_exhaustive]
pub enum RoleReason {
    /// It is the exit that the owner has named first.
    FirstExit,
    /// It is the exit, because the one that the owner has named first is unusable.
    SubstituteExit { first: String },
    /// It is the exit, because it was the fastest.
    FastestExit,
    /// It may take over from the exit in use.
    StandbyExit { current: String },
    /// It is the router of a subnet, and the best that admins have ranked and that works.
    RankedRouter { prefix: String },
    /// It is the router of a subnet, and the nearest.
    NearestRouter { prefix: String },
    /// It may take over a subnet from the router in use.
    StandbyRouter { prefix: String, current: String },
}

impl fmt::Display for RoleReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::FirstExit => f.write_str("this machine's exit, as chosen with `exit use`"),
            Self::SubstituteExit { first } => {
                write!(f, "this machine's exit, until {first} can be used again")
            }
            Self::FastestExit => f.write_str(
                "this machine's exit, because it was the fastest; it stays while it carries traffic",
            ),
            Self::StandbyExit { current } => {
                write!(f, "a standby exit; traffic goes through {current}")
            }
            Self::RankedRouter { prefix } => {
                write!(f, "the router for {prefix}, because an admin prefers it")
            }
            Self::NearestRouter { prefix } => {
                write!(f, "the router for {prefix}, because no working one is nearer")
            }
            Self::StandbyRouter { prefix, current } => {
                write!(f, "a standby router for {prefix}; traffic goes through {current}")
            }
        }
    }
}
