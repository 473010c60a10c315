//! The decisions of an open network that need no Node: its settings, an admin's places, and a
//! member's supernodes.
//!
//! A machine that joins with the public link is a *public* member. Its credential is a short lease,
//! which it renews with another enrolment. It is *unlisted* unless its credential says otherwise:
//! it has no records, so only its admin and the nodes that it connects to ever learn of it. Joining
//! and leaving therefore cost other members nothing.

mod places;
mod settings;
mod supernodes;

pub use places::{Applicant, Grant, Places, StoredPlaces};
pub(crate) use settings::{ADMISSION, LIMIT, pools};
pub use settings::{AdminAllocation, Settings, first_policy};
pub use supernodes::Supernodes;
