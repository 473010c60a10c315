//! Shares one service with people outside a Hopmesh network.
