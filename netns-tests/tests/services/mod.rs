//! Names and services.

mod commands;
mod names;
mod proxy;
mod rolling;
mod swarm;
