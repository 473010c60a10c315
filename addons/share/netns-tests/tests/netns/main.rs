//! Tests of `hopmesh-share` in network namespaces. They form one program, because linking takes
//! long.

mod directory;
mod examples;
mod frozen;
mod hard_nats;
mod hostile;
mod https;
mod links;
mod paths;
