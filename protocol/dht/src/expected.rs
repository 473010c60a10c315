//! Lets other threads recognise the responses to our queries on a shared socket.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use crate::krpc::{self, Transaction};
use crate::limits::EXPECTED_MAX;

/// The transactions of recent queries. Each query admits one datagram, so that a stranger cannot
/// fill the queue to the client. It takes no lock and allocates nothing.
#[derive(Debug)]
pub struct ExpectedResponses(Box<[AtomicU32]>);

impl Default for ExpectedResponses {
    fn default() -> Self {
        Self((0..EXPECTED_MAX).map(|_| AtomicU32::new(0)).collect())
    }
}

impl ExpectedResponses {
    /// Expects a response to this query. Call it before the query is sent.
    pub fn add(&self, query: &[u8]) {
        if let Some((place, id)) = krpc::transaction_of_query(query).map(|it| self.place(it)) {
            place.store(id, Relaxed);
        }
    }

    /// Whether this datagram is the first response to a query.
    pub fn take(&self, datagram: &[u8]) -> bool {
        let transaction = krpc::is_krpc(datagram).then(|| krpc::transaction(datagram));
        let place = transaction.flatten().map(|it| self.place(it));
        place.is_some_and(|(place, id)| {
            id != 0 && place.compare_exchange(id, 0, Relaxed, Relaxed).is_ok()
        })
    }

    fn place(&self, transaction: Transaction) -> (&AtomicU32, u32) {
        let id = u32::from_be_bytes(transaction);
        (&self.0[id as usize % self.0.len()], id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Id;
    use crate::krpc::Query;

    #[test]
    fn each_query_admits_one_response() {
        let response = |transaction: &[u8]| [b"d1:rde1:t4:", transaction, b"1:y1:re"].concat();
        let expected = ExpectedResponses::default();
        let query = Query::Ping.encode(Id([1; 20]), *b"abcd");
        expected.add(&query);

        for other in [query, response(b"bbcd"), response(&[0; 4]), vec![]] {
            assert!(!expected.take(&other), "{other:?}");
        }
        assert!(expected.take(&response(b"abcd")));
        assert!(!expected.take(&response(b"abcd")));
    }
}
