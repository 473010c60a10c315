//! Names and services.

mod commands;
mod listeners;
mod names;
mod proxy;
mod rolling;
mod swarm;
