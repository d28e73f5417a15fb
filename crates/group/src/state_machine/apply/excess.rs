//! Compares what an entry allocates on its leader with the bound that the leader has admitted it for. Hot path.
//!
//! § A bound covers what the ops would keep if nothing else held their values. All other memory that apply allocates
//! has a reservation or a limit of its own, and is measured where it is allocated (`meter::set_aside`). An excess
//! therefore means that some memory is covered by nothing.
//!
//! | Memory | Covered by |
//! |---|---|
//! | Replies | The connection's reservation (`command/listing.rs`), and `outcomes/reply_memory.rs` |
//! | The job of a read of many cold strings | The meter of its reply (`ColdRead::job_bytes_max`) |
//! | The outcomes of forwarded calls | `OutcomeTable::outcome_of`, and the table's limit |
//! | Copies and old versions of shared values | `copies.rs`, and their holders (`keyspace/versions.rs`) |
//! | Notifications and tracking | The limits that `observer.rs` names |
//! | The keys that blocked clients wait for | The registration that their connection has reserved |
//! | The keys that a slot move brings | `Group::spend_on_page` |

use kvorum_protocol::Reply;
use kvorum_runtime::meter::Span;

/// The memory of one entry that is being applied.
pub(super) struct EntryMemory {
    span: Span,
    /// `u64::MAX` unless this replica has admitted the entry.
    bytes_max: u64,
    /// The memory of the replies of the chunks that have been answered.
    pub reply_bytes: u64,
}

impl EntryMemory {
    pub fn begin(bytes_max: u64) -> Self {
        Self { span: Span::begin(), bytes_max, reply_bytes: 0 }
    }

    pub fn excess_bytes(&self) -> u64 {
        self.span.bounded_bytes().saturating_sub(self.bytes_max.saturating_add(self.reply_bytes))
    }

    /// How much the entry has allocated beyond its bound and its replies, of which `reply` is still being built. This
    /// is mostly copies of shared values.
    pub fn unbounded_bytes(&self, reply: &Reply) -> u64 {
        let reply_bytes = self.reply_bytes + reply.memory_bytes() as u64;
        self.span.net_bytes().saturating_sub(self.bytes_max.saturating_add(reply_bytes))
    }
}
