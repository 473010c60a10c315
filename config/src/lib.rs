//! Parses and validates the TOML configuration, and returns [`Settings`].
//!
//! [`parse`] returns either settings in which every value is valid, or an error that names the line, the key and the
//! allowed values. `example.toml` in this crate lists every key with its default. This crate must never open a file,
//! read the environment or depend on our other crates.

mod changes;
mod dns;
mod error;
mod host;
mod inbound;
mod key;
mod program;
mod service;
mod settings;
mod value;

pub use changes::{Effect, changes};
pub use dns::{Dns, DnsHost};
pub use error::ConfigError;
pub use host::{HostPort, HostPortError, NAME_LENGTH_MAX};
pub use inbound::Inbound;
pub use key::{KEYS, Key};
pub use program::{Permission, Program};
pub use service::{Protocol, Service};
pub use settings::{
    Addresses, Dht, Hop, Interface, Lan, Listen, Log, LogLevel, Metrics, NetworkSettings, Node, PortMapping,
    Registry, Routes, Session, Settings, Stream, Stun,
};
pub use value::{
    ADVERTISE_LENGTH_MAX, BOOTSTRAP_LENGTH_MAX, DNS_LISTEN_LENGTH_MAX, HEALTH_PATH_LENGTH_MAX,
    INTERFACE_NAME_LENGTH_MAX, LABEL_KEY_LENGTH_MAX, LABEL_LENGTH_MAX, LABEL_VALUE_LENGTH_MAX,
    LABELS_LENGTH_MAX, MTU_MAX, MTU_MIN, PREFIX_LENGTH_MAX, PREFIX_LENGTH_MIN, REKEY_AFTER_S_MAX,
    REKEY_AFTER_S_MIN, SEEDS_LENGTH_MAX, STUN_SERVERS_LENGTH_MAX, TTL_S_MAX, TTL_S_MIN, VERSION_LENGTH_MAX,
    WITH_LENGTH_MAX, WORKERS_MAX,
};

use toml::de::DeTable;

/// Parses the text of a configuration file. Missing keys have their defaults, so an empty text is valid.
///
/// # Errors
///
/// The first error, in this order: TOML syntax, unknown or missing tables and keys, invalid values, duplicate services.
pub fn parse(text: &str) -> Result<Settings, ConfigError> {
    let document = DeTable::parse(text).map_err(|e| error::syntax(text, &e))?;
    let document = document.get_ref();
    key::check(text, document)?;
    let settings: Settings = toml::from_str(text).map_err(|e| error::value(text, document, &e))?;
    service::check(text, document, &settings.service)?;
    Ok(settings)
}
