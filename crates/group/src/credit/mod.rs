//! How much memory a leader's writes may take on the nodes that hold its group.
//!
//! Each node answers a leader's memory report with an *offer*, which it takes from its ledger. The leaders of a node's
//! groups decide at the same time, so each may spend only a share of the offer: its *credit*. For a larger write it
//! asks for a *loan*, which is a grant in each node's ledger until that node has applied the write.
//!
//! § A replica that is silent, lagging, waiting for memory or of an older release withholds no credit. It protects
//! itself when it applies.
//!
//! `offers` is the leader's side and `loans` the follower's, `headroom` is what the offers leave for one group, and
//! `fitting` sums the bounds of an entry's ops, if need be in a `rehearsal`. The proposer uses them in
//! `group/proposer/admission/`.

mod fitting;
mod headroom;
mod loans;
mod offers;
mod rehearsal;

pub(crate) use fitting::Fitting;
pub(crate) use headroom::{Headroom, Spare, needed_bytes};
pub use loans::Application;
pub(crate) use loans::Loans;
pub(crate) use offers::{Credit, Loan};
pub use offers::{Offer, Tally};
pub(crate) use rehearsal::{copying_bytes, load_keys, loading_bytes};
