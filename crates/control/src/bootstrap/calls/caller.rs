//! The calling node's side: chooses a proof, seals the question and opens the answer. Callers set the time limit.
//!
//! § The password is never sent, whatever the other side answers.

use std::io;
use std::time::Duration;

use kvorum_config::Secret;
use kvorum_config::tls::Tls;
use kvorum_protocol::FRAME_BYTES_MAX;
use kvorum_topology::{Address, KeyState};

use super::callee::WRONG_KEY;
use super::seal::{Answer, Direction, KeyPair, Proof};
use crate::resp_client::RespClient;

/// How Redis and Valkey begin the only reply that they give in protected mode.
const FOREIGN_DENIALS: [&str; 3] = ["DENIED Redis", "DENIED Valkey", "DENIED Running"];
/// The refusal that a call returns for a server of another kind.
pub const NOT_KVORUM: &str = "that is a Redis or Valkey server, not a Kvorum node, and it was sent no password. To copy \
                              its keys, start Kvorum without it and run `kvorum import redis://HOST:PORT`";

/// What a node can prove when it calls another.
#[derive(Debug, Clone, Default)]
pub struct Caller {
    pub tls: Tls,
    /// § Once the key is required, the password is never used, because the address may now belong to a stranger.
    pub key: KeyState,
    pub password: Option<Secret>,
}

impl Caller {
    /// Asks a question. A refused proof is returned as an error in the answer's body.
    pub async fn call(&self, address: &Address, words: &[&[u8]]) -> io::Result<Answer> {
        if let Some(key) = self.key.key() {
            let answer = self.call_with(Proof::Key, &key.0, address, words).await?;
            if self.key.is_required() || !answer.body.as_ref().is_err_and(|text| text == WRONG_KEY) {
                return Ok(answer);
            }
        }
        match &self.password {
            Some(password) => self.call_with(Proof::Password, password.0.as_bytes(), address, words).await,
            None => self.call_with(Proof::None, &[], address, words).await,
        }
    }

    async fn call_with(&self, proof: Proof, secret: &[u8], address: &Address, words: &[&[u8]]) -> io::Result<Answer> {
        let stream = self.tls.connect(&address.host, address.port).await?;
        let mut connection = RespClient::new(stream, FRAME_BYTES_MAX, Duration::MAX);
        let mine = KeyPair::draw();
        let theirs = match connection.request(&[b"CLUSTER", b"PEER", b"HELLO", &mine.public]).await? {
            Ok(theirs) => theirs.try_into().map_err(|_| io::Error::other("not a Kvorum node"))?,
            Err(text) if is_foreign(&mut connection, &text).await => return Ok(Err(NOT_KVORUM.to_owned()).into()),
            Err(text) => return Ok(Err(text).into()),
        };
        let seal = mine.agree_with_callee(theirs).into_seal(secret);
        let question = seal.close(Direction::Question, &words);
        match connection.request(&[b"CLUSTER", b"PEER", proof.word(), &question]).await? {
            Ok(sealed) => seal.open(Direction::Answer, &sealed).ok_or_else(|| io::Error::other("the answer is forged")),
            Err(text) => Ok(Err(text).into()),
        }
    }
}

/// Whether the server that has answered `CLUSTER PEER` with `refusal` is not Kvorum. Needs no password.
async fn is_foreign(connection: &mut RespClient, refusal: &str) -> bool {
    if refusal.starts_with("DENIED") {
        return FOREIGN_DENIALS.iter().any(|start| refusal.starts_with(start));
    }
    // A serving node of any release checks the number of arguments before the password, and names the command.
    let Ok(reply) = connection.request(&[b"CLUSTER", b"KVORUM"]).await else { return false };
    if reply.is_err_and(|text| text.contains("'cluster|kvorum'")) {
        return false;
    }
    // A starting node refuses QUIT, which Redis accepts unless it was renamed.
    let reply = connection.request(&[b"QUIT"]).await;
    reply.is_ok_and(|reply| reply.err().is_none_or(|text| text.starts_with("ERR unknown command")))
}
