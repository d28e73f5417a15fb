//! The calling node's side: chooses a proof, seals the question and opens the answer. Callers set the time limit.

use std::io;
use std::time::Duration;

use kvorum_command::WireError;
use kvorum_config::Secret;
use kvorum_config::tls::Tls;
use kvorum_protocol::FRAME_BYTES_MAX;
use kvorum_raft::known_level;
use kvorum_runtime::feature::Feature;
use kvorum_topology::{Address, KeyState};

use super::callee::WRONG_KEY;
use super::seal::{Answer, Direction, KeyPair, Proof};
use crate::resp_client::RespClient;

/// How release 0.1 answers `CLUSTER PEER`: first if it may have a password, then if it certainly has none.
const REPLIES_OF_0_1: [&str; 2] = ["ERR unknown subcommand", "NOAUTH"];
const REPLIES_WITHOUT_PASSWORD: [&str; 3] = ["LOADING", "CLUSTERDOWN", "DENIED"];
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
    /// Whether the other node may run release 0.1, which takes the question and the password in clear.
    pub may_call_0_1: bool,
}

impl Caller {
    /// Asks a question. `words` are the arguments that would follow `CLUSTER KVORUM`. A refused proof is returned as an
    /// error in the answer's body.
    pub async fn call(&self, address: &Address, words: &[&[u8]]) -> io::Result<Answer> {
        if let Some(key) = self.key.key() {
            let answer = self.call_with(Proof::Key, &key.0, address, words).await?;
            if self.key.is_required() || !answer.body.as_ref().is_err_and(|text| text == WRONG_KEY) {
                return Ok(answer);
            }
        }
        match &self.password {
            _ if known_level() < Feature::ClusterKey.level() => self.call_in_clear(address, words).await,
            Some(password) => self.call_with(Proof::Password, password.0.as_bytes(), address, words).await,
            None => self.call_with(Proof::None, &[], address, words).await,
        }
    }

    /// Whether the node at `address` answers, and asks its clients for a password.
    pub async fn finds_password_at(&self, address: &Address) -> bool {
        let answer = async { self.connect(address).await?.request(&[b"ECHO", b"?"]).await };
        matches!(answer.await, Ok(Err(text)) if text.starts_with("NOAUTH"))
    }

    async fn call_with(&self, proof: Proof, secret: &[u8], address: &Address, words: &[&[u8]]) -> io::Result<Answer> {
        let mut connection = self.connect(address).await?;
        let mine = KeyPair::draw();
        let theirs = match connection.request(&[b"CLUSTER", b"PEER", b"HELLO", &mine.public]).await? {
            Ok(theirs) => theirs.try_into().map_err(|_| io::Error::other("not a Kvorum node"))?,
            // § Redis refuses the call as release 0.1 does, and must not be sent the password.
            Err(text) if is_foreign(&mut connection, &text).await? => return Ok(Err(NOT_KVORUM.to_owned()).into()),
            Err(text) if self.may_call_0_1 => return self.call_0_1(text, address, words).await,
            Err(text) => return Ok(Err(text).into()),
        };
        let seal = mine.agree_with_callee(theirs).into_seal(secret);
        let question = seal.close(Direction::Question, &words);
        match connection.request(&[b"CLUSTER", b"PEER", proof.word(), &question]).await? {
            Ok(sealed) => seal.open(Direction::Answer, &sealed).ok_or_else(|| io::Error::other("the answer is forged")),
            Err(text) => Ok(Err(text).into()),
        }
    }

    /// Calls in clear if `refusal`, the reply to `CLUSTER PEER`, is that of release 0.1.
    async fn call_0_1(&self, refusal: String, address: &Address, words: &[&[u8]]) -> io::Result<Answer> {
        let is_among = |starts: &[&str]| starts.iter().any(|start| refusal.starts_with(start));
        if is_among(&REPLIES_WITHOUT_PASSWORD) && self.password.is_some() {
            Ok(Err(WireError::AuthWithoutPassword.to_string()).into())
        } else if is_among(&REPLIES_WITHOUT_PASSWORD) || is_among(&REPLIES_OF_0_1) {
            self.call_in_clear(address, words).await
        } else {
            Ok(Err(refusal).into())
        }
    }

    async fn call_in_clear(&self, address: &Address, words: &[&[u8]]) -> io::Result<Answer> {
        let mut connection = self.connect(address).await?;
        if let Some(password) = &self.password
            && let refusal @ Err(_) = connection.request(&[b"AUTH", password.0.as_bytes()]).await?
        {
            return Ok(refusal.into());
        }
        Ok(connection.request(&[&[&b"CLUSTER"[..], b"KVORUM"], words].concat()).await?.into())
    }

    async fn connect(&self, address: &Address) -> io::Result<RespClient> {
        Ok(RespClient::new(self.tls.connect(&address.host, address.port).await?, FRAME_BYTES_MAX, Duration::MAX))
    }
}

/// Whether the server that has answered `CLUSTER PEER` with `refusal` is not Kvorum. Needs no password.
async fn is_foreign(connection: &mut RespClient, refusal: &str) -> io::Result<bool> {
    if refusal.starts_with("DENIED") {
        return Ok(FOREIGN_DENIALS.iter().any(|start| refusal.starts_with(start)));
    }
    let asked = async {
        // A serving node of any release checks the number of arguments before the password, and names the command.
        if connection.request(&[b"CLUSTER", b"KVORUM"]).await?.is_err_and(|text| text.contains("'cluster|kvorum'")) {
            return Ok(false);
        }
        // A starting node refuses QUIT, which Redis accepts unless it was renamed.
        Ok(connection.request(&[b"QUIT"]).await?.err().is_none_or(|text| text.starts_with("ERR unknown command")))
    };
    // A server that has closed the connection stays unidentified, so it gets no password.
    let would_get_password = REPLIES_OF_0_1.iter().any(|start| refusal.starts_with(start));
    asked.await.or_else(|error| if would_get_password { Err(error) } else { Ok(false) })
}
