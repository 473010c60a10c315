//! The MQTT brokers of several hubs in virtual time. `netns-tests` checks the protocol with real clients.

mod client;
mod delivery;
mod hostile;
mod limits;
mod retained;
mod shared;
