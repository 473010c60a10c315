//! Tests of `hopmesh-work` in network namespaces. They form one program, because linking takes
//! long.

mod applications;
mod commands;
mod compose;
mod consensus;
mod frozen;
mod internet;
mod kubectl;
mod objects;
mod runtime;
mod services;
mod wires;
