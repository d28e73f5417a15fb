//! FT.CURSOR READ and DEL. `search/searches.rs` keeps the cursors.

use kvorum_command::{IndexError, WireError, parse_integer};
use kvorum_control::plane::Catalog;
use kvorum_protocol::Reply;

use crate::commands::context::CommandContext;
use crate::commands::search::call::{Call, Failure};
use crate::search::Cursor;
use crate::session::{append_long, compute_reply, offload_if_long};

pub(super) async fn read(call: Call<'_>, catalog: &Catalog, context: &mut CommandContext<'_>) -> Result<(), Failure> {
    let count = match call.args.iter().skip(4).collect::<Vec<_>>()[..] {
        [] => None,
        [option, count] if option.eq_ignore_ascii_case(b"count") => Some(number(count)? as usize),
        _ => return Err(WireError::Syntax.into()),
    };
    let (id, cursor) = take(call, catalog, context)?;
    let mut cursor = cursor.ok_or(IndexError::UnknownCursor(id))?;
    let searches = context.shared.searches.clone();
    let write = move |reply: &mut Reply| {
        reply.array(2);
        cursor.table.reply_next(count.filter(|count| *count > 0).unwrap_or(cursor.count), reply);
        if cursor.table.is_empty() {
            reply.integer(0);
        } else {
            reply.integer(id.cast_signed());
            searches.put_back_cursor(id, cursor);
        }
    };
    // The work is dropped only when the node stops.
    let reply =
        compute_reply(write, &context.shared.reply_limits(), context.session).await.ok_or(WireError::ClusterDown)?;
    append_long(context.reply, reply.into_bytes()).await;
    Ok(())
}

pub(super) async fn delete(call: Call<'_>, catalog: &Catalog, context: &mut CommandContext<'_>) -> Result<(), Failure> {
    let cursor = take(call, catalog, context)?.1.ok_or(IndexError::NoCursorToDelete)?;
    offload_if_long(cursor.table.bytes() as usize, move || drop(cursor)).await;
    context.reply.ok();
    Ok(())
}

/// § The user's access to the index is checked at each read, since it may have been withdrawn.
fn take(call: Call<'_>, catalog: &Catalog, context: &CommandContext<'_>) -> Result<(u64, Option<Cursor>), Failure> {
    let id = number(&call.args[3])?;
    let index = call.find(&call.args[2], catalog, &context.shared.access(), context.session)?;
    Ok((id, context.shared.searches.take_cursor(id, &context.session.client.user(), &index.definition)))
}

fn number(word: &[u8]) -> Result<u64, WireError> {
    parse_integer(word).and_then(|number| u64::try_from(number).ok()).ok_or(WireError::NotAnInteger)
}
