//! Builds a client's long replies away from the async workers.

use std::sync::Arc;

use crate::protocol::Reply;
use crate::raft;
use crate::server::client::session::Session;
use crate::server::state::{Buffer, Meter, Shared};

/// Builds a reply on another thread, once the node has room for replies.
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
        let permit = shared.computing.clone().acquire_owned().await.ok()?;
        if client.account.has_room() {
            break permit;
        }
    };
    let work = move || {
        reply.set_meter(Some(Arc::new(Meter::new(client.clone()))));
        write(&mut reply);
        client.account.add(Buffer::Replies, reply.total_len());
        reply.set_meter(None);
        drop(permit);
        reply
    };
    raft::blocking(work).await.ok()
}
