//! The add-on `hopmesh-work`.

mod commands;
mod consensus;
mod kubectl;
mod objects;
mod runtime;
