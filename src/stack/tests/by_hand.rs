//! The corners of TCP that smoltcp gets wrong, with a peer whose segments the test writes.

use super::*;

/// A peer that is played by hand, and its connection to a stack. Its first data has the sequence
/// number 2.
struct Caller {
    device: StackDevice,
    /// The sequence number of the stack's first data.
    first: u32,
}

/// A segment of the stack.
struct Answer {
    flags: u16,
    /// The sequence numbers of the end of its data, and of the end of its window.
    end: u32,
    window_end: u32,
}

const FIN: u16 = 0x01;
const SYN: u16 = 0x02;
const ACK: u16 = 0x10;

impl Caller {
    /// Its window is closed.
    async fn connect() -> (Self, TcpStream) {
        let (device, stack) = node(2).await;
        let listener = stack.listen(80).unwrap();
        let mut caller = Self { device, first: 0 };
        caller.send(SYN, 1, 0, &[]);
        let stream = listener.next().await.unwrap().accept().unwrap();
        caller.first = caller.answers()[0].end.wrapping_add(1);
        caller.send(ACK, 2, 0, &[]);
        (caller, stream)
    }

    /// Sends a segment, which offers a window scale and acknowledges no data.
    fn send(&self, flags: u16, number: u32, window: u16, data: &[u8]) {
        let ports = [999_u16, 80].map(u16::to_be_bytes);
        let numbers = [number, self.first].map(u32::to_be_bytes);
        let rest = [0x6000 | flags, window, 0, 0, 0x0103, 0x0300].map(u16::to_be_bytes);
        let segment = [
            ports.as_flattened(),
            numbers.as_flattened(),
            rest.as_flattened(),
            data,
        ]
        .concat();
        let header = Header::new("10.7.0.1".parse().unwrap(), "10.7.0.2".parse().unwrap(), 6);
        let checksum = Some(wire::offload::PartialChecksum {
            start: 20,
            offset: 16,
        });
        let packet = header.write(Place::WHOLE, &segment);
        self.device
            .send(
                Offload {
                    checksum,
                    segments: None,
                },
                &mut once(&packet[..]),
            )
            .unwrap();
    }

    fn answers(&self) -> Vec<Answer> {
        let packets =
            std::iter::repeat_with(|| take(&self.device)).take_while(|packets| !packets.is_empty());
        let parse = |packet: Vec<u8>| {
            let tcp = smoltcp::wire::TcpPacket::new_checked(&packet[20..]).unwrap();
            Answer {
                flags: packet[33].into(),
                end: (tcp.seq_number() + tcp.payload().len()).0.cast_unsigned(),
                window_end: (tcp.ack_number() + (usize::from(tcp.window_len()) << 4))
                    .0
                    .cast_unsigned(),
            }
        };
        packets.flatten().map(parse).collect()
    }

    fn has_received(&self, length: u32) -> bool {
        self.answers()
            .iter()
            .any(|answer| answer.end == self.first.wrapping_add(length))
    }

    /// Sends odd amounts until the stack's window is closed. Returns the next sequence number.
    fn fill(&self) -> u32 {
        let mut number = 2;
        let mut end = 1000;
        while number < end {
            let length = (end - number).min(50_001);
            self.send(ACK, number, 0, &vec![7; length as usize]);
            number += length;
            end = end.max(self.answers().last().unwrap().window_end);
        }
        number
    }
}

#[tokio::test]
async fn a_peer_that_has_closed_its_direction_can_open_its_window() {
    let (caller, mut stream) = Caller::connect().await;
    caller.send(ACK | FIN, 2, 0, &[]);
    stream.write_all(b"answer").await.unwrap();
    drop(stream);
    assert!(!caller.has_received(6));
    caller.send(ACK, 3, 1000, &[]);
    assert!(caller.has_received(6));
}

#[tokio::test]
async fn the_stack_still_sends_while_its_own_window_is_closed() {
    let (caller, mut stream) = Caller::connect().await;
    let number = caller.fill();
    stream.write_all(b"answer").await.unwrap();
    caller.send(ACK, number, 1000, &[]);
    assert!(caller.has_received(6));
}

#[tokio::test]
async fn a_fin_does_not_count_if_data_before_it_found_no_room() {
    let (caller, mut stream) = Caller::connect().await;
    let number = caller.fill();
    caller.send(ACK | FIN, number, 0, &[7; 100]);
    stream
        .read_exact(&mut vec![0; number as usize - 2])
        .await
        .unwrap();
    caller.answers();
    caller.send(ACK | FIN, number, 0, &[7; 100]);
    assert_eq!(stream.read_to_end(&mut vec![]).await.unwrap(), 100);
}

#[tokio::test]
async fn a_syn_for_an_open_connection_is_challenged() {
    let (caller, _stream) = Caller::connect().await;
    caller.answers();
    caller.send(SYN, 5000, 0, &[]);
    assert_eq!(caller.answers()[0].flags, ACK);
}
