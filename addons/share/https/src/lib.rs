//! Serves shared HTTP services to browsers.
//!
//! ```text
//! browser ── HTTPS ──▶ Gateway ══ tunnel, one for each share ══▶ owner ── TCP ──▶ service
//! ```
//!
//! 1. The owner connects to the gateway, verifies its certificate ([`Authorities`]), sends a
//!    [`Secret`], and runs [`serve_tunnel`].
//! 2. A browser opens the URL that follows from the secret, and gets a cookie.
//! 3. The gateway forwards requests with this cookie through the tunnel. The owner admits or
//!    refuses each browser.
//!
//! The gateway stores nothing about shares or browsers, and never opens a connection.
//!
//! The agent also uses [`Slots`] and [`provider`] for the visitors that come without a browser.

mod certificate;
#[doc(hidden)]
pub mod fuzz;
mod gateway;
mod greeting;
mod http;
mod key_exchange;
mod limits;
mod revocation;
mod slots;
#[cfg(test)]
mod tests;
mod token;
mod tunnel;

pub use certificate::Certificate;
pub use gateway::Gateway;
pub use greeting::{Authorities, receive_secret, send_secret};
pub use key_exchange::provider;
pub use slots::{Slot, Slots};
pub use token::Secret;
pub use tunnel::{Browser, Denial, serve_tunnel};
