//! Clients of the daemon's API: other programs, `doctor` and the live displays.

mod api;
mod doctor;
mod live;
mod viewers;
