//! The MQTT brokers of several hubs in virtual time. `addons/hub/netns-tests` checks the protocol
//! with real clients.

mod client;
mod delivery;
mod hostile;
mod limits;
mod model;
mod protocol;
mod retained;
mod roaming;
mod sessions;
mod shared;
mod wills;
