//! Captures the traffic on a machine's `eth0` with tcpdump, and extracts the datagrams.

use std::fs;
use std::net::{IpAddr, UdpSocket};
use std::path::PathBuf;
use std::time::Duration;

use rustix::process::Signal;

use crate::frame::udp_payload;
use crate::{DEADLINE, Done, Machine, Process, wait_until};

/// Content and port of a final datagram. When it is in the file, all earlier traffic is, too.
const END: &[u8] = b"end of the capture";
const END_PORT: u16 = 4;
/// Size of the kernel's buffer, in KiB. It holds the packets while tcpdump waits for a processor.
const BUFFER_KIB: &str = "65536";

/// A running tcpdump.
pub struct Capture<'a> {
    machine: &'a Machine,
    process: Process,
    path: PathBuf,
}

impl Machine {
    /// Starts to capture the traffic on `eth0` that matches `filter` (pcap-filter(7)).
    ///
    /// # Panics
    /// If tcpdump does not start.
    #[must_use]
    pub fn capture(&self, filter: &str) -> Capture<'_> {
        let path = self.folder().join("capture.pcap");
        let filter = format!("({filter}) or udp port {END_PORT}");
        let text = path.to_str().expect("the path must be UTF-8");
        // Without `--immediate-mode`, which reserves 64 KiB of the buffer for each packet. In
        // return, packets reach the file up to a second late.
        let words = [
            "tcpdump", "-i", "eth0", "-Z", "root", "-U", "-B", BUFFER_KIB, "-w", text, &filter,
        ];
        let process = self.start(&words);
        let listening = |said: &str| said.contains("listening on").then_some(());
        let ready = process.wait_stderr(Duration::from_secs(20), listening);
        assert!(
            ready.is_some(),
            "tcpdump did not start: {}",
            process.stderr()
        );
        Capture {
            machine: self,
            process,
            path,
        }
    }
}

impl Capture<'_> {
    /// Suspends tcpdump during `work`, as a busy machine may.
    pub fn suspend_during(&mut self, work: impl FnOnce()) {
        self.process.signal(Signal::STOP);
        work();
        self.process.signal(Signal::CONT);
    }

    /// Stops the capture and returns the content of its file.
    ///
    /// # Panics
    /// If tcpdump failed, or if it has missed a packet: that one might have been a leak.
    #[must_use]
    pub fn stop(mut self) -> Vec<u8> {
        let router: IpAddr = self.machine.router();
        let any = if router.is_ipv4() {
            "0.0.0.0:0"
        } else {
            "[::]:0"
        };
        let sent = self
            .machine
            .enter(|| UdpSocket::bind(any)?.send_to(END, (router, END_PORT)));
        assert!(
            sent.is_ok(),
            "the end of the capture cannot be marked: {sent:?}"
        );

        wait_until("the capture has ended", DEADLINE, || {
            let seen = fs::read(&self.path).ok()?;
            seen.windows(END.len())
                .any(|window| window == END)
                .then_some(())
        });
        self.process.signal(Signal::INT);
        let Done { code, stderr, .. } = self.process.done(DEADLINE);

        let is_complete = stderr.contains("\n0 packets dropped by kernel");
        assert!(
            code == Some(0) && is_complete,
            "the capture is incomplete: {stderr}"
        );
        fs::read(&self.path).expect("tcpdump must have written the file")
    }
}

/// The payloads of all complete UDP datagrams in an Ethernet capture (libpcap format, native byte
/// order).
#[must_use]
pub fn captured_udp(pcap: &[u8]) -> Vec<Vec<u8>> {
    let mut found = Vec::new();
    let mut rest = pcap.get(24..).unwrap_or_default();
    while let Some((header, after)) = rest.split_at_checked(16) {
        let size = u32::from_ne_bytes(header[8..12].try_into().expect("the slice has four bytes"))
            as usize;
        let Some((frame, after)) = after.split_at_checked(size) else {
            break;
        };
        found.extend(
            udp_payload(frame)
                .filter(|payload| *payload != END)
                .map(<[u8]>::to_vec),
        );
        rest = after;
    }
    found
}
