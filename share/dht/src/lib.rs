//! A client for BitTorrent's DHT that tolerates lying nodes, and the public directory in it.
