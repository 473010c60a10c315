//! The add-on `hopmesh-share`.

mod directory;
mod examples;
mod hostile;
mod https;
mod links;
mod paths;
