//! A stand-in for a member that a node does not know.

use std::io::{BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use kvorum_control::bootstrap::{Answer, Callee, Caller, Origin};
use kvorum_protocol::{OwnedArgs, Protocol};
use kvorum_topology::{Address, ClusterKey, KeyState};

use super::{LIMIT, Node, Reply, eventually, holds_within, read_reply};

const SECOND_CALL_WAIT: Duration = Duration::from_secs(5);

/// Asks a node a question, as another node does at its client port.
pub fn call(node: &Node, key: Option<ClusterKey>, words: &[&[u8]]) -> Result<Vec<u8>, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let caller = Caller { key: key.map_or(KeyState::Missing, KeyState::Required), ..Caller::default() };
    let address = Address::parse(&node.address().to_string()).expect("an address");
    runtime.block_on(caller.call(&address, words)).expect("the node answers").body
}

/// Calls a node that misses a peer, and answers its question with "removed". Returns once the node has asked.
pub fn call_and_say_removed(node: &Node, key: Option<ClusterKey>) {
    let host = TcpStream::connect(node.address()).and_then(|stream| stream.local_addr()).expect("it listens").ip();
    let listener = TcpListener::bind((host, 0)).expect("a port");
    listener.set_nonblocking(true).expect("a socket");
    let port = listener.local_addr().expect("it is bound").port();
    let here = |cluster: [u8; 16]| {
        let presence = postcard::to_vec(&(cluster, [7_u8; 20], host.to_string(), [port; 3])).expect("encodes");
        call(node, key, &[b"HERE", &presence]).expect("it tells its presence")[..16].try_into().expect("a cluster's id")
    };
    let cluster = here([0; 16]);
    let answer = || listener.accept().ok().and_then(|(asker, _)| say_removed(&asker, key).ok());
    let has_asked = || {
        here(cluster);
        let Some(is_answered) = answer() else { return false };
        // A node whose key is refused, and not required yet, asks again without it.
        if !is_answered {
            holds_within(SECOND_CALL_WAIT, || answer().is_some());
        }
        true
    };
    eventually(LIMIT, || node.log(), has_asked);
}

/// Takes both steps of a call. False if its proof was refused.
fn say_removed(mut asker: &TcpStream, key: Option<ClusterKey>) -> std::io::Result<bool> {
    let origin = Origin { remote: asker.peer_addr()?.ip(), local: asker.local_addr()?.ip(), lacks_certificate: false };
    let mut reader = BufReader::new(asker);
    let mut callee = Callee::default();
    let mut is_answered = false;
    for _ in 0..2 {
        let bytes_of = |word: &Reply| if let Reply::Bulk(bytes) = word { bytes.clone() } else { Vec::new() };
        let request = OwnedArgs::from_words(&read_reply(&mut reader)?.items().iter().map(bytes_of).collect::<Vec<_>>());
        let mut reply = kvorum_protocol::Reply::new(Protocol::Resp2);
        if let Some(call) = callee.receive(&request.args(), origin, key, None, &mut reply) {
            call.answer(&Answer::from(Ok(b"removed".to_vec())), &mut reply);
            is_answered = true;
        }
        asker.write_all(&reply.into_bytes())?;
    }
    Ok(is_answered)
}
