//! A service for tests that need an answer on a port.

use std::io::{Read, Write};
use std::net::TcpStream;

use crate::{DEADLINE, Machine, Process};

/// A service that returns all data, on TCP and UDP. Dropping it kills it.
pub struct Echo {
    /// Prints the address of each TCP client.
    pub process: Process,
}

const ECHO: &str = "
import socket, sys, threading
address = ('', int(sys.argv[1]))
tcp, udp = socket.create_server(address), socket.socket(type=socket.SOCK_DGRAM)
udp.bind(address)
def datagrams():
    while True: udp.sendto(*udp.recvfrom(65536))
def stream(client, address):
    print(address[0], flush=True)
    with client:
        while data := client.recv(65536): client.sendall(data)
threading.Thread(target=datagrams).start()
print('listening', flush=True)
while True: threading.Thread(target=stream, args=tcp.accept()).start()
";

impl Echo {
    /// Listens on a port of all IPv4 addresses.
    ///
    /// # Panics
    /// If the port is in use.
    #[must_use]
    pub fn start(machine: &Machine, port: u16) -> Self {
        let process = machine.start(&["/usr/bin/python3", "-c", ECHO, &port.to_string()]);
        assert!(
            process
                .wait_stdout(DEADLINE, |text| text.find("listening"))
                .is_some(),
            "{}",
            process.stderr()
        );
        Self { process }
    }

    /// Sends data on a connection to the service.
    ///
    /// # Panics
    /// If the same data does not return.
    pub fn check(mut stream: &TcpStream, data: &[u8]) {
        stream
            .set_read_timeout(Some(2 * DEADLINE))
            .expect("the timeout is not zero");
        stream
            .set_write_timeout(Some(2 * DEADLINE))
            .expect("the timeout is not zero");
        let mut returned = vec![0; data.len()];
        std::thread::scope(|scope| {
            scope.spawn(move || stream.write_all(data).expect("the service reads"));
            stream
                .read_exact(&mut returned)
                .expect("the service answers");
        });
        assert!(returned == data, "the data must return unchanged");
    }
}
