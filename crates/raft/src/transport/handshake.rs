//! The greeting on a connection, after the proofs of `challenge.rs` if the cluster has a key. Both sides say who they
//! are, then both say whether they accept the other.
//!
//! ```text
//! hello    "KVPEER\r\n" 8 | version u16 | oldest u16 | cluster id 16 | node id 20 | own start 8 |
//!          settings fingerprint u32 | election timeout u32 (ms) | the other's last known start 8 |
//!          crc32 of all before u32                                                            little-endian
//! verdict  0 u8 | 0 u16 | password digest u64   accepted
//!          1 u8 | length u16 | text             refused, with the reason, which both sides log
//!
//! dialler:  hello ............................... verdict
//! acceptor: ............ hello verdict ..................
//! ```
//! The hello and the refusal keep this form in every version. A node speaks the versions from `oldest` to `version`.
//! Two nodes speak the highest version that both have, and refuse each other if there is none. What entries mean is
//! settled separately, by the feature level (`raft/level.rs`).
//!
//! The two starts are those of `log/starts.rs`. Proxies and releases before 0.9 send zeros, and ignore them.
//!
//! A hello of version 1 asks for a side link (`side_links.rs`), and has the dialler's worker in place of `oldest`. The
//! acceptor answers with its hello and a verdict of three bytes, or closes the connection.
//!
//! § `oldest` is the protocol of the sender's feature level. A node links to no peer below the floor, and states at
//! least the floor's protocol itself, so that no release before the last one links to it.

use std::fmt::Display;
use std::time::Duration;

use kvorum_runtime::feature::FLOOR_LEVEL;
use kvorum_topology::{Address, ClusterId, ClusterKey, KeyState, LATEST_LEVEL, NodeId};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::challenge;
use super::errors::LinkError;
use super::wire::Duplex;
use crate::log::{StartId, Starts};

pub const HANDSHAKE_WAIT_MAX: Duration = Duration::from_secs(2);
/// Raised whenever the handshake, frames or bodies change their form.
pub const PROTOCOL_VERSION: u16 = 14;
/// Each feature level has one protocol, whose number is higher by this much.
const PROTOCOL_LEAD: u16 = PROTOCOL_VERSION - LATEST_LEVEL;
const _: () = assert!(PROTOCOL_LEAD == 5, "the protocol and the feature level rise together");

/// The version in a hello that only asks for the sender's registered address. The refusal's text is that address.
const INQUIRY: u16 = 0;
/// The version in a hello that asks for a side link.
const SIDE_LINK: u16 = 1;
const MAGIC: &[u8; 8] = b"KVPEER\r\n";
const HELLO_BYTES: usize = 8 + 2 + 2 + 16 + 20 + 8 + 8 + 8 + 4;
/// What each side writes before its first frame in a simulated cluster, which has no key: hello and verdict.
#[cfg(debug_assertions)]
pub const GREETING_BYTES: usize = HELLO_BYTES + 1 + 2 + 8;
const CHECKED_BYTES: usize = HELLO_BYTES - 4;
const REASON_BYTES_MAX: usize = 1024;

/// The protocol that a peer needs to read the data of this feature level.
pub fn protocol_of(level: u16) -> u16 {
    level.clamp(FLOOR_LEVEL, LATEST_LEVEL) + PROTOCOL_LEAD
}

/// What a member answers to an inquiry.
#[derive(Debug)]
pub struct Inquired {
    pub node: NodeId,
    /// The feature level that the member runs at, or the floor if it is rising to that.
    pub level: u16,
    /// The peer address that the member has registered for the asking node.
    pub registered: Option<Address>,
}

/// One side's description of itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hello {
    pub version: u16,
    pub oldest: u16,
    pub cluster: ClusterId,
    pub node: NodeId,
    pub settings_fingerprint: u32,
    /// The node's maximum election timeout, in milliseconds.
    pub election_timeout: u32,
    pub starts: NamedStarts,
    /// A SipHash-1-3 of `requirepass` under the cluster's secret. It is sent in the verdict, not in the hello.
    pub password_digest: u64,
}

/// The starts in a hello.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NamedStarts {
    sender: Option<StartId>,
    /// The receiver's last start, as far as the sender knows.
    receiver: Option<StartId>,
}

impl Hello {
    /// This hello as it is sent to `peer`.
    fn addressed_to(&self, peer: NodeId, starts: &Starts) -> Self {
        let starts = NamedStarts { sender: starts.current(), receiver: starts.of_peer(peer).remembered };
        Self { starts, ..self.clone() }
    }

