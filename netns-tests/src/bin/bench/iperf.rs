//! Runs iperf3 between two machines and parses its JSON output.

use std::net::IpAddr;
use std::time::Duration;

use netns_tests::{Machine, Process, iperf_server};
use serde_json::Value;

/// Additional time for the client to finish. Under a flood, its final messages arrive late.
const LATE: Duration = Duration::from_secs(60);

/// A running client with its server.
pub(crate) struct Iperf {
    client: Process,
    _server: Process,
    seconds: u32,
}

impl Iperf {
    /// Starts a run of `seconds` from one machine to the other.
    pub(crate) fn start(
        from: &Machine,
        to: &Machine,
        address: IpAddr,
        seconds: u32,
        args: &[&str],
    ) -> Self {
        Self::with_server(from, iperf_server(to, address), address, seconds, args)
    }

    /// Like [`Iperf::start`], for a server that `from` reaches at `address`.
    pub(crate) fn with_server(
        from: &Machine,
        server: Process,
        address: IpAddr,
        seconds: u32,
        args: &[&str],
    ) -> Self {
        let address = address.to_string();
        let length = seconds.to_string();
        let words = [
            "iperf3",
            "-J",
            "-c",
            &address,
            "-t",
            &length,
            "--connect-timeout",
            "5000",
        ];
        Self {
            client: from.start(&[&words[..], args].concat()),
            _server: server,
            seconds,
        }
    }

    /// Waits for the end and returns the JSON object that summarizes the run.
    pub(crate) fn end(self) -> Value {
        let done = self
            .client
            .done(Duration::from_secs(self.seconds.into()) + LATE);
        let told: Value = serde_json::from_str(&done.stdout).unwrap_or_default();
        assert!(told["error"].is_null(), "iperf3: {}", told["error"]);
        assert_eq!(
            done.code,
            Some(0),
            "{} failed\n{}{}",
            done.what,
            done.stdout,
            done.stderr
        );
        told["end"].clone()
    }

    /// Waits for the end of a TCP run, and returns its rate in Mbit/s.
    pub(crate) fn mbit_s(self) -> f64 {
        let stream = Stream::read(&self.end()).expect("iperf3 reports a rate");
        stream.gbit_s * 1e3
    }
}

/// The received data of a TCP run.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Stream {
    pub(crate) gbit_s: f64,
    pub(crate) bytes: f64,
}

impl Stream {
    /// Returns `None` if the summary is missing.
    pub(crate) fn read(end: &Value) -> Option<Self> {
        let received = &end["sum_received"];
        Some(Self {
            gbit_s: received["bits_per_second"].as_f64()? / 1e9,
            bytes: received["bytes"].as_f64()?,
        })
    }
}

/// The results of a UDP run.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Datagrams {
    /// Packets sent per second.
    pub(crate) offered_pps: f64,
    /// Packets received per second.
    pub(crate) delivered_pps: f64,
    /// Share of lost packets, from 0 to 1.
    pub(crate) loss: f64,
}

impl Datagrams {
    /// Returns `None` if the summary is missing.
    pub(crate) fn read(end: &Value) -> Option<Self> {
        let sum = &end["sum"];
        let packets = sum["packets"].as_f64()?;
        let lost = sum["lost_packets"].as_f64()?;
        let seconds = sum["seconds"].as_f64().filter(|seconds| *seconds > 0.0)?;
        // Duplicate and late packets can make the number of lost packets negative.
        let arrived = (packets - lost).clamp(0.0, packets);
        let loss = if packets > 0.0 {
            1.0 - arrived / packets
        } else {
            1.0
        };
        Some(Self {
            offered_pps: packets / seconds,
            delivered_pps: arrived / seconds,
            loss,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn parses_the_output_of_iperf3() {
        let end = json!({"sum_received": {"bits_per_second": 2.5e9, "bytes": 1e9}});
        assert_eq!(
            Stream::read(&end),
            Some(Stream {
                gbit_s: 2.5,
                bytes: 1e9
            })
        );
        let end = json!({"sum": {"packets": 1000, "lost_packets": 250, "seconds": 2.0}});
        let expected = Datagrams {
            offered_pps: 500.0,
            delivered_pps: 375.0,
            loss: 0.25,
        };
        assert_eq!(Datagrams::read(&end), Some(expected));
        let twice = json!({"sum": {"packets": 10, "lost_packets": -2, "seconds": 1.0}});
        assert_eq!(
            Datagrams::read(&twice).map(|d| (d.delivered_pps, d.loss)),
            Some((10.0, 0.0))
        );
        assert!(
            Stream::read(&json!({})).is_none() && Datagrams::read(&json!({"sum": {}})).is_none()
        );
    }
}
