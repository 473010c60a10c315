//! Names and services.

mod commands;
mod dns_entries;
mod https;
mod listeners;
mod names;
mod proxy;
mod rolling;
mod swarm;