    /// Why the receiver of this hello, which has `starts`, must not link to any peer.
    fn outdates(&self, starts: &Starts) -> Option<String> {
        (!starts.admit(self.starts.receiver))
            .then(|| "the refusing node runs on an older copy of its data directory".to_owned())
    }

    /// The protocol that a connection between the two speaks.
    pub fn protocol_with(&self, other: &Self) -> u16 {
        self.version.min(other.version)
    }

    /// The dialler's worker, if this hello asks for a side link.
    pub fn side_link_worker(&self) -> Option<usize> {
        (self.version == SIDE_LINK).then_some(self.oldest.into())
    }

    /// The feature level that the sender runs at.
    fn level(&self) -> u16 {
        self.oldest.saturating_sub(PROTOCOL_LEAD)
    }

    pub(super) fn encode(&self) -> [u8; HELLO_BYTES] {
        let mut out = Vec::with_capacity(HELLO_BYTES);
        out.extend_from_slice(MAGIC);
        out.extend_from_slice(&self.version.to_le_bytes());
        out.extend_from_slice(&self.oldest.to_le_bytes());
        out.extend_from_slice(&self.cluster.0);
        out.extend_from_slice(&self.node.0);
        out.extend_from_slice(&StartId::encode(self.starts.sender));
        out.extend_from_slice(&self.settings_fingerprint.to_le_bytes());
        out.extend_from_slice(&self.election_timeout.to_le_bytes());
        out.extend_from_slice(&StartId::encode(self.starts.receiver));
        out.extend_from_slice(&crc32fast::hash(&out).to_le_bytes());
        out.try_into().expect("the fields add up to HELLO_BYTES")
    }

    fn decode(bytes: &[u8; HELLO_BYTES]) -> Result<Self, LinkError> {
        if !bytes.starts_with(MAGIC) {
            return Err(LinkError::Damaged("not a Kvorum peer"));
        }
        let mut rest = &bytes[MAGIC.len()..];
        let mut version = [0; 2];
        let mut oldest = [0; 2];
        take(&mut rest, &mut version);
        take(&mut rest, &mut oldest);
        let crc = crc32fast::hash(&bytes[..CHECKED_BYTES]).to_le_bytes();
        if crc != bytes[CHECKED_BYTES..] {
            return Err(LinkError::Damaged("checksum of the hello"));
        }
        let mut cluster = [0; 16];
        let mut node = [0; 20];
        let mut settings = [0; 4];
        let mut timeout = [0; 4];
        let mut sender = [0; 8];
        let mut receiver = [0; 8];
        take(&mut rest, &mut cluster);
        take(&mut rest, &mut node);
        take(&mut rest, &mut sender);
        take(&mut rest, &mut settings);
        take(&mut rest, &mut timeout);
        take(&mut rest, &mut receiver);
        Ok(Self {
            version: u16::from_le_bytes(version),
            oldest: u16::from_le_bytes(oldest),
            cluster: ClusterId(cluster),
            node: NodeId(node),
            settings_fingerprint: u32::from_le_bytes(settings),
            election_timeout: u32::from_le_bytes(timeout),
            starts: NamedStarts { sender: StartId::decode(sender), receiver: StartId::decode(receiver) },
            password_digest: 0,
        })
    }

    /// The reason why `self` refuses `other`, if there is any.
    fn objection(&self, other: &Self) -> Option<String> {
        fn differ<T: PartialEq + Display>(what: &str, mine: T, theirs: T) -> Option<String> {
            (mine != theirs).then(|| format!("{what} differs: {mine} here, {theirs} there"))
        }
        let versions = |hello: &Self| format!("{} to {}", hello.oldest, hello.version);
        let common = self.protocol_with(other) >= self.oldest.max(other.oldest);
        let has_leases = !self.node.is_proxy() && !other.node.is_proxy();
        (!common)
            .then(|| {
                format!(
                    "no common protocol version: {} here, {} there; upgrade the older node",
                    versions(self),
                    versions(other)
                )
            })
            .or_else(|| {
                let level = other.level();
                (level < FLOOR_LEVEL).then(|| format!("it runs at feature level {level}; upgrade it to this release"))
            })
            .or_else(|| differ("cluster id", self.cluster, other.cluster))
            .or_else(|| differ("settings fingerprint", self.settings_fingerprint, other.settings_fingerprint))
            .or_else(|| lease_objection(self.election_timeout, other.election_timeout).filter(|_| has_leases))
            .or_else(|| (self.node == other.node).then(|| format!("node {} dialled itself", self.node)))
    }
}

