//! Nodes without root and without a TUN device.

mod life;
