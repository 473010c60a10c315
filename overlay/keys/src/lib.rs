//! A node's keys, the network's secrets, the Noise handshake that uses them, and the seeded
//! generator from which they come.

mod answer;
mod identity;
pub mod limits;
mod noise;
mod random;
mod secrets;

pub use answer::open_answer;
pub use answer::seal_answer;
pub use identity::Identity;
pub use noise::Handshake;
pub use noise::Noise;
pub use noise::NoiseError;
pub use noise::RawKeys;
pub use random::Random;
pub use secrets::PreviousSecret;
pub use secrets::Secrets;
