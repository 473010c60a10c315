//! Tests of `hopmesh-hub` in network namespaces. They form one program, because linking takes long.

mod channels;
mod durability;
mod frozen;
mod home;
mod mosquitto;
mod package;
mod service;
mod sessions;
mod topics;
mod travel;

use std::path::PathBuf;

/// Returns the folder with the npm packages that the programs in `clients/` need.
fn node_modules() -> PathBuf {
    let folder = netns_tests::npm("hub", include_str!("../../clients/hub.package.json"));
    folder
        .expect("the packages must install")
        .join("node_modules")
}
