//! How a node knows that its subscribers have missed no published message.
//!
//! § A subscriber whose connection stays open gets every message whose publisher has had its reply. A node that cannot
//! ensure this has a *gap*, and closes its subscribers, unless `notify-keyspace-gaps` is `count`.
//!
//! Each process numbers the messages that it publishes. It also sends its peers a *tally*, which says how far it has
//! come, and they answer with a *receipt*. No message is kept or sent again.
//!
//! | A message is lost because | What prevents a silent loss |
//! |---|---|
//! | A link or a relay fails, or a queue or the memory is full | The next message or tally shows the missing number |
//! | The publishing node dies with messages in its queues | Their publishers get a reply only after the receipts |
//! | That node has stopped waiting for this one, and has ended since | The servers pass its waiver on |
//! | That node is cut off from most servers | Its publishers are closed without a reply |
//! | This node is cut off from most servers | It notices that it is out of touch |
//! | The patterns take too long to match | The node with those patterns has a gap |
//!
//! So the death of a node closes no subscriber elsewhere. A node cannot tell whether a silent peer has died or is only
//! out of its reach. Before it answers a publisher without that peer's receipt, it therefore leaves a *waiver* with a
//! majority of the servers. A waiver says how far the messages have come, and which nodes are in touch.
//!
//! A publisher waits only for the peers that may have subscribers for its own messages. The others get the messages
//! too, since a subscription may be on its way. So that their queues do not overflow, the messages for each peer are
//! counted in *windows*, and all publishers wait for a peer that has not confirmed its last full window.
//!
//! | file | holds |
//! |---|---|
//! | `records` | the formats |
//! | `sender` | numbering, tallies, and the wait for receipts |
//! | `witnesses`, `kept_waivers` | counting the servers that hold a waiver; what those do with it |
//! | `held` | the messages that wait for the links after a standstill |
//! | `receiver` | finding missing numbers, and what a gap does |
//! | `contact` | when a node counts as out of touch |

mod contact;
mod held;
mod kept_waivers;
mod receiver;
mod records;
mod sender;
mod witnesses;

pub use receiver::ReceivedNumbers;
pub use records::{Receipt, Stamp, Tally, Waiver};
pub use sender::{Addressees, CutOff, SentNumbers};
