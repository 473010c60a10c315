//! The add-on `hopmesh-share`.

mod directory;
mod examples;
mod hard_nats;
mod hostile;
mod https;
mod links;
mod paths;
