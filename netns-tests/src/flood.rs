//! Sends one datagram repeatedly.

use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::{DEADLINE, Machine, captured_udp, peer, wait_until};

/// First byte of an initiation (protocol/wire/PROTOCOL.md).
const INITIATION: u8 = 0xa1;

/// Pause of the sender between bursts.
const PAUSE: Duration = Duration::from_millis(2);

/// A flood that continues until it is dropped.
pub struct Flood {
    is_over: Arc<AtomicBool>,
    sender: Option<JoinHandle<f64>>,
}

impl Machine {
    /// Restarts this machine's node, and returns its initiation to the node on `other`, as an
    /// attacker on the path could capture it.
    ///
    /// # Panics
    /// If they do not establish a session, or if one of them has no IPv4 address.
    #[must_use]
    pub fn begin_again_with(&self, other: &Machine) -> Vec<u8> {
        self.kill();
        let [from, to] = [self, other].map(|machine| machine.underlay4().expect("a lab has IPv4"));
        let capture = self.capture(&format!("udp and src host {from} and dst host {to}"));
        self.up();
        wait_until("the session is there", DEADLINE, || {
            (peer(&self.status(), other.name())["state"] == "connected").then_some(())
        });
        let sent = captured_udp(&capture.stop());
        let begun = sent
            .into_iter()
            .find(|datagram| datagram.first() == Some(&INITIATION));
        begun.expect("the capture must contain an initiation")
    }

    /// Starts to send `datagram` to `target` with the given rate.
    ///
    /// # Panics
    /// If no socket can be opened.
    #[must_use]
    pub fn flood(&self, target: SocketAddr, datagram: Vec<u8>, per_second: u32) -> Flood {
        // A socket remains in the namespace in which it was opened.
        let socket =
            self.enter(|| UdpSocket::bind("0.0.0.0:0").expect("binding a free port must succeed"));
        let is_over = Arc::new(AtomicBool::new(false));
        let until = is_over.clone();
        let sender = std::thread::spawn(move || {
            let begun = Instant::now();
            let mut sent = 0.0;
            while !until.load(Relaxed) {
                let due = begun.elapsed().as_secs_f64() * f64::from(per_second);
                while sent < due && !until.load(Relaxed) {
                    // ICMP errors for earlier datagrams may be reported here.
                    let _refused = socket.send_to(&datagram, target);
                    sent += 1.0;
                }
                std::thread::sleep(PAUSE);
            }
            sent / begun.elapsed().as_secs_f64()
        });
        Flood {
            is_over,
            sender: Some(sender),
        }
    }
}

impl Flood {
    /// Stops the flood and returns its actual rate in datagrams per second. On a busy machine, this
    /// can be lower than requested.
    ///
    /// # Panics
    /// If the sender has panicked.
    #[must_use]
    pub fn end(mut self) -> f64 {
        self.is_over.store(true, Relaxed);
        self.sender
            .take()
            .expect("only this method takes the sender")
            .join()
            .expect("sending does not fail")
    }
}

impl Drop for Flood {
    fn drop(&mut self) {
        self.is_over.store(true, Relaxed);
    }
}
