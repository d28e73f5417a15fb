//! Keyspace notifications that survive a failover, for the subscribers of proxies and of servers in plain mode.
//!
//! § A subscriber whose connection stays open hears every event of every committed write once, in each group's order.
//! A node that cannot ensure this has a *gap*. It then closes the subscriber, unless `notify-keyspace-gaps` is `count`.
//! Keys that a copy or a reset replaces without events are a gap too.
//!
//! Every replica applies every entry, and the subscriber's node, the *origin*, has a feed at every server. So each
//! replica reports ranges of places with the events in them (`group/state_machine/numbering.rs`), and the origin drops
//! the copies. Its own replicas are further sources. Nothing is sent again, and no replica keeps events.
//!
//! | file | holds |
//! |---|---|
//! | `ranges` | the format of ranges, and the filter that an origin sends to its sources |
//! | `source` | what a server has yet to tell one origin |
//! | `cursor` | the origin's order of one group's ranges |
//! | `origin` | starting, confirming, delivering, and gaps |

mod cursor;
#[cfg(test)]
mod cursor_tests;
mod origin;
mod ranges;
mod source;

pub use origin::KeyEvents;
pub use ranges::{EventFilter, KeyEvent, Range, may_match_events};
pub use source::UnsentRanges;
