//! The add-on `hopmesh-share`.

mod examples;
mod hostile;
mod https;
mod links;
mod paths;