/// Refuses two maximum election timeouts, in milliseconds, if one exceeds 1.5 times the other. § A leader's lease is
/// half of its own timeout, but a follower waits for the follower's timeout before voting. If the two were too far
/// apart, a new leader could be elected while the lease was still valid.
pub fn lease_objection(mine: u32, theirs: u32) -> Option<String> {
    (2 * u64::from(mine.max(theirs)) > 3 * u64::from(mine.min(theirs))).then(|| {
        format!("election-timeout-max-ms differs by more than half: {mine} here, {theirs} there; change it in steps, node by node")
    })
}

fn take<const N: usize>(rest: &mut &[u8], field: &mut [u8; N]) {
    let (head, tail) = rest.split_at(N);
    field.copy_from_slice(head);
    *rest = tail;
}

/// The dialler's side of the handshake. Returns the peer's hello. `expected` is the node that should answer.
pub async fn dial(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    mine: &Hello,
    starts: &Starts,
    expected: NodeId,
) -> Result<Hello, LinkError> {
    in_time(async {
        stream.write_all(&mine.addressed_to(expected, starts).encode()).await?;
        stream.flush().await?;
        let mut theirs = read_hello(stream).await?;
        read_verdict(stream).await?;
        theirs.password_digest = stream.read_u64_le().await?;
        let objection = mine.objection(&theirs).or_else(|| {
            (theirs.node != expected).then(|| format!("node {expected} was dialled, node {} answered", theirs.node))
        });
        let objection = objection.or_else(|| theirs.outdates(starts));
        write_verdict(stream, mine, objection.as_deref()).await?;
        if let Some(reason) = objection {
            return Err(LinkError::Refused(reason));
        }
        starts.note_link(theirs.node, theirs.starts.sender);
        Ok(theirs)
    })
    .await
}

/// The dialler's side of the handshake of a side link.
pub async fn dial_side(stream: &mut impl Duplex, mine: &Hello, worker: u16, expected: NodeId) -> Result<(), LinkError> {
    in_time(async {
        let asking = Hello { version: SIDE_LINK, oldest: worker, ..mine.clone() };
        stream.write_all(&asking.encode()).await?;
        stream.flush().await?;
        let theirs = read_hello(stream).await?;
        if (theirs.cluster, theirs.node) != (mine.cluster, expected) {
            return Err(LinkError::Refused(format!("node {expected} was dialled, node {} answered", theirs.node)));
        }
        read_verdict(stream).await
    })
    .await
}

/// Completes the handshake of a side link, whose hello `accept` has returned.
pub async fn accept_side(stream: &mut impl Duplex) -> Result<(), LinkError> {
    in_time(async {
        stream.write_all(&[0; 3]).await?;
        Ok(stream.flush().await?)
    })
    .await
}

/// Asks the node at a peer port about itself and about `node`. Every release answers. `None` if the node is silent or
/// belongs to another cluster. `proof` is the cluster key and the node that should answer.
pub async fn inquire(
    stream: &mut impl Duplex,
    proof: Option<(ClusterKey, NodeId)>,
    cluster: ClusterId,
    node: NodeId,
) -> Option<Inquired> {
    if let Some((key, expected)) = proof {
        challenge::dial(stream, key, expected).await.ok()?;
    }
    let inquiry = Hello {
        version: INQUIRY,
        oldest: INQUIRY,
        cluster,
        node,
        settings_fingerprint: 0,
        election_timeout: 0,
        starts: NamedStarts::default(),
        password_digest: 0,
    };
    stream.write_all(&inquiry.encode()).await.ok()?;
    stream.flush().await.ok()?;
    let theirs = read_hello(stream).await.ok().filter(|theirs| theirs.cluster == cluster)?;
    let Err(LinkError::RefusedByPeer(text)) = read_verdict(stream).await else {
        return None;
    };
    Some(Inquired { node: theirs.node, level: theirs.level(), registered: Address::parse(&text) })
}

