//! Answers a standby's request on any node, so that the standby needs only one address.

use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use kvorum_config::SOURCE_ADDRESS_COUNT_MAX;
use kvorum_group::{Anchor, SupplyError};
use kvorum_protocol::slot::{SLOT_COUNT, SlotSet};
use kvorum_raft::Ask;
use kvorum_runtime::ledger::{Part, Reservation};
use kvorum_topology::{GroupId, Lineage, Login, NodeId, Pairing, Role, Topology};
use tokio::time::Instant;

use super::downloads::{Order, Supply};
use super::messages::{Answer, AnswerTrailer, Call, GroupCall, Label, Piece, Request, SourceRefusal};
use crate::plane::settings::SentinelMaster;

const REQUEST_BYTES_MAX: usize = 64 << 10;
const GATHER_TIME_MAX: Duration = Duration::from_millis(500);
/// The most bytes that `gather` joins, except for the first piece of an extract of entries.
const FETCHED_BYTES_MAX: usize = 2 << 20;
/// How many copies of an answer's bytes to reserve memory for: the joined pieces, the encoded answer and the reply.
const ANSWER_COPIES: u64 = 3;
const CALLS_AT_ONCE: usize = 8;
const PIECE_BYTES_MIN: usize = 1 << 10;
/// How long to wait for a replica's piece: long enough to read the largest entry from disk. A call ends sooner if its
/// group changes leader.
const WAIT_MAX: Duration = Duration::from_secs(8);

