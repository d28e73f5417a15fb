//! How much memory a leader's writes may take on the nodes that hold its group.
//!
//! Each node answers a leader's memory report with an *offer*: the free memory according to its ledger. The leaders of
//! a node's groups decide at the same time, so each may spend only a share of the offer: its *credit*. For a larger
//! write the leader asks for a *loan*, which is a reservation in each node's ledger until that node has applied the
//! write.
//!
//! § A replica that is silent, lagging or waiting for memory does not limit the credit. Such a
//! replica checks its own memory before it applies an entry (`group/state_machine/apply_memory.rs`).
//!
//! `offers` is the leader's side and `loans` the follower's. `headroom` is the memory that the offers leave for one
//! group. `fitting` sums the worst-case allocations of an entry's ops, and may run the ops on a scratch keyspace to
//! measure them (`rehearsal`). `long_strings` adds the strings that apply copies out of their entry. The proposer uses
//! all this in `group/proposer/admission/`.

mod fitting;
mod headroom;
mod loans;
mod long_strings;
mod offers;
mod rehearsal;

pub(crate) use fitting::Fitting;
pub use headroom::needed_bytes;
pub(crate) use headroom::{Headroom, Spare};
pub use loans::Application;
pub(crate) use loans::Loans;
pub(crate) use long_strings::is_nearly_whole_entry;
pub(crate) use offers::{Credit, Loan};
pub use offers::{Offer, Tally};
pub(crate) use rehearsal::{copying_bytes, load_keys, loading_bytes};
