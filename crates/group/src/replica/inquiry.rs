//! A replica's answers to a node that forwards calls (an origin): the floor for its next calls, and the outcome of an
//! earlier call (`group/outcomes/`).

use kvorum_runtime::planted::{self, Bug};

use crate::outcomes::{CallTicket, Finding, Floor, ballot_of};
use crate::proposal::ChunkOutcome;
use crate::replica::handle::{Group, chunk_without_effect};

impl Group {
    /// The floor for calls that are sent from now on. `None` unless this replica has proposed the last entry that it
    /// has applied.
    pub fn floor(&self) -> Option<Floor> {
        let applied = self.state.applied_id()?;
        let ballot = ballot_of(applied.leader_id);
        (ballot.replica == self.replica()).then_some(Floor { ballot, index: applied.index })
    }

    /// Raises the floor of a call that was already sent, and returns whether it rose. § The floor rises only to an
    /// index up to which the call certainly has no outcome.
    pub fn raise_floor(&self, ticket: &mut CallTicket) -> bool {
        let index = self.applied_index();
        let rises = index > ticket.floor.index && self.state.outcomes.find(ticket) == Finding::NotDone;
        if rises {
            ticket.floor.index = index;
        }
        rises
    }

    /// Looks up the outcome of a call. § A missing outcome is final only once the call can no longer be applied. That
    /// holds on any replica that has applied an entry of a later ballot, and on the call's own leader once it has shut
    /// the call out.
    pub async fn inquire(&self, ticket: &CallTicket) -> Finding {
        let is_over = self.state.applied_id().is_some_and(|applied| ballot_of(applied.leader_id) > ticket.floor.ballot);
        match self.state.outcomes.find(ticket) {
            found if is_over || matches!(found, Finding::Logged(_)) => found,
            _ if self.shut_out(ticket).await => self.state.outcomes.find(ticket),
            _ => Finding::Undecided,
        }
    }

    /// Fences the call off, then commits an entry after all chunks that have already passed the proposer's fence check.
    /// False if this replica does not lead under the call's ballot.
    async fn shut_out(&self, ticket: &CallTicket) -> bool {
        if self.floor().is_none_or(|own| own.ballot != ticket.floor.ballot) || !self.confirms_leadership().await {
            return false;
        }
        if planted::is(Bug::CallIsNotFenced) {
            return true;
        }
        self.state.fences.add(ticket.id, self.applied_index());
        matches!(self.submit(chunk_without_effect()).await, ChunkOutcome::Replied { .. })
    }
}