/// The acceptor's side of the handshake. Returns the dialler's hello. `objection` may refuse a node whose hello is
/// otherwise valid, and `registered` answers an inquiry.
pub async fn accept(
    stream: &mut impl Duplex,
    mine: &Hello,
    starts: &Starts,
    key: KeyState,
    objection: impl FnOnce(NodeId) -> Option<String>,
    registered: impl FnOnce(NodeId) -> String,
) -> Result<Hello, LinkError> {
    in_time(async {
        let mut theirs = read_proved_hello(stream, key, mine.node).await?;
        stream.write_all(&mine.addressed_to(theirs.node, starts).encode()).await?;
        if theirs.version == INQUIRY {
            write_verdict(stream, mine, Some(&registered(theirs.node))).await?;
            return Err(LinkError::Inquiry);
        }
        if theirs.version == SIDE_LINK && theirs.cluster == mine.cluster {
            return Ok(theirs);
        }
        let objection = mine.objection(&theirs).or_else(|| objection(theirs.node)).or_else(|| theirs.outdates(starts));
        write_verdict(stream, mine, objection.as_deref()).await?;
        if let Some(reason) = objection {
            return Err(LinkError::Refused(format!("node {}: {reason}", theirs.node)));
        }
        read_verdict(stream).await?;
        theirs.password_digest = stream.read_u64_le().await?;
        starts.note_link(theirs.node, theirs.starts.sender);
        Ok(theirs)
    })
    .await
}

/// § Once the key is required, a dialler that does not prove it is told nothing, not even the reason.
async fn read_proved_hello(stream: &mut impl Duplex, state: KeyState, own: NodeId) -> Result<Hello, LinkError> {
    let mut magic = [0; 8];
    stream.read_exact(&mut magic).await?;
    if magic == *challenge::MAGIC {
        challenge::accept(stream, state.key().ok_or(LinkError::NoKey)?, own).await?;
        read_hello(stream).await
    } else if state.is_required() {
        Err(LinkError::NoProof)
    } else {
        read_hello(&mut (&magic[..]).chain(stream)).await
    }
}

pub(super) async fn in_time<T>(step: impl Future<Output = Result<T, LinkError>>) -> Result<T, LinkError> {
    let timed_out = LinkError::HandshakeTimedOut(HANDSHAKE_WAIT_MAX.as_millis());
    tokio::time::timeout(HANDSHAKE_WAIT_MAX, step).await.unwrap_or(Err(timed_out))
}

pub(super) async fn read_hello(stream: &mut (impl AsyncRead + Unpin)) -> Result<Hello, LinkError> {
    let mut bytes = [0; HELLO_BYTES];
    stream.read_exact(&mut bytes).await?;
    Hello::decode(&bytes)
}

async fn write_verdict(
    stream: &mut (impl AsyncWrite + Unpin),
    mine: &Hello,
    objection: Option<&str>,
) -> Result<(), LinkError> {
    let reason = objection.unwrap_or_default();
    let reason = &reason.as_bytes()[..reason.len().min(REASON_BYTES_MAX)];
    let mut out = vec![u8::from(objection.is_some())];
    out.extend_from_slice(&(reason.len() as u16).to_le_bytes());
    out.extend_from_slice(reason);
    if objection.is_none() {
        out.extend_from_slice(&mine.password_digest.to_le_bytes());
    }
    stream.write_all(&out).await?;
    Ok(stream.flush().await?)
}

