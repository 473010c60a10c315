//! The header of STUN messages (RFC 8489), and the Binding request that every node answers on its
//! own port.

/// Length of the header, and of the shortest message, in bytes.
pub const HEADER_LENGTH: usize = 20;
/// Bytes 4 to 8 of every message.
pub const MAGIC_COOKIE: [u8; 4] = [0x21, 0x12, 0xa4, 0x42];
/// The first two bytes of a Binding request.
const BINDING_REQUEST: [u8; 2] = [0, 1];
/// Type and length of the SOFTWARE attribute, which pads our requests to 136 bytes including the
/// header.
const SOFTWARE: [u8; 4] = [0x80, 0x22, 0, 112];
const SOFTWARE_NAME: &[u8] = b"hopmesh ";

/// Whether a datagram is a STUN message and not one of ours. Cheap enough for the workers to check
/// every datagram.
#[must_use]
#[inline]
pub fn looks_like_stun(datagram: &[u8]) -> bool {
    datagram.len() >= HEADER_LENGTH && datagram[0] <= 1 && datagram[4..8] == MAGIC_COOKIE
}

/// A Binding request, padded so that our nodes respond to it. `transaction` must be random and new
/// for each request, because only this id proves that a response belongs to it.
#[must_use]
pub fn request(transaction: [u8; 12]) -> Vec<u8> {
    let value = SOFTWARE_NAME
        .iter()
        .copied()
        .cycle()
        .take(usize::from(SOFTWARE[3]));
    let length = [0, SOFTWARE[3] + SOFTWARE.len() as u8];
    let header = [
        &BINDING_REQUEST[..],
        &length,
        &MAGIC_COOKIE,
        &transaction,
        &SOFTWARE,
    ];
    header.concat().into_iter().chain(value).collect()
}

/// Whether a datagram has the header of a Binding request.
#[must_use]
pub fn is_request(datagram: &[u8]) -> bool {
    looks_like_stun(datagram) && datagram[..2] == BINDING_REQUEST && is_length_right(datagram)
}

/// The transaction id of a Binding response, which identifies the request. Returns `None` for other
/// datagrams.
#[must_use]
pub fn response_transaction(datagram: &[u8]) -> Option<[u8; 12]> {
    let is_response = looks_like_stun(datagram) && datagram[0] == 1 && is_length_right(datagram);
    if is_response {
        datagram[8..HEADER_LENGTH].try_into().ok()
    } else {
        None
    }
}

/// The header of the response to a Binding request, for simulated networks. A real node also
/// reports the sender's address, and limits its responses.
#[must_use]
pub fn bare_response(request: &[u8]) -> Option<Vec<u8>> {
    is_request(request).then(|| [&[1, 1, 0, 0], &request[4..HEADER_LENGTH]].concat())
}

fn is_length_right(datagram: &[u8]) -> bool {
    let stated_length = usize::from(u16::from_be_bytes([datagram[2], datagram[3]]));
    stated_length.is_multiple_of(4) && stated_length + HEADER_LENGTH == datagram.len()
}
