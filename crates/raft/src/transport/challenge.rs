//! How two peers prove to each other that they hold the cluster key, before the handshake (`handshake.rs`).
//!
//! ```text
//! dialler:   "KVAUTH\r\n" 8 | nonce 32 ............ proof 32 ............
//! acceptor:  ............................ nonce 32 ............ proof 32
//!
//! proof = HMAC-SHA-256(key, role | the dialler's nonce | the acceptor's nonce | the acceptor's node id)
//! ```
//!
//! § Neither side sends or trusts any information about the cluster until both proofs are verified. The nonces prevent
//! replay, and the role prevents a proof from being reflected. The node id prevents an attacker who takes over a
//! member's address from relaying the challenge to another member. The frames that follow are protected only by TLS.

use hmac::{Hmac, KeyInit, Mac};
use kvorum_runtime::random;
use kvorum_topology::{ClusterKey, NodeId};
use sha2::Sha256;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::errors::LinkError;
use super::wire::Duplex;

pub const MAGIC: &[u8; 8] = b"KVAUTH\r\n";
const DIALLER: &[u8] = b"kvorum peer dialler";
const ACCEPTOR: &[u8] = b"kvorum peer acceptor";

/// The dialler's side. `acceptor` is the node that should answer.
pub async fn dial(stream: &mut impl Duplex, key: ClusterKey, acceptor: NodeId) -> Result<(), LinkError> {
    let mine: [u8; 32] = random::draw();
    send(stream, &[&MAGIC[..], &mine].concat()).await?;
    let nonces = [mine, receive(stream).await?];
    send(stream, &proof(key, DIALLER, nonces, acceptor).finalize().into_bytes()).await?;
    // An acceptor that rejects the proof closes the connection.
    let theirs = receive(stream).await.map_err(|_| LinkError::NoProof)?;
    proof(key, ACCEPTOR, nonces, acceptor).verify_slice(&theirs).map_err(|_| LinkError::NoProof)
}

/// The acceptor's side, once it has read the magic.
pub async fn accept(stream: &mut impl Duplex, key: ClusterKey, acceptor: NodeId) -> Result<(), LinkError> {
    let nonces = [receive(stream).await?, random::draw()];
    send(stream, &nonces[1]).await?;
    let theirs = receive(stream).await?;
    proof(key, DIALLER, nonces, acceptor).verify_slice(&theirs).map_err(|_| LinkError::NoProof)?;
    send(stream, &proof(key, ACCEPTOR, nonces, acceptor).finalize().into_bytes()).await
}

fn proof(key: ClusterKey, role: &[u8], nonces: [[u8; 32]; 2], acceptor: NodeId) -> Hmac<Sha256> {
    let mac = Hmac::<Sha256>::new_from_slice(&key.0).expect("HMAC takes a key of any length");
    mac.chain_update(role).chain_update(nonces.as_flattened()).chain_update(acceptor.0)
}

async fn send(stream: &mut impl Duplex, bytes: &[u8]) -> Result<(), LinkError> {
    stream.write_all(bytes).await?;
    Ok(stream.flush().await?)
}

async fn receive(stream: &mut impl Duplex) -> Result<[u8; 32], LinkError> {
    let mut bytes = [0; 32];
    stream.read_exact(&mut bytes).await?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: ClusterKey = ClusterKey([1; 32]);
    const NODE: NodeId = NodeId([1; 20]);

    #[tokio::test]
    async fn only_the_dialled_node_with_the_same_key_is_accepted() {
        for (key, node, agree) in [(KEY, NODE, true), (ClusterKey([2; 32]), NODE, false), (KEY, NodeId([2; 20]), false)]
        {
            let (mut near, mut far) = tokio::io::duplex(256);
            let accepting = async move {
                far.read_exact(&mut [0; 8]).await.unwrap();
                accept(&mut far, key, node).await
            };
            let (dialled, accepted) = tokio::join!(dial(&mut near, KEY, NODE), accepting);
            assert_eq!((dialled.is_ok(), accepted.is_ok()), (agree, agree));
        }
    }

    #[tokio::test]
    async fn an_acceptor_that_echoes_the_dialler_is_refused() {
        let (mut near, mut far) = tokio::io::duplex(256);
        let echoing = async {
            far.read_exact(&mut [0; 8]).await.unwrap();
            for _ in 0..2 {
                let heard = receive(&mut far).await.unwrap();
                send(&mut far, &heard).await.unwrap();
            }
        };
        assert!(matches!(tokio::join!(dial(&mut near, KEY, NODE), echoing).0, Err(LinkError::NoProof)));
    }
}
