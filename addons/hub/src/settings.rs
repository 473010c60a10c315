//! The options of `hub run`. The service reads them from the environment.

use std::net::IpAddr;

use clap::value_parser;
use hub_engine::PACKET_MAX;

use crate::clients::parse_origin;
use crate::limits::STORE_OVERHEAD;

/// The lowest setting for either size, in bytes. A lower number has probably lost its unit.
const SIZE_MIN: usize = 1 << 10;

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Settings {
    /// Port for MQTT clients
    #[arg(long, env = "HOPMESH_HUB_MQTT_PORT", value_name = "PORT", default_value_t = 1883, value_parser = value_parser!(u16).range(1..))]
    pub(crate) mqtt_port: u16,
    /// Port for webmesh, and for MQTT over WebSocket
    #[arg(long, env = "HOPMESH_HUB_WEBSOCKET_PORT", value_name = "PORT", default_value_t = 8083, value_parser = value_parser!(u16).range(1..))]
    pub(crate) websocket_port: u16,
    /// Port for devices that use TLS
    #[arg(long, env = "HOPMESH_HUB_TLS_PORT", value_name = "PORT", default_value_t = 8883, value_parser = value_parser!(u16).range(1..))]
    pub(crate) tls_port: u16,
    /// Address on which devices connect [default: those in the LAN where a device was added]
    #[arg(long = "lan-address", env = "HOPMESH_HUB_LAN_ADDRESSES", value_name = "ADDRESS", value_delimiter = ',', value_parser = parse_lan_address)]
    pub(crate) lan_addresses: Vec<IpAddr>,
    /// Origin of web pages that may connect, besides those from localhost
    #[arg(long = "origin", env = "HOPMESH_HUB_ORIGINS", value_name = "URL", value_delimiter = ',', value_parser = parse_origin)]
    pub(crate) origins: Vec<String>,
    /// Largest MQTT message from a client, with its topic, up to 10M [default: 4M]
    #[arg(long, env = "HOPMESH_HUB_SIZE_LIMIT", value_name = "SIZE", value_parser = parse_size_limit)]
    size_limit: Option<usize>,
    /// Disk space for the MQTT messages that wait for subscribers; they also take half as much
    /// memory [default: 512M]
    #[arg(long, env = "HOPMESH_HUB_DISK_LIMIT", value_name = "SIZE", value_parser = parse_size)]
    disk_limit: Option<usize>,
}

impl Settings {
    pub(crate) fn device_port(&self, has_tls: bool) -> u16 {
        if has_tls {
            self.tls_port
        } else {
            self.mqtt_port
        }
    }

    pub(crate) fn broker(&self) -> hub_broker::Settings {
        let default = hub_broker::Settings::default();
        hub_broker::Settings {
            size_limit: self.size_limit.unwrap_or(default.size_limit),
            disk_limit: self
                .disk_limit
                .map_or(default.disk_limit, |limit| limit / STORE_OVERHEAD),
        }
    }
}

fn parse_lan_address(text: &str) -> Result<IpAddr, &'static str> {
    let address = text
        .parse()
        .ok()
        .filter(|address: &IpAddr| !address.is_unspecified() && !address.is_loopback());
    address.ok_or("name an address of one of this machine's interfaces, such as 192.168.1.10")
}

fn parse_size_limit(text: &str) -> Result<usize, String> {
    let size = parse_size(text)?;
    if size <= PACKET_MAX {
        Ok(size)
    } else {
        Err(format!(
            "hubs exchange messages of at most {}M",
            PACKET_MAX >> 20
        ))
    }
}

/// Bytes, or a number with K, M or G for powers of 1,024, as in systemd's settings.
fn parse_size(text: &str) -> Result<usize, &'static str> {
    let (number, unit) = text.split_at(
        text.find(|c: char| !c.is_ascii_digit())
            .unwrap_or(text.len()),
    );
    let factor = match unit.trim().to_ascii_uppercase().as_str() {
        "" | "B" => Some(1),
        "K" | "KB" | "KIB" => Some(1 << 10),
        "M" | "MB" | "MIB" => Some(1 << 20),
        "G" | "GB" | "GIB" => Some(1 << 30),
        _ => None,
    };
    let size = factor.and_then(|factor| number.parse::<usize>().ok()?.checked_mul(factor));
    size.filter(|size| *size >= SIZE_MIN)
        .ok_or("write a whole number with a unit, such as 512K, 4M or 1G")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_take_binary_units_and_have_bounds() {
        for text in ["2097152", "2048k", "2M", "2 MiB"] {
            assert_eq!(parse_size_limit(text), Ok(2 << 20), "{text}");
        }
        for text in ["", "4", "M", "1.5M", "-1M", "11M", "99999999999999G"] {
            assert!(parse_size_limit(text).is_err(), "{text}");
        }
    }
}