/// Calls the standby that has this lineage. Returns the reason if that fails.
type TryWayBack<'a> = &'a (dyn Fn(Login, Lineage) -> BoxFuture<'static, Option<String>> + Sync);

impl Supply {
    /// The reply to `STANDBY CALL`. `master` is the master that this node's Sentinel port would name to the caller.
    pub async fn answer(
        &self,
        request: &[u8],
        master: Option<SentinelMaster>,
        try_way_back: TryWayBack<'_>,
    ) -> Result<Vec<u8>, SourceRefusal> {
        let topology = self.replicas.newest_topology();
        if request.len() > REQUEST_BYTES_MAX {
            return Err(SourceRefusal::Damaged);
        }
        let Request { expected, call, trailer, .. } = Request::decode(request, topology.level())?;
        check(&topology, expected, &call)?;
        if let Some(lag_ms) = trailer.lag_ms {
            self.settings.spread_standby_lag(lag_ms).await;
        }
        let mut pieces = Vec::new();
        let mut way_back_trouble = None;
        match call {
            Call::Hello | Call::Definitions(_) => (),
            Call::Groups { ref calls, slots, bytes_max } => {
                if !topology.pairing().has_standby {
                    self.record(&|next| next.has_standby = next.source().is_none()).await?;
                }
                let bytes_max = (bytes_max.min(self.budget_bytes()) / calls.len().max(1)).max(PIECE_BYTES_MIN);
                let call_group = |&(group, call)| {
                    let anchor = trailer.anchors.iter().find(|(own, _)| *own == group).map(|(_, anchor)| *anchor);
                    self.call_group((group, call, anchor), slots, bytes_max)
                };
                let calls: Vec<_> = calls.iter().map(call_group).collect();
                pieces = stream::iter(calls).buffered(CALLS_AT_ONCE).collect().await;
            }
            Call::Fetch { rest, bytes_max } => {
                let bytes_max = bytes_max.clamp(PIECE_BYTES_MIN, self.budget_bytes());
                pieces.push(self.gather(rest.node, Order::Continue { id: rest.id, bytes_max }, None).await);
            }
            Call::Seal(promotion) if topology.pairing().role == Role::Sealed(promotion) => (),
            Call::Seal(promotion) => self.record(&|next| next.seal(promotion)).await?,
            Call::Lift(promotion) => self.record(&|next| next.lift(promotion)).await?,
            Call::GiveWay(promotion, ref source) => self.record(&|next| next.give_way(promotion, source)).await?,
            Call::Supersede(promotion) => self.record(&|next| next.supersede(promotion)).await?,
            Call::TryWayBack(ref login, lineage) => way_back_trouble = try_way_back(login.clone(), lineage).await,
        }
        // § Check again with the topology that the answer uses, so that its list of groups cannot reflect a reset that
        // the check has not seen.
        let topology = self.replicas.newest_topology();
        check(&topology, expected, &call)?;
        let definitions_version = topology.definitions_version();
        let role = &topology.pairing().role;
        if matches!(call, Call::GiveWay(..)) && *role == Role::Primary {
            return Err(SourceRefusal::Forced);
        }
        let promised_seal = role.seal();
        let has_news = matches!(call, Call::Definitions(known) if known < definitions_version);
        let answer = Answer {
            lineage: topology.lineage(),
            groups: topology.groups().keys().copied().collect(),
            next_group: topology.next_group(),
            seal: promised_seal.filter(|_| topology.is_read_only()),
            promised_seal,
            definitions_version,
            hashing: matches!(call, Call::Hello).then(|| topology.key_hashing()),
            definitions: has_news.then(|| Box::new(topology.definitions())),
            trailer: AnswerTrailer {
                level: topology.level(),
                anchors: pieces.iter().map(|piece| piece.as_ref().ok()?.anchor).collect(),
                settings: matches!(call, Call::Definitions(_)).then(|| self.settings.settings_for_standby()),
                way_back_trouble,
                sentinel_master: master.filter(|_| tells_master(&topology, &call)),
            },
            pieces,
        };
        Ok(answer.encode())
    }

    async fn record(&self, change: &(dyn Fn(&mut Pairing) + Sync)) -> Result<(), SourceRefusal> {
        let known = self.replicas.newest_topology();
        self.settings
            .change_pairing(known.pairing(), change)
            .await
            .map_err(|failure| SourceRefusal::Unconfirmed(failure.0))
    }

    /// Asks the group's leader, and the other replicas if the leader has purged the entries or lacks memory. § Entries
    /// count as purged only if no replica has them: the leader may be a new replica.
    async fn call_group(
        &self,
        (group, call, anchor): (GroupId, GroupCall, Option<Anchor>),
        slots: SlotSet,
        bytes_max: usize,
    ) -> Result<Piece, SupplyError> {
        let order = Order::Begin { group, call, slots, bytes_max };
        let mut changes = self.routes.changes();
        let present_leader = || self.routes.leader_of_group(group).unwrap_or(self.replicas.node());
        let leader = present_leader();
        let is_replaced = async { while changes.changed().await.is_ok() && present_leader() == leader {} };
        let answer = tokio::select! {
            biased;
            answer = self.gather(leader, order, anchor) => answer,
            () = is_replaced => Err(SupplyError::Unavailable),
        };
        let (Err(mut error @ (SupplyError::Purged | SupplyError::Memory)), GroupCall::Entries(_)) =
            (answer.as_ref().map_err(|error| *error), call)
        else {
            return answer;
        };
        let topology = self.replicas.newest_topology();
        let reachable = self.peers.reachable();
        let homes: Vec<_> = topology.group(group).into_iter().flat_map(|info| info.homes()).collect();
        for node in homes.into_iter().filter(|node| *node != leader && reachable.contains(node)) {
            match self.gather(node, order, anchor).await {
                Ok(piece) if !piece.bytes.is_empty() => return Ok(piece),
                Err(SupplyError::Memory) => error = SupplyError::Memory,
                Ok(_) | Err(_) => (),
            }
        }
        Err(error)
    }

    /// Fetches pieces from `node` and joins them up to the order's size, because round trips to the standby are slow.
    async fn gather(&self, node: NodeId, order: Order, known: Option<Anchor>) -> Result<Piece, SupplyError> {
        let (Order::Begin { bytes_max, .. } | Order::Continue { bytes_max, .. }) = order;
        let began = Instant::now();
        let Piece { label, bytes, mut rest, anchor } = self.order_from(node, order, known).await?;
        let bytes_max = match label {
            // Allow some excess, because an extract includes the entry that crosses its size limit.
            Label::Entries { total_bytes, .. } => total_bytes.min(bytes_max + bytes_max / 2),
            Label::Track(_) | Label::Copy(_) | Label::Continued | Label::Sizes(_) | Label::Proved | Label::Clock(_) => {
                bytes_max.min(FETCHED_BYTES_MAX)
            }
        };
        let mut reservation = Reservation::new(self.replicas.ledger(), Part::Transfers);
        if rest.is_none() || bytes.len() >= bytes_max || !reservation.try_resize(ANSWER_COPIES * bytes_max as u64) {
            return Ok(Piece { label, bytes, rest, anchor });
        }
        let mut bytes = Vec::from(bytes);
        bytes.reserve_exact(bytes_max - bytes.len());
        while let Some(id) =
            rest.map(|rest| rest.id).filter(|_| bytes.len() < bytes_max && began.elapsed() < GATHER_TIME_MAX)
        {
            let next = self.order_from(node, Order::Continue { id, bytes_max: bytes_max - bytes.len() }, None).await?;
            bytes.extend_from_slice(&next.bytes);
            rest = next.rest;
        }
        Ok(Piece { label, bytes: bytes.into(), rest, anchor })
    }

    async fn order_from(&self, node: NodeId, order: Order, known: Option<Anchor>) -> Result<Piece, SupplyError> {
        let answer = if node == self.replicas.node() {
            tokio::time::timeout(WAIT_MAX, Box::pin(self.fill(order, known))).await.ok()
        } else {
            let body = postcard::to_vec(&(order, known)).expect("numbers encode");
            let answer = self.peers.ask(node, Ask::Supply, &body, WAIT_MAX).await;
            let answer = answer.ok().and_then(|answer| postcard::from_bytes::<(Result<Piece, _>, _)>(&answer).ok());
            answer.map(|(piece, anchor)| piece.map(|piece| Piece { anchor, ..piece }))
        };
        answer.unwrap_or(Err(SupplyError::Unavailable))
    }
}

/// Whether the answer has the master of this node's Sentinel port. § A sealed source tells none, even if its own port
/// names one because of `sentinel-standby-as-master`.
fn tells_master(topology: &Topology, call: &Call) -> bool {
    matches!(call, Call::Definitions(_)) && topology.pairing().role == Role::Primary
}

/// Validates a request. § If this is the wrong cluster, its era is too low or a group was reset, the request is
/// refused. That stops the standby's link, and never empties the standby.
fn check(topology: &Topology, expected: Option<Lineage>, call: &Call) -> Result<(), SourceRefusal> {
    let own = topology.lineage();
    let expected = expected.or(matches!(call, Call::Hello).then_some(own)).ok_or(SourceRefusal::Damaged)?;
    let is_sound = match call {
        Call::Groups { calls, .. } => calls.len() <= SLOT_COUNT && calls.is_sorted_by(|one, next| one.0 < next.0),
        Call::GiveWay(_, source) => !source.login.addresses.is_empty(),
        Call::TryWayBack(login, _) => (1..=SOURCE_ADDRESS_COUNT_MAX).contains(&login.addresses.len()),
        Call::Hello
        | Call::Definitions(_)
        | Call::Fetch { .. }
        | Call::Seal(_)
        | Call::Lift(_)
        | Call::Supersede(_) => true,
    };
    Err(if !is_sound {
        SourceRefusal::Damaged
    } else if own.cluster != expected.cluster {
        SourceRefusal::OtherCluster { own: own.cluster, expected: expected.cluster }
    } else if matches!(call, Call::Lift(_) | Call::GiveWay(..)) {
        return Ok(());
    } else if topology.pairing().source().is_some() {
        SourceRefusal::Standby
    } else if own.era < expected.era {
        SourceRefusal::LowerEra { own: own.era, expected: expected.era }
    } else if own.reset_count != expected.reset_count {
        SourceRefusal::Reset
    } else {
        return Ok(());
    })
}
