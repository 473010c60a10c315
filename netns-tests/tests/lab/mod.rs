//! The lab itself, without Hopmesh. All other tests rely on it.

mod internet;
mod routers;
mod simple;
