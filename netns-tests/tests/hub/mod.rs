//! The add-on `hopmesh-hub`.

mod channels;
mod service;
mod topics;
