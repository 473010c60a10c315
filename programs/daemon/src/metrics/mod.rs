//! Metrics of a node in the text format of Prometheus.
//!
//! All values are read at the time of the scrape, from counters and views that exist anyway, so
//! metrics add no cost per packet. [`render`] converts [`Observed`] to text. The control socket
//! returns this text (`hopmesh metrics`), and so does [`serve`] over HTTP if the configuration
//! specifies a loopback port.
//!
//! Must never: change the meaning of a metric. Dashboards depend on it.

mod add_ons;
mod event_counters;
mod exposition;
mod listener;
mod node;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use add_ons::render_add_ons;
pub(crate) use event_counters::EventCounters;
pub(crate) use listener::{Listener, serve};
pub(crate) use node::{Observed, VwireCounts, render};
