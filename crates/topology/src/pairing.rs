//! The meta group's record of a cluster's role as a source or a standby. `standby/mod.rs` has the overview.
//!
//! ```text
//! source:   Primary ── seal ──> Sealed ── give_way ──> Standby
//!              ^─────── lift ─────┘
//! standby:  Standby ── Task::Seal ──> Primary, with Task::GiveWay
//!              ^── Task::Lift ──┘
//! by force: Primary or Sealed ── supersede ──> Superseded ── copy ──> Standby
//! ```
//!
//! § The standby's meta group alone decides whether a promotion is committed or cancelled, and the source stays
//! *sealed* (refuses writes) until it learns the decision. So the two clusters never take writes at the same time.
//!
//! A forced promotion does not wait for the source. The promoted cluster *supersedes* the source when it reaches it
//! (`old_sources.rs`).

use std::fmt;
use std::sync::Arc;

use kvorum_runtime::feature::{FLOOR_LEVEL, Feature, Formerly};
use serde::{Deserialize, Serialize};

use super::ids::ClusterId;
use super::meta::{MetaError, MetaOutcome};
use super::topology::{Address, Topology};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pairing {
    /// § A new record is accepted only if its version is one higher than the current version. 0 until the cluster has a
    /// standby or is a standby.
    pub version: u64,
    /// Incremented at each change of role. Every group then records the new role in its own log.
    pub generation: u64,
    pub role: Role,
    /// Rises with each promotion.
    pub era: u64,
    /// How many groups have been reset, and so lost their keys, since the cluster first became part of a pair, or
    /// reached feature level 8.
    pub(crate) reset_count: u64,
    pub has_standby: bool,
    /// The data has not changed since this cluster was sealed, so it can replicate from its promoted standby without a
    /// full copy.
    pub is_as_sealed: bool,
    pub remote_task: Option<RemoteTask>,
    /// The version of the source's definitions that this standby has.
    pub definitions_version: u64,
    pub(super) users_version: u64,
    /// The users that were copied from the source, and are deleted if the source no longer has them. `None` means all
    /// users, as on a former source.
    pub(super) copied_users: Option<Vec<Vec<u8>>>,
    /// The last promotion for which a seal or lift was recorded. § Keeps a delayed request from sealing the cluster
    /// again.
    last_promotion: Option<Promotion>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    #[default]
    Primary,
    Sealed(Promotion),
    Standby(Counterpart),
    /// A standby was promoted by force. The cluster refuses writes and keeps its keys, until an operator decides.
    Superseded(ForcedPromotion),
}

/// One attempt at a promotion. Later attempts of a standby have higher numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promotion {
    pub of: ClusterId,
    pub number: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForcedPromotion {
    pub id: Promotion,
    /// The era that the promotion has begun.
    pub era: u64,
}

/// The other cluster of a pair.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counterpart {
    pub login: Login,
    pub lineage: Lineage,
}

/// Names the history that a cluster's data comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    pub cluster: ClusterId,
    pub era: u64,
    pub reset_count: u64,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Login {
    /// Client addresses, which are tried in turn. Never empty.
    pub addresses: Vec<Address>,
    pub user: Option<String>,
    pub password: Option<String>,
    pub has_tls: bool,
}

/// A step of a promotion that the meta leader still has to carry out at the other cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoteTask {
    pub at: Counterpart,
    pub promotion: Promotion,
    pub task: Task,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Task {
    /// Make the source refuse writes. Holds the login with which the source will later replicate from this cluster.
    Seal(Login),
    /// The promotion is cancelled: let the source take writes again.
    Lift,
    /// The promotion is committed: make the old source a standby of this cluster, which the `Counterpart` describes.
    GiveWay(Counterpart),
}

impl Role {
    /// The promotion that a source's groups log as the reason to refuse writes.
    pub fn seal(&self) -> Option<Promotion> {
        match self {
            Self::Sealed(promotion) => Some(*promotion),
            Self::Superseded(promotion) => Some(promotion.id),
            Self::Primary | Self::Standby(_) => None,
        }
    }

    pub(super) fn level(&self) -> u16 {
        if matches!(self, Self::Superseded(_)) { Feature::Supersession.level() } else { FLOOR_LEVEL }
    }
}

