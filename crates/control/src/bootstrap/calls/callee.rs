//! The called node's side of `CLUSTER PEER`: checks the caller's proof and opens its question. What the caller may ask
//! is decided by `bootstrap/early_answers.rs` while the node starts, and by the server afterwards.

use std::fmt;
use std::net::IpAddr;

use kvorum_command::WireError;
use kvorum_config::Secret;
use kvorum_protocol::{Args, Reply};
use kvorum_topology::ClusterKey;

use super::seal::{Agreement, Answer, Direction, KeyPair, Proof, Seal};

/// The longest question is a join that names every group.
const QUESTION_BYTES_MAX: usize = 16 << 10;
pub(crate) const WRONG_KEY: &str = "WRONGKEY the caller does not hold the key of this node's cluster";

/// Where a connection comes from.
#[derive(Debug, Clone, Copy)]
pub struct Origin {
    pub remote: IpAddr,
    /// The local address that the caller connected to.
    pub local: IpAddr,
    /// TLS is on, and the caller has presented no certificate.
    pub lacks_certificate: bool,
}

/// One connection's progress through the exchange.
#[derive(Default)]
pub struct Callee {
    /// A key agreement is costly and needs no password, so each connection gets only one.
    is_greeted: bool,
    agreement: Option<Box<Agreement>>,
}

/// A question whose proof has been verified.
pub struct Call {
    pub proof: Proof,
    /// The question's name and its arguments.
    pub words: Vec<Vec<u8>>,
    seal: Seal,
}

impl Origin {
    pub fn is_same_host(&self) -> bool {
        let remote = self.remote.to_canonical();
        remote.is_loopback() || remote == self.local.to_canonical()
    }
}

impl Callee {
    /// True once the connection has begun a call.
    pub(crate) fn is_greeted(&self) -> bool {
        self.is_greeted
    }

    /// Takes a `CLUSTER PEER` request. Either writes its reply, or returns a call to be answered. A call without proof
    /// is returned only if there is no `password`.
    pub fn receive(
        &mut self,
        args: &Args<'_>,
        origin: Origin,
        key: Option<ClusterKey>,
        password: Option<&Secret>,
        reply: &mut Reply,
    ) -> Option<Call> {
        let step = args.get(2).unwrap_or_default();
        let body = args.get(3).unwrap_or_default();
        if origin.lacks_certificate {
            reply.error("ERR a node must present a certificate");
        } else if let (b"HELLO", Ok(theirs), false) = (step, body.try_into(), self.is_greeted) {
            let mine = KeyPair::draw();
            reply.bulk(&mine.public);
            *self = Self { is_greeted: true, agreement: Some(Box::new(mine.agree_with_caller(theirs))) };
        } else if let (Some(proof), Some(agreement)) = (Proof::of_word(step), self.agreement.take())
            && body.len() <= QUESTION_BYTES_MAX
        {
            return open(*agreement, proof, body, key, password).map_err(|text| reply.error(&text)).ok();
        } else {
            WireError::Syntax.reply(reply);
        }
        None
    }
}

fn open(
    agreement: Agreement,
    proof: Proof,
    sealed: &[u8],
    key: Option<ClusterKey>,
    password: Option<&Secret>,
) -> Result<Call, String> {
    let seal = match (proof, password) {
        (Proof::Key, _) => agreement.into_seal(&key.ok_or(WRONG_KEY)?.0),
        (Proof::Password, Some(password)) => agreement.into_seal(password.0.as_bytes()),
        (Proof::Password, None) => return Err(WireError::AuthWithoutPassword.to_string()),
        (Proof::None, Some(_)) => return Err(WireError::NoAuth.to_string()),
        (Proof::None, None) => agreement.into_seal(&[]),
    };
    match seal.open(Direction::Question, sealed) {
        Some(words) => Ok(Call { proof, words, seal }),
        None if proof == Proof::Key => Err(WRONG_KEY.to_owned()),
        None => Err(WireError::WrongPass.to_string()),
    }
}

impl Call {
    pub fn answer(self, answer: &Answer, reply: &mut Reply) {
        reply.bulk(&self.seal.close(Direction::Answer, answer));
    }
}

impl fmt::Debug for Callee {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Callee").finish_non_exhaustive()
    }
}
