//! The add-on `hopmesh-hub`.

mod channels;
mod durability;
mod home;
mod mosquitto;
mod package;
mod service;
mod topics;
