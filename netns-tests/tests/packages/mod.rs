//! The Debian package of the core. The folder of each add-on tests its own package.

mod bug_report;
mod machines;
mod second_network;
mod state;
mod variables;
