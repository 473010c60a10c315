//! Serves shared HTTP services to browsers.
