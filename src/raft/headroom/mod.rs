//! How much more memory this node and its peers can take before the operating system ends them.
//!
//! This is about each process's own limit (cgroup, address space or machine), whether or not there is a `maxmemory`.
//! Each node measures its resident size, and asks the nodes with which it shares groups for theirs
//! (`replication/reports/headroom_polls.rs`). Between two measurements, the growth of the data stands in.
//!
//! The leaders of a node's groups decide at the same time. So each uses only a share of the free memory by itself. For
//! more it makes a *claim*, which the nodes note before they answer, so that two leaders cannot both take the same
//! memory.
//!
//! § A limit that is not reported refuses nothing. That goes for a node that is down, and for one of an older release.
//!
//! `books` holds the measurements and claims, `room` is what they leave for one group, and `fitting` sums the bounds of
//! an entry's ops. The proposer uses them in `raft/group/fitting.rs`.

mod books;
mod fitting;
mod room;

pub(crate) use books::{Claim, Claims, Figures, Headroom};
pub(crate) use fitting::Fitting;
pub(crate) use room::Room;
