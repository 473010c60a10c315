//! The add-on `hopmesh-nsm`.

mod helper;
mod network_services;
mod package;
mod ports;
mod stock_programs;
mod vwires;
