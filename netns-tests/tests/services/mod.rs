//! Names and services.

mod commands;
mod dns_entries;
mod listeners;
mod names;
mod proxy;
mod rolling;
mod swarm;
