//! The MQTT brokers of several hubs in virtual time. `netns-tests` checks the protocol with real clients.

#[path = "topics/client.rs"]
mod client;
#[path = "topics/delivery.rs"]
mod delivery;
#[path = "topics/hostile.rs"]
mod hostile;
#[path = "topics/limits.rs"]
mod limits;
#[path = "topics/retained.rs"]
mod retained;
#[path = "topics/shared.rs"]
mod shared;