impl Pairing {
    pub fn source(&self) -> Option<&Counterpart> {
        if let Role::Standby(source) = &self.role { Some(source) } else { None }
    }

    /// The planned promotion that is neither committed nor cancelled.
    pub fn open_promotion(&self) -> Option<Promotion> {
        self.remote_task
            .as_ref()
            .filter(|remote_task| matches!(remote_task.task, Task::Seal(_)))
            .map(|remote_task| remote_task.promotion)
    }

    /// Makes this cluster a standby of `source`, starting with a full copy.
    pub fn copy(&mut self, source: &Counterpart) {
        self.follow(source);
        self.is_as_sealed = false;
    }

    pub fn promote(&mut self, era: u64) {
        self.era = era;
        self.remote_task = None;
        self.take_role(Role::Primary);
    }

    pub fn seal(&mut self, promotion: Promotion) {
        let is_free = match self.role {
            Role::Primary => true,
            Role::Sealed(other) => other.of == promotion.of,
            Role::Standby(_) | Role::Superseded(_) => false,
        };
        if is_free && !self.has_seen(promotion) {
            self.last_promotion = Some(promotion);
            self.is_as_sealed = true;
            self.take_role(Role::Sealed(promotion));
        }
    }

    pub fn lift(&mut self, promotion: Promotion) {
        if matches!(self.role, Role::Sealed(own) if own.of == promotion.of && own.number <= promotion.number) {
            self.take_role(Role::Primary);
        }
        if self.role == Role::Primary && !self.has_seen(promotion) {
            self.last_promotion = Some(promotion);
        }
    }

    /// Makes a source refuse writes for good, § unless its own era is as late as the promotion's.
    pub fn supersede(&mut self, promotion: ForcedPromotion) {
        match &mut self.role {
            Role::Primary | Role::Sealed(_) if self.era < promotion.era => {
                // § This cluster may have writes that the promoted one lacks, so it can follow only after a full copy.
                self.is_as_sealed = false;
                self.take_role(Role::Superseded(promotion));
            }
            Role::Superseded(known) => known.era = known.era.max(promotion.era),
            Role::Primary | Role::Sealed(_) | Role::Standby(_) => (),
        }
    }

    /// Makes this cluster a standby of `source`, the new primary, if it is sealed for the committed `promotion`.
    pub fn give_way(&mut self, promotion: Promotion, source: &Counterpart) {
        if self.role == Role::Sealed(promotion) {
            self.follow(source);
        }
    }

    fn follow(&mut self, source: &Counterpart) {
        self.era = source.lineage.era;
        self.has_standby = false;
        self.remote_task = None;
        self.definitions_version = 0;
        self.users_version = 0;
        if self.source().is_none() {
            self.copied_users = (self.version == 0).then(Vec::new);
        }
        self.take_role(Role::Standby(source.clone()));
    }

    fn has_seen(&self, promotion: Promotion) -> bool {
        self.last_promotion.is_some_and(|last| last.of == promotion.of && last.number >= promotion.number)
    }

    fn take_role(&mut self, role: Role) {
        self.role = role;
        self.generation += 1;
    }
}

impl Topology {
    pub fn pairing(&self) -> &Pairing {
        &self.pairing
    }

    pub fn lineage(&self) -> Lineage {
        Lineage { cluster: self.cluster_id, era: self.pairing.era, reset_count: self.pairing.reset_count }
    }

    pub fn is_primary(&self) -> bool {
        self.pairing.role == Role::Primary
    }

    /// Whether a role that refuses writes is in effect. § Only a primary starts slot moves, and another
    /// role takes effect only when the last move has ended.
    pub fn is_read_only(&self) -> bool {
        !self.is_primary() && self.moves.is_empty()
    }

    /// Whether no slot may begin to move, and the number of groups stays as it is.
    pub fn keeps_shape(&self) -> bool {
        self.follows_streams() || !self.is_primary()
    }

