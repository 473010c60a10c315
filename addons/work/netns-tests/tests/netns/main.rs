//! The add-on `hopmesh-work`.

mod applications;
mod commands;
mod compose;
mod consensus;
mod internet;
mod kubectl;
mod objects;
mod runtime;
mod services;
mod wires;
