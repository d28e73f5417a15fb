//! The sealed exchange by which a call travels. A connection carries one call.
//!
//! ```text
//! caller:  CLUSTER PEER HELLO <X25519 public key>
//! callee:  <X25519 public key>
//! caller:  CLUSTER PEER KEY|PASSWORD|NONE <sealed postcard of the question's words>
//! callee:  <sealed postcard of an Answer>
//!
//! sealed = ChaCha20-Poly1305 under HMAC-SHA-256(secret, label | both public keys | their shared secret)
//! ```
//!
//! The secret is the cluster key, the password or nothing. Both public keys are fresh and serve as the challenges, so a
//! message that opens proves that its sender holds the secret now.
//!
//! § The password never crosses the wire, and a recording allows neither a replay nor offline guessing. The caller
//! gives its proof first, so a stranger who calls gets nothing that depends on the secret.

use chacha20poly1305::ChaCha20Poly1305;
use chacha20poly1305::aead::Aead;
use hmac::{Hmac, KeyInit, Mac};
use kvorum_runtime::random;
use kvorum_topology::ClusterKey;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::Sha256;
use x25519_dalek::{X25519_BASEPOINT_BYTES, x25519};

const LABEL: &[u8] = b"kvorum call";

/// The secret that a caller proves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Proof {
    Key,
    Password,
    None,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// The answer's bytes, or the text of an error reply.
    pub body: Result<Vec<u8>, String>,
    /// The cluster key, sent to a node that founds or joins the cluster.
    pub key: Option<ClusterKey>,
}

/// The nonce of a message. A seal is used once in each direction.
#[derive(Clone, Copy)]
pub enum Direction {
    Question = 0,
    Answer = 1,
}

pub struct KeyPair {
    private: [u8; 32],
    pub public: [u8; 32],
}

/// The caller's public key, the callee's, and their shared secret.
pub struct Agreement([[u8; 32]; 3]);

pub struct Seal(ChaCha20Poly1305);

impl Proof {
    pub(super) fn word(self) -> &'static [u8] {
        match self {
            Self::Key => b"KEY",
            Self::Password => b"PASSWORD",
            Self::None => b"NONE",
        }
    }

    pub(super) fn of_word(word: &[u8]) -> Option<Self> {
        [Self::Key, Self::Password, Self::None].into_iter().find(|proof| proof.word() == word)
    }
}

impl From<Result<Vec<u8>, String>> for Answer {
    fn from(body: Result<Vec<u8>, String>) -> Self {
        Self { body, key: None }
    }
}

impl KeyPair {
    pub fn draw() -> Self {
        let private = random::draw();
        Self { private, public: x25519(private, X25519_BASEPOINT_BYTES) }
    }

    pub fn agree_with_callee(self, callee: [u8; 32]) -> Agreement {
        Agreement([self.public, callee, x25519(self.private, callee)])
    }

    pub fn agree_with_caller(self, caller: [u8; 32]) -> Agreement {
        Agreement([caller, self.public, x25519(self.private, caller)])
    }
}

impl Agreement {
    pub fn into_seal(self, secret: &[u8]) -> Seal {
        let mac = Hmac::<Sha256>::new_from_slice(secret).expect("HMAC takes a key of any length");
        let key = mac.chain_update(LABEL).chain_update(self.0.as_flattened()).finalize().into_bytes();
        Seal(ChaCha20Poly1305::new(&key))
    }
}

impl Seal {
    pub fn close(&self, direction: Direction, message: &impl Serialize) -> Vec<u8> {
        let bytes = postcard::to_vec(message).expect("bytes and texts encode");
        self.0.encrypt(&[direction as u8; 12].into(), &bytes[..]).expect("a call is far below the cipher's limit")
    }

    /// `None` if the sender has another secret, or the message was changed or belongs to another exchange.
    pub fn open<T: DeserializeOwned>(&self, direction: Direction, sealed: &[u8]) -> Option<T> {
        postcard::from_bytes(&self.0.decrypt(&[direction as u8; 12].into(), sealed).ok()?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_opens_only_with_the_same_secret_and_direction() {
        for (secret, direction, expected) in
            [(b"a", Direction::Question, Some(7)), (b"b", Direction::Question, None), (b"a", Direction::Answer, None)]
        {
            let caller = KeyPair::draw();
            let callee = KeyPair::draw();
            let public = caller.public;
            let sealed = caller.agree_with_callee(callee.public).into_seal(b"a").close(Direction::Question, &7_u8);
            assert_eq!(callee.agree_with_caller(public).into_seal(secret).open::<u8>(direction, &sealed), expected);
        }
    }
}
