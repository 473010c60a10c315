//! Clients of the daemon's API: other programs, `doctor` and the live displays.

mod add_ons;
mod api;
mod changes;
mod doctor;
mod evidence;
mod hints;
mod live;
mod reference;
mod terminal;
mod viewers;
