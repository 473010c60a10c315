//! Parses and validates the TOML configuration, and returns [`Settings`].
//!
//! [`parse`] returns either settings in which every value is valid, or an error that names the
//! line, the key and the allowed values. `example.toml` in this crate lists every key with its
//! default. This crate must never open a file, read the environment or depend on our other crates.

mod changes;
mod comments;
mod edit;
mod error;
mod key;
mod program;
mod proxy;
mod service;
mod settings;
mod spelling;
mod value;
mod variables;

pub use changes::{Effect, changes};
pub use edit::EditError;
pub use error::ConfigError;
pub use key::{KEYS, Key};
pub use program::{Permission, Program};
pub use proxy::{ProxyUrl, ProxyUrlError};
pub use service::{Protocol, Service};
pub use settings::{
    Addresses, Broadcast, Desktop, Dht, Dns, DnsAccept, DnsHost, Hop, Https, Inbound, Interface,
    Listen, Log, LogLevel, Metrics, Mode, NetworkSettings, Node, Proxy, Rate, Registry, Routes,
    Session, Settings, Shaping, Stream, Stun, Switch, Uplinks,
};
pub use value::MTU_MIN;
pub use variables::{VariableError, parse_with_variables};
pub use wire::{HostPort, HostPortError};

use toml::de::DeTable;

/// Maximum length of a configuration file, in bytes: a thousand services with comments.
pub const FILE_LENGTH_MAX: usize = 1 << 20;

/// Parses the text of a configuration file. Missing keys have their defaults, so an empty text is
/// valid.
///
/// # Errors
///
/// The first error, in this order: TOML syntax, unknown or missing tables and keys, invalid values,
/// duplicate services.
pub fn parse(text: &str) -> Result<Settings, ConfigError> {
    let document = DeTable::parse(text).map_err(|e| error::syntax(text, &e))?;
    let document = document.get_ref();
    key::check(text, document)?;
    let settings: Settings = toml::from_str(text).map_err(|e| error::value(text, document, &e))?;
    service::check(text, document, &settings.service)?;
    Ok(settings)
}
