//! `hopmesh-hub`: channels and topics between programs. `addons/hub/README.md` describes it for
//! users.
//!
//! ```text
//! MQTT, WebSocket ─▶ clients ─┐             ┌─▶ hub_broker::Broker   topics
//! devices         ─▶ lan ─────┤             │
//! `hopmesh topic` ─▶ commands ┼─▶ runner ───┤
//! other hubs      ─▶ links ───┘   │  │  │   └─▶ hub_switch::Switch   channels ◀─ names
//!                            access  │  store
//!                                 reports
//! ```
//!
//! This crate does the I/O. The two engines make all decisions about messages. `service` creates
//! the parts and hands each of them the parts that it uses.

mod access;
mod cli {
    mod device;
    pub(crate) mod hub;
    pub(crate) mod mqtt;
    mod session;
    pub(crate) mod topic;
}
mod clients;
mod commands;
mod devices;
mod file;
mod journal;
mod lan;
mod limits;
mod links;
mod names;
mod reports;
mod runner;
mod service;
mod sessions;
mod settings;
mod store;

pub use cli::{hub::HubCommand, mqtt::Client, topic::TopicCommand};
pub use hub_engine::covers;
pub use lan::survey::{Site, Survey};

/// The name in this program's paths, and the namespace of its records.
const PROGRAM: &str = "hub";