/// Reads a verdict up to its password digest.
async fn read_verdict(stream: &mut (impl AsyncRead + Unpin)) -> Result<(), LinkError> {
    let refused = stream.read_u8().await?;
    let len = stream.read_u16_le().await?;
    if usize::from(len) > REASON_BYTES_MAX {
        return Err(LinkError::Damaged("length of a verdict"));
    }
    let mut reason = vec![0; usize::from(len)];
    stream.read_exact(&mut reason).await?;
    if refused != 0 {
        return Err(LinkError::RefusedByPeer(String::from_utf8_lossy(&reason).escape_debug().to_string()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hello(node: u8) -> Hello {
        Hello {
            version: PROTOCOL_VERSION,
            oldest: protocol_of(FLOOR_LEVEL),
            cluster: ClusterId([1; 16]),
            node: NodeId([node; 20]),
            settings_fingerprint: 8,
            election_timeout: 400,
            starts: NamedStarts::default(),
            password_digest: 10,
        }
    }

    /// Both sides' outcomes as text.
    async fn meet(dialler: Hello, acceptor: Hello, expected: u8) -> (String, String) {
        let (mut a, mut b) = tokio::io::duplex(4096);
        let starts = Starts::default();
        let (dialled, accepted) = tokio::join!(
            dial(&mut a, &dialler, &starts, NodeId([expected; 20])),
            accept(
                &mut b,
                &acceptor,
                &starts,
                KeyState::Missing,
                |node| (node.0[0] == 9).then(|| "unknown node".to_owned()),
                |_| String::new()
            ),
        );
        let text = |error: Option<LinkError>| error.map(|error| error.to_string()).unwrap_or_default();
        (text(dialled.err()), text(accepted.err()))
    }

    #[tokio::test]
    async fn equal_settings_connect() {
        assert_eq!(meet(hello(1), hello(2), 2).await, (String::new(), String::new()));
    }

    #[tokio::test]
    async fn a_newer_release_that_speaks_this_version_connects() {
        let newer = || Hello { version: PROTOCOL_VERSION + 4, ..hello(1) };
        assert_eq!(meet(newer(), hello(2), 2).await, (String::new(), String::new()));
        assert_eq!(meet(hello(2), newer(), 1).await, (String::new(), String::new()));
    }

    #[tokio::test]
    async fn both_sides_learn_whether_their_passwords_differ() {
        for (password_digest, differs) in [(10, false), (11, true)] {
            let dialler = Hello { password_digest, ..hello(1) };
            let acceptor = hello(2);
            let (mut a, mut b) = tokio::io::duplex(4096);
            let starts = Starts::default();
            let (answered, dialled) = tokio::join!(
                dial(&mut a, &dialler, &starts, acceptor.node),
                accept(&mut b, &acceptor, &starts, KeyState::Missing, |_| None, |_| String::new())
            );
            assert_eq!(dialler.password_digest != answered.unwrap().password_digest, differs);
            assert_eq!(acceptor.password_digest != dialled.unwrap().password_digest, differs);
        }
    }

    #[tokio::test]
    async fn the_last_release_is_refused_while_it_runs_below_the_floor() {
        let lagging = || Hello { version: 13, oldest: 12, ..hello(1) };
        assert!(meet(lagging(), hello(2), 2).await.1.contains("it runs at feature level 7"));
        assert!(meet(hello(2), lagging(), 1).await.0.contains("it runs at feature level 7"));
    }

    #[tokio::test]
    async fn election_timeouts_that_no_lease_outlives_connect() {
        for election_timeout in [267, 600] {
            let other = Hello { election_timeout, ..hello(1) };
            assert_eq!(meet(other, hello(2), 2).await, (String::new(), String::new()));
        }
    }

    #[tokio::test]
    async fn every_mismatch_is_refused_with_both_values_on_both_sides() {
        let cases = [
            (Hello { cluster: ClusterId([3; 16]), ..hello(1) }, "cluster id", "01".repeat(16), "03".repeat(16)),
            (
                Hello { version: 100, oldest: 99, ..hello(1) },
                "protocol version",
                format!("{} to {PROTOCOL_VERSION}", protocol_of(FLOOR_LEVEL)),
                "99 to 100".to_owned(),
            ),
            (
                Hello { version: 2, oldest: 0, ..hello(1) },
                "protocol version",
                format!("{} to {PROTOCOL_VERSION}", protocol_of(FLOOR_LEVEL)),
                "0 to 2".to_owned(),
            ),
            (Hello { settings_fingerprint: 80, ..hello(1) }, "settings fingerprint", "8".to_owned(), "80".to_owned()),
            (
                Hello { election_timeout: 601, ..hello(1) },
                "election-timeout-max-ms",
                "400".to_owned(),
                "601".to_owned(),
            ),
            (
                Hello { election_timeout: 266, ..hello(1) },
                "election-timeout-max-ms",
                "400".to_owned(),
                "266".to_owned(),
            ),
            (hello(9), "unknown node", String::new(), "09".repeat(20)),
            (hello(2), "dialled itself", String::new(), "02".repeat(20)),
        ];
        for (dialler, what, mine, theirs) in cases {
            let (dialled, accepted) = meet(dialler, hello(2), 2).await;
            assert!(accepted.contains(what) && accepted.contains(&mine) && accepted.contains(&theirs), "{accepted}");
            assert!(dialled.starts_with("refused by the peer") && dialled.contains(what), "{dialled}");
        }
    }

    #[tokio::test]
    async fn another_node_at_the_address_is_refused_by_the_dialler() {
        let (dialled, accepted) = meet(hello(1), hello(2), 3).await;
        assert!(dialled.contains("was dialled") && accepted.starts_with("refused by the peer"), "{dialled} {accepted}");
    }

    #[tokio::test]
    async fn strangers_and_damage_get_no_answer() {
        for bytes in [[0; HELLO_BYTES], {
            let mut damaged = hello(1).encode();
            damaged[30] ^= 1;
            damaged
        }] {
            let (mut a, mut b) = tokio::io::duplex(4096);
            a.write_all(&bytes).await.unwrap();
            assert!(matches!(
                accept(&mut b, &hello(2), &Starts::default(), KeyState::Missing, |_| None, |_| String::new()).await,
                Err(LinkError::Damaged(_))
            ));
            drop(b);
            assert_eq!(a.read(&mut [0; 8]).await.unwrap(), 0);
        }
    }
}
