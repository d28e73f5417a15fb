//! Builds a client's long replies away from the async workers.

use std::sync::Arc;

use bytes::BytesMut;
use kvorum_command::WireError;
use kvorum_protocol::Reply;

use crate::client::reply_locations::may_adopt;
use crate::client::session::Session;
use crate::state::{Buffer, Meter, Shared};

/// A long reply is copied in parts of this size.
const PART_BYTES: usize = 1 << 20;

/// Builds a reply on another thread, once the node has room for replies. It is an error if memory runs out.
///
/// § The reply is counted before the permit is given back, so only the permits' worth of replies can pass the limit.
pub async fn compute_reply(
    write: impl FnOnce(&mut Reply) + Send + 'static,
    shared: &Shared,
    session: &Session,
) -> Option<Reply> {
    let (client, mut reply) = (session.client.clone(), Reply::new(session.protocol));
    let permit = loop {
        client.account.wait_for_room().await;
        let has_pass = !client.account.has_room();
        let permit = shared.computing.clone().acquire_owned().await.ok()?;
        if has_pass || client.account.has_room() {
            break permit;
        }
    };
    let work = move || {
        reply.set_meter(Arc::new(Meter::new(client.clone())));
        write(&mut reply);
        client.account.add(Buffer::Replies, if reply.is_discarded() { 0 } else { reply.total_len() });
        if !reply.end_meter(0) {
            WireError::NoMemoryLeft.reply(&mut reply);
        }
        drop(permit);
        reply
    };
    kvorum_raft::blocking(work).await.ok()
}

/// Appends encoded replies. Long ones are not copied if they are the first, and otherwise other tasks get their turn
/// between the parts of the copy.
pub(crate) async fn append_long(reply: &mut Reply, bytes: BytesMut) {
    if bytes.len() <= PART_BYTES {
        return reply.append_raw(&bytes);
    } else if reply.is_empty() && !reply.is_discarded() && reply.meter().is_none() && may_adopt(&bytes) {
        *reply.buffer_mut() = bytes;
        return;
    }
    reply.make_room(bytes.len());
    for part in bytes.chunks(PART_BYTES) {
        reply.append_raw(part);
        tokio::task::yield_now().await;
    }
}
