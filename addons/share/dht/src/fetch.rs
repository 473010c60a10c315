//! Reads an item. The highest sequence with a valid signature wins, so one honest replica is enough.

use crate::krpc::Query;
use crate::lookup::Lookup;
use crate::rpc::{Context, Reply, Task};
use crate::{Event, Id, Item};

pub(crate) struct Fetch {
    lookup: Lookup,
    salt: Vec<u8>,
    /// The highest valid sequence so far.
    pub(crate) sequence: Option<i64>,
}

impl Fetch {
    pub(crate) fn new(target: Id, salt: &[u8]) -> Self {
        Self { lookup: Lookup::new(Query::Get(target)), salt: salt.to_vec(), sequence: None }
    }
}

impl Task for Fetch {
    fn handle_reply(&mut self, reply: &Reply, context: &mut Context) {
        if self.lookup.handle_reply(reply, context)
            && let Some(item) = reply.response().and_then(|response| response.item.as_ref())
            && Some(item.sequence) > self.sequence
        {
            let item = Item { salt: self.salt.clone(), ..item.clone() };
            if item.is_valid_at(reply.query.target()) {
                self.sequence = Some(item.sequence);
                context.emit(Event::Item(item));
            }
        }
    }

    fn advance(&mut self, context: &mut Context) -> Option<Event> {
        self.lookup.start(context);
        self.lookup.is_done().then(|| Event::Done { answered: self.lookup.answered().count(), stored: 0 })
    }
}
