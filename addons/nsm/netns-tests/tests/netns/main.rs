//! Tests of `hopmesh-nsm` in network namespaces. They form one program, because linking takes long.

mod frozen;
mod helper;
mod host;
mod network_services;
mod package;
mod ports;
mod stock_programs;
mod vwires;

use netns_tests::Python;

/// The packages that the programs in `clients/` need.
const PYTHON: Python = Python {
    name: "python-nsm",
    packages: "grpcio==1.86.1 grpcio-tools==1.86.1 cryptography==51.0.1 grpclib==0.4.9 \
        PyJWT==2.16.0 regopy==1.5.2",
};
