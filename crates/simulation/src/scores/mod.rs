//! A workload of counters in large sorted sets, for the scripts in which requests wait for memory or are revoked.
//!
//! Each group has one *board*: a sorted set of long members, in which each connection raises a score of its own. A read
//! of many members is a job, and a deletion of many members may copy the whole board. All replies are short, because
//! the time that a real socket takes for a long reply would not follow from the seed.
//!
//! | file | holds |
//! |---|---|
//! | `calls` | the commands |
//! | `tally` | what the clients were told, and the scores that may follow from it |
//! | `clients` | the connections, and the checks of their replies |
//! | `backup` | a backup of a board's group, and its checks |
//! | `pressure` | what makes a node's requests wait |

mod backup;
mod calls;
mod clients;
mod pressure;
mod tally;

pub use backup::{Backup, Ending};
pub use calls::{Board, Call, Kind};
pub use clients::{CLIENT_COUNT, Clients, Refusal};
pub use pressure::{Depth, Hold, occupy_computing, take_memory};
