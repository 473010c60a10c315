//! A node and its machine: requirements, other programs, clocks, disks and the scheduler.

mod clock;
mod coexistence;
mod damage;
mod disk;
mod emulated;
mod exposure;
mod firewalls;
mod portable;
mod priority;
mod refusals;
mod reload;
mod repair;
mod requirements;