    /// Replaces the pairing record by `next`. Proposing an equal record changes nothing, and proves to the proposer
    /// that its record is current.
    pub(super) fn pair(&mut self, next: &Pairing) -> Result<MetaOutcome, MetaError> {
        if *next == *self.pairing {
            return Ok(MetaOutcome::Unchanged);
        } else if next.version != self.pairing.version + 1 {
            return Err(MetaError::FollowOutdated);
        } else if next.role != Role::Primary && self.follows_streams() {
            return Err(MetaError::Following);
        }
        if next.generation != self.pairing.generation {
            self.source_settings = Arc::default();
        }
        match &next.role {
            // § A cluster must never stop the writes of the source that it follows.
            Role::Standby(source) => {
                self.forget_old_sources(&|old| old.at.lineage.cluster == source.lineage.cluster);
            }
            // Every write is lost until the last move has ended, so no further slot is copied.
            Role::Superseded(_) => {
                for id in Vec::from_iter(self.moves.keys().copied()) {
                    // A committed move cannot be aborted, and is about to end.
                    let _ = self.abort_move(id, false);
                }
            }
            Role::Primary | Role::Sealed(_) => (),
        }
        self.pairing = Arc::new(next.clone());
        Ok(MetaOutcome::Changed)
    }

    /// Records that a group was reset. § Raising the version also rejects a concurrent promotion that relied on the
    /// group's data.
    pub(super) fn count_reset(&mut self) {
        if self.pairing.version > 0 {
            let Pairing { version, reset_count, is_as_sealed, .. } = Arc::make_mut(&mut self.pairing);
            *version += 1;
            *reset_count += 1;
            *is_as_sealed = false;
        } else if !Formerly::UnprovenHistory.holds_at(self.level) {
            // § A source in memory may have gone back to a directory that is older than its standby.
            Arc::make_mut(&mut self.pairing).reset_count += 1;
        }
    }

    /// Describes the change of role since `before`, for the event log. `None` if the role is the same.
    pub(super) fn role_changed(&self, before: &Self) -> Option<String> {
        (self.pairing.generation != before.pairing.generation).then(|| match &self.pairing.role {
            Role::Primary => format!("the cluster takes writes, in era {}", self.pairing.era),
            Role::Sealed(_) => "the cluster is sealed for the promotion of its standby".to_owned(),
            Role::Standby(source) => format!("the cluster is a standby of {}", source.login),
            Role::Superseded(_) => "the cluster refuses writes, because its standby was promoted by force".to_owned(),
        })
    }
}

/// § Shows only the addresses, never the password.
impl fmt::Display for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.addresses.iter().map(Address::to_string).collect::<Vec<_>>().join(","))
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Login({self})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_requests_neither_seal_nor_lift() {
        let [first, second] = [1, 2].map(|number| Promotion { of: ClusterId([1; 16]), number });
        let mut pairing = Pairing::default();
        pairing.lift(first);
        pairing.seal(first);
        assert_eq!(pairing.role, Role::Primary);
        pairing.seal(second);
        pairing.lift(first);
        let foreign = Promotion { of: ClusterId([2; 16]), number: 9 };
        pairing.seal(foreign);
        pairing.lift(foreign);
        assert_eq!(pairing.role, Role::Sealed(second));
        pairing.lift(second);
        pairing.seal(second);
        assert_eq!(pairing.role, Role::Primary);
    }

    #[test]
    fn only_a_later_era_supersedes_a_source_and_no_step_of_a_planned_promotion_undoes_that() {
        let id = Promotion { of: ClusterId([1; 16]), number: 1 };
        let mut pairing = Pairing { era: 3, ..Pairing::default() };
        pairing.supersede(ForcedPromotion { id, era: 3 });
        assert_eq!(pairing.role, Role::Primary);
        pairing.seal(id);
        pairing.supersede(ForcedPromotion { id, era: 4 });
        let superseded = pairing.clone();
        assert_eq!((&pairing.role, pairing.is_as_sealed), (&Role::Superseded(ForcedPromotion { id, era: 4 }), false));

        let login = Login { addresses: Vec::new(), user: None, password: None, has_tls: false };
        pairing.lift(id);
        pairing.seal(Promotion { number: 2, ..id });
        pairing.give_way(id, &Counterpart { login, lineage: Lineage { cluster: id.of, era: 4, reset_count: 0 } });
        assert_eq!(pairing, superseded);
    }
}
