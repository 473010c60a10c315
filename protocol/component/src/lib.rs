//! The vocabulary that the components of a node share: their errors, events, state files and
//! deadlines.

mod clock;
mod command;
mod connection;
mod event;
pub mod limits;
pub mod state;
mod wait;

pub use clock::Clock;
pub use clock::ClockReading;
pub use command::CommandError;
pub use command::Selected;
pub use connection::ConnectState;
pub use connection::Connection;
pub use connection::PeerState;
pub use event::Event;
pub use wait::WaitReason;
pub use wait::due;
