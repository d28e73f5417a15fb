//! After a forced promotion, the meta leader calls the old source until that cluster refuses writes.
//!
//! The old sources are recorded in the meta group (`topology/old_sources.rs`), so the attempts continue through
//! restarts and failovers. Each address has its own attempts, because an address may be silent or lead elsewhere.
//!
//! § Only the cluster with the source's id is changed, and only while its era is earlier than the promotion's. An
//! attempt therefore begins with a `Hello`, which changes nothing, and each later call names the cluster that it means.
//!
//! A source below the level of `Feature::Supersession` is sealed instead, as for a planned promotion. § It is never
//! told to give way, so it too follows only after `follow --discard`, with a full copy.

use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::join_all;
use kvorum_protocol::slot::SlotSet;
use kvorum_raft::known_level;
use kvorum_topology::{Address, ClusterId, Lineage, Login, MetaOp, OldSource, Promotion};

use super::error::LinkError;
use super::source::{Caller, Site};
use crate::plane::{Answer, Call, GroupCall, Label, OldSourceTrouble, Piece, Request, RequestTrailer, SourceRefusal};

const LEADERSHIP_POLL: Duration = Duration::from_millis(100);
/// A source that has returned takes writes for up to this long, plus the time that connecting takes.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The pause at an address whose server is not the one to stop. Refused logins would otherwise flood its ACL log.
const STRANGER_PAUSE: Duration = Duration::from_secs(2);

/// Why the old source is not known to refuse writes.
#[derive(Debug, thiserror::Error)]
enum StopError {
    #[error(transparent)]
    Link(#[from] LinkError),
    #[error("{address} is in cluster {found} now, which is left alone")]
    OtherCluster { address: Login, found: ClusterId },
    #[error(
        "it was promoted too, in era {0}, and is left alone; run `kvorum cluster follow --discard` at one of the two"
    )]
    Promoted(u64),
    #[error("it is sealed for another standby, which may let it take writes again")]
    SealedForOther,
    #[error("not all of its groups refuse writes yet")]
    Unsettled,
}

/// The attempts at one address of an old source.
struct Attempts<'a> {
    site: &'a Site,
    old: &'a OldSource,
    /// The old source's login, with only this address.
    login: Login,
    caller: Caller,
}

/// Runs until aborted. It wakes only for new topologies as long as the cluster has no old source.
pub(super) async fn stop_old_sources(site: &Site) -> Infallible {
    let mut topologies = site.control.replicas.newest_topologies();
    loop {
        let old_sources = site.topology().old_sources().to_vec();
        if old_sources.is_empty() {
            // The sender lives as long as `site`.
            let _ = topologies.changed().await;
        } else if site.control.meta.leads() {
            let is_over = async {
                while site.control.meta.leads() && site.topology().old_sources() == old_sources {
                    let _ = tokio::time::timeout(LEADERSHIP_POLL, topologies.changed()).await;
                }
            };
            let mut attempts = Vec::new();
            for old in &old_sources {
                attempts.extend(old.at.login.addresses.iter().map(|address| Box::pin(keep_trying(site, old, address))));
            }
            tokio::select! {
                biased;
                () = is_over => (),
                _ = join_all(attempts) => unreachable!("a login has an address, and attempts never end"),
            }
            site.control.settings.clear_old_source_troubles();
        } else {
            tokio::time::sleep(LEADERSHIP_POLL).await;
        }
    }
}

/// Runs until it is dropped, which happens once the old source has left the topology.
async fn keep_trying(site: &Site, old: &OldSource, address: &Address) -> Infallible {
    let login = Login { addresses: vec![address.clone()], ..old.at.login.clone() };
    let mut attempts = Attempts { site, old, login, caller: Caller::default() };
    loop {
        let mut pause = RETRY_PAUSE;
        if let Err(error) = attempts.stop_and_record().await {
            if matches!(
                error,
                StopError::OtherCluster { .. } | StopError::Link(LinkError::Login { .. } | LinkError::NotKvorum(_))
            ) {
                pause = STRANGER_PAUSE;
            }
            let is_unreachable = matches!(error, StopError::Link(LinkError::Unreachable { .. }));
            let trouble = OldSourceTrouble { is_unreachable, text: error.to_string() };
            site.control.settings.note_old_source_trouble(old, address, trouble);
        }
        tokio::time::sleep(pause).await;
    }
}

