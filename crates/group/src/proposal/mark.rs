//! Ties a chunk to the forwarded call that it runs, and makes the call's marker (`group/outcomes/`). Hot path.

use bytes::Bytes;
use kvorum_protocol::Protocol;

use crate::outcomes::{CallTicket, MarkedRead, Marker, MarkerKind, OUTCOME_BYTES_MAX};
use crate::proposal::chunk::{Chunk, Item, Mark};

impl Chunk {
    /// § A call must have only one marked chunk that is logged, apart from attempts that find nothing.
    pub fn mark(&mut self, ticket: Option<CallTicket>, note: impl FnOnce() -> Bytes) {
        let fitting = || Some(note()).filter(|note| note.len() <= OUTCOME_BYTES_MAX);
        self.mark = ticket.map(|ticket| Box::new(Mark { ticket, note: fitting(), reply_count: 0 }));
    }

    /// Builds the call's marker. Call this when the chunk's place in an entry is fixed. Items after the chunk's last
    /// write are left out, since the origin can run them again.
    pub(crate) fn make_marker(&mut self, first_op: u32) -> Option<Marker> {
        let mark = self.mark.as_mut()?;
        let end = self.items.iter().rposition(|item| matches!(item, Item::Op)).map_or(0, |last| last + 1);
        let mut op_count = 0;
        let mut reads = Vec::new();
        for item in &self.items[..end] {
            match item {
                Item::Op => op_count += 1,
                Item::Read { target, args, .. } => reads.push(MarkedRead {
                    ops_before: op_count,
                    database: self.database,
                    key_slot: target.key_slot.get(),
                    is_joint: target.is_joint,
                    words: args.args().iter().map(Bytes::copy_from_slice).collect(),
                }),
                Item::TrackingNotice(_) => (),
                Item::Silent | Item::Evaluated(_) | Item::Deferred => {
                    unreachable!("none precedes a write in a marked chunk")
                }
            }
        }
        mark.reply_count = op_count as usize + reads.len();
        Some(Marker {
            call: mark.ticket.id,
            kind: if self.waiter.is_some() { MarkerKind::Attempt(self.awaited.clone()) } else { MarkerKind::Commands },
            first_op,
            op_count,
            is_resp3: self.protocol == Protocol::Resp3,
            reads,
            note: mark.note.clone(),
        })
    }

    /// Roughly how many bytes the chunk adds to an entry.
    pub(crate) fn logged_bytes(&self) -> usize {
        match &self.mark {
            Some(mark) if !self.has_requests() => self.bytes() + mark.note.as_ref().map_or(0, Bytes::len),
            Some(_) | None => self.op_bytes().len(),
        }
    }
}
