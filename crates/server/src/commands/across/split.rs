//! A command such as MGET, MSET or DEL with keys in several groups: one part for each group, and one merged reply.

use bytes::Bytes;
use kvorum_command::{Merge, Row, Run, WireError, parse_integer};
use kvorum_protocol::slot::{KeySlot, SlotSet};
use kvorum_protocol::{Args, REPLY_BYTES_MAX, Reply, value_length};

use crate::commands::context::CommandContext;
use crate::per_group::{Covered, Question, Task, WriteError, admit_parts, read_slots, write_slots};
use crate::session::Flow;

/// Answers a command whose row has `Parts::PerGroup(merge)`, with any number of groups.
pub async fn run_split(row: &'static Row, merge: Merge, args: &Args<'_>, context: &mut CommandContext<'_>) -> Flow {
    let mark = context.reply.len();
    let answered = if merge == Merge::Array && matches!(row.run, Run::Read(_)) {
        answer_within_memory(row, merge, args, context).await
    } else {
        answer(row, merge, args, context).await
    };
    match answered {
        Ok(()) => (),
        Err(WriteError::Refused(error)) => {
            context.reply.truncate(mark);
            error.reply(context.reply);
        }
        Err(WriteError::Unknown) => return Flow::Close,
    }
    Flow::Continue
}

/// § A read that lacks memory for one part drops the others, and runs again in a turn of its own. Otherwise a crowd of
/// such reads would fill the memory with parts, and none of them could finish.
async fn answer_within_memory(
    row: &'static Row,
    merge: Merge,
    args: &Args<'_>,
    context: &mut CommandContext<'_>,
) -> Result<(), WriteError> {
    // Dropping a call ends its remote session, and the watches in it.
    let client = context.session.client.clone();
    let has_watches = context.session.watched.is_some();
    tokio::select! {
        biased;
        answered = answer(row, merge, args, context) => match answered {
            Err(WriteError::Refused(WireError::NoMemoryLeft)) => (),
            Ok(()) | Err(WriteError::Refused(_) | WriteError::Unknown) => return answered,
        },
        () = client.account.is_short_of_memory(), if !has_watches => (),
    }
    client.account.release_replies();
    let _turn = client.account.wait_to_gather().await;
    answer(row, merge, args, context).await
}

async fn answer(
    row: &'static Row,
    merge: Merge,
    args: &Args<'_>,
    context: &mut CommandContext<'_>,
) -> Result<(), WriteError> {
    let split = row.split.expect("the command is splittable");
    // § A malformed command is refused before any part of it runs.
    if !split.has_whole_keys(args) {
        return Err(WriteError::Refused(WireError::WrongArity(row.name)));
    }
    admit_parts(row, args, &context.session.client.account).await.map_err(WriteError::Refused)?;
    let slots =
        kvorum_command::key_slots_of(row, args).map_err(WriteError::Refused)?.into_iter().map(KeySlot::slot).collect();
    let words =
        |slots: SlotSet| split.with_slots(args, &slots, |part| Question::Slots(slots, Task::Command).words(part));
    let is_read = matches!(row.run, Run::Read(_));
    let parts: Vec<Covered<Bytes>> = if is_read {
        read_slots(&context.shared.executor(), context.session, (row, args), slots, words)
            .await
            .map_err(WriteError::Refused)?
    } else {
        write_slots(&context.shared.executor(), context.session, (row, args), slots, words).await?
    };
    let keys = || kvorum_command::keys_of(row, args).collect::<Vec<_>>();
    match merge {
        Merge::Same => context.reply.append_raw(&parts.first().ok_or(WriteError::Unknown)?.value),
        // The parts have happened, so an error would be untrue.
        Merge::Sum => context.reply.integer(sum(&parts).ok_or(WriteError::Unknown)?),
        Merge::Array if !is_read => merge_values(&keys(), &parts, context.reply).or(Err(WriteError::Unknown))?,
        Merge::Array => {
            let bytes = total_bytes(&parts).min(REPLY_BYTES_MAX) + size_of::<&[u8]>() * args.len();
            context.session.client.account.admit_read_copies(bytes).await.map_err(WriteError::Refused)?;
            merge_values(&keys(), &parts, context.reply).map_err(WriteError::Refused)?;
        }
    }
    Ok(())
}

fn total_bytes(parts: &[Covered<Bytes>]) -> usize {
    parts.iter().map(|part| part.value.len()).sum()
}

fn sum(parts: &[Covered<Bytes>]) -> Option<i64> {
    parts.iter().map(|part| parse_integer(part.value.strip_prefix(b":")?.trim_ascii_end())).sum()
}

/// Each part is an array with the values of its own keys, in their order. They are put back into the order of `keys`.
fn merge_values(keys: &[&[u8]], parts: &[Covered<Bytes>], reply: &mut Reply) -> Result<(), WireError> {
    if total_bytes(parts) > REPLY_BYTES_MAX {
        return Err(WireError::ReplyTooLarge);
    }
    let behind_header = |array: &[u8]| line_length(array).ok_or(WireError::Misunderstood);
    let mut offsets = parts.iter().map(|part| behind_header(&part.value)).collect::<Result<Vec<_>, _>>()?;
    reply.array(keys.len());
    reply.buffer_mut().reserve(total_bytes(parts));
    for key in keys {
        let slot = KeySlot::of_key(key).slot();
        let part = parts.iter().position(|part| part.slots.contains(slot)).expect("every slot was covered");
        let rest = &parts[part].value[offsets[part]..];
        let value = &rest[..value_length(rest).ok_or(WireError::Misunderstood)?];
        reply.append_raw(value);
        offsets[part] += value.len();
    }
    Ok(())
}

fn line_length(bytes: &[u8]) -> Option<usize> {
    bytes.iter().position(|byte| *byte == b'\n').map(|end| end + 1)
}

#[cfg(test)]
mod tests {
    use kvorum_protocol::Protocol;

    use super::*;

    fn merged(of_foo: &'static str, of_bar: &'static str) -> Result<String, WireError> {
        let part = |key: &str, value: &'static str| Covered {
            slots: [KeySlot::of_key(key.as_bytes()).slot()].into_iter().collect(),
            value: Bytes::from(value),
        };
        let keys = ["bar", "foo", "{bar}2"].map(str::as_bytes);
        let mut reply = Reply::new(Protocol::Resp2);
        merge_values(&keys, &[part("foo", of_foo), part("bar", of_bar)], &mut reply)?;
        Ok(String::from_utf8_lossy(&reply.take()).into_owned())
    }

    #[test]
    fn values_return_to_the_order_of_their_keys() {
        let resp2 = merged("*1\r\n$3\r\n\r\n$\r\n", "*2\r\n$-1\r\n$0\r\n\r\n");
        assert_eq!(resp2.unwrap(), "*3\r\n$-1\r\n$3\r\n\r\n$\r\n$0\r\n\r\n");
        assert_eq!(merged("*1\r\n_\r\n", "*2\r\n$1\r\na\r\n_\r\n").unwrap(), "*3\r\n$1\r\na\r\n_\r\n_\r\n");
        assert_eq!(merged("*1\r\n:2\r\n", "*2\r\n:1\r\n-ERR a\r\n").unwrap(), "*3\r\n:1\r\n:2\r\n-ERR a\r\n");
    }

    #[test]
    fn a_part_that_is_too_short_is_an_error() {
        for short in ["", "*1\r\n", "*1\r\n$5\r\nab", "*1\r\n:1"] {
            assert_eq!(merged(short, "*2\r\n_\r\n_\r\n"), Err(WireError::Misunderstood), "{short:?}");
        }
    }
}