impl Attempts<'_> {
    async fn stop_and_record(&mut self) -> Result<(), StopError> {
        Box::pin(self.stop()).await?;
        tracing::info!(source = %self.old.at.login, "the old source refuses writes");
        let op = MetaOp::ForgetOldSource { promotion: self.old.promotion };
        Ok(self.site.control.meta.propose_anywhere(&op).await.map_err(LinkError::from)?)
    }

    /// Succeeds if the old source refuses writes until an operator says otherwise.
    async fn stop(&mut self) -> Result<(), StopError> {
        let Some(hello) = self.greet().await? else { return Ok(()) };
        let promotion = self.old.promotion;
        let lineage = hello.lineage;
        if lineage.era >= promotion.era {
            // § A seal does not compare eras, so it may have arrived just after the source's own promotion.
            if hello.promised_seal == Some(promotion.id) {
                self.call(Some(lineage), Call::Lift(promotion.id)).await?;
            }
            return Err(StopError::Promoted(lineage.era));
        }
        let can_be_superseded = hello.level() >= Call::Supersede(promotion).level();
        let call = if can_be_superseded { Call::Supersede(promotion) } else { Call::Seal(promotion.id) };
        let answer = self.call(Some(lineage), call).await?;
        match answer.promised_seal {
            _ if answer.lineage.era >= promotion.era => Err(StopError::Promoted(answer.lineage.era)),
            // Another standby may have superseded the source first.
            Some(seal) if can_be_superseded || seal == promotion.id => self.confirm(&answer, seal).await,
            Some(_) => Err(StopError::SealedForOther),
            None => Err(StopError::Unsettled),
        }
    }

    /// The old source's answer to `Hello`, or `None` if it has become a standby.
    async fn greet(&mut self) -> Result<Option<Answer>, StopError> {
        let known = self.old.at.lineage;
        // A request with the known lineage would be refused if a group of the source has been reset since.
        let hello = match self.call(None, Call::Hello).await {
            // Only a request with a lineage shows whether this standby is the old source.
            Err(error) if error.is_refusal(&SourceRefusal::Standby) => self.call(Some(known), Call::Hello).await,
            hello => hello,
        };
        match hello {
            Ok(hello) if hello.lineage.cluster == known.cluster => Ok(Some(hello)),
            Ok(hello) => Err(StopError::OtherCluster { address: self.login.clone(), found: hello.lineage.cluster }),
            Err(error) if error.is_refusal(&SourceRefusal::Standby) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// § The source counts as stopped only when each of its groups has logged the seal. A group whose leader is cut off
    /// from the meta group still takes writes.
    async fn confirm(&mut self, source: &Answer, seal: Promotion) -> Result<(), StopError> {
        let calls = source.groups.iter().map(|group| (*group, GroupCall::Present)).collect();
        let call = Call::Groups { calls, slots: SlotSet::default(), bytes_max: 0 };
        let pieces = self.call(Some(source.lineage), call).await?.pieces;
        let is_sealed = |piece: &&Piece| matches!(&piece.label, Label::Track(track) if track.seal == Some(seal));
        let sealed_count = pieces.iter().flatten().filter(is_sealed).count();
        if sealed_count == source.groups.len() { Ok(()) } else { Err(StopError::Unsettled) }
    }

    async fn call(&mut self, expected: Option<Lineage>, call: Call) -> Result<Answer, LinkError> {
        let request = Request { level: known_level(), expected, call, trailer: RequestTrailer::default() };
        Box::pin(self.caller.call(&self.site.dial, &self.login, &request)).await
    }
}
