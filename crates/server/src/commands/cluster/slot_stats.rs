//! CLUSTER SLOT-STATS: the number of keys in each key slot that this node leads.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use kvorum_command::{Argv, FilterError, Keyword, WireError};
use kvorum_group::Group;
use kvorum_protocol::Args;
use kvorum_protocol::slot::{KEY_SLOT_COUNT, KeySlot};

use crate::commands::cluster::slots::key_slot;
use crate::commands::context::CommandContext;
use crate::commands::led::read_all;
use crate::per_group::{ReadAllError, read_led};

#[derive(Debug)]
enum Selection {
    Range(RangeInclusive<KeySlot>),
    Fullest(usize),
    Emptiest(usize),
}

pub async fn run(args: &Args<'_>, context: &mut CommandContext<'_>) -> Result<(), WireError> {
    let selection = Selection::parse(args)?;
    let mut counts = Vec::from_iter(read_all(&context.shared.local, count_keys).await?);
    match selection {
        Selection::Range(range) => counts.retain(|(key_slot, _)| range.contains(key_slot)),
        Selection::Fullest(limit) => {
            counts.sort_by_key(|(_, count)| Reverse(*count));
            counts.truncate(limit);
        }
        Selection::Emptiest(limit) => {
            counts.sort_by_key(|(_, count)| *count);
            counts.truncate(limit);
        }
    }
    let reply = &mut *context.reply;
    reply.array(counts.len());
    for (key_slot, count) in counts {
        reply.array(2);
        reply.integer(key_slot.get().into());
        reply.map(1);
        reply.bulk(b"key-count");
        reply.integer(count as i64);
    }
    Ok(())
}

/// Counts the keys of all databases.
async fn count_keys(groups: Vec<Arc<Group>>) -> Result<BTreeMap<KeySlot, usize>, ReadAllError> {
    let count = |group: &Group| {
        let owned = KeySlot::all().filter(|key_slot| group.keyspace().owns(key_slot.slot()));
        owned.map(|key_slot| (key_slot, group.keyspace().keys_in_slot(key_slot))).collect::<Vec<_>>()
    };
    let mut counts = BTreeMap::new();
    for group in &groups {
        counts.extend(read_led(group, count).await?);
    }
    Ok(counts)
}

impl Selection {
    fn parse(args: &Args<'_>) -> Result<Self, WireError> {
        match (Keyword::new(&args[2]).as_bytes(), args.len()) {
            (b"slotsrange", 5) => match (key_slot(&args[3])?, key_slot(&args[4])?) {
                (first, last) if first > last => Err(WireError::SlotRangeReversed(first, last)),
                (first, last) => Ok(Self::Range(first..=last)),
            },
            (b"orderby", _) if args[3].eq_ignore_ascii_case(b"key-count") => {
                Self::parse_order(Argv::of_words(args.behind(4)))
            }
            (b"orderby", _) => Err(FilterError::UnknownMetric.into()),
            _ => Err(WireError::subcommand_or_arity("CLUSTER", &args[1])),
        }
    }

    fn parse_order(mut args: Argv<'_>) -> Result<Self, WireError> {
        let mut limit = None;
        let mut is_ascending = None;
        while let Some(keyword) = args.keyword() {
            let is_repeated = match keyword.as_bytes() {
                b"limit" if !args.is_empty() => {
                    let count = args.integer().ok().and_then(|count| usize::try_from(count).ok());
                    let count = count.filter(|count| (1..=KEY_SLOT_COUNT).contains(count));
                    limit.replace(count.ok_or(FilterError::Limit)?).is_some()
                }
                order @ (b"asc" | b"desc") => is_ascending.replace(order == b"asc").is_some(),
                _ => return Err(WireError::Syntax),
            };
            if is_repeated {
                return Err(FilterError::Repeated.into());
            }
        }
        let limit = limit.unwrap_or(KEY_SLOT_COUNT);
        Ok(if is_ascending == Some(true) { Self::Emptiest(limit) } else { Self::Fullest(limit) })
    }
}
