//! Where a mixed batch has to end so that blocked clients are served.
//!
//! Their attempts come behind all requests of an entry. § No request may take an element that a blocked client was
//! waiting for. So the batch ends between a plain command and a script or transaction if the earlier has written an
//! awaited key and the later uses it.

use std::collections::BTreeSet;

use kvorum_command::keys_of;
use kvorum_group::{Evaluation, Group};

use crate::execute::evaluate::request::{EvaluationBatch, Request};

pub struct WaitersTurn {
    /// The first request that differs in kind from the one before it.
    mixed_from: usize,
    /// The awaited keys that plain writes have named so far.
    fed: BTreeSet<Vec<u8>>,
}

impl WaitersTurn {
    /// `None` if the batch need not end anywhere for that.
    pub fn of(batch: &EvaluationBatch, group: &Group) -> Option<Self> {
        let mixed_from = group.has_waiters().then(|| batch.first_change_of_kind())??;
        Some(Self { mixed_from, fed: BTreeSet::new() })
    }

    /// To be called before each request in turn.
    pub fn comes_before(
        &mut self,
        index: usize,
        request: &Request,
        group: &Group,
        evaluation: &Evaluation<'_>,
    ) -> bool {
        if !request.is_plain() {
            return request.names_any(|key| self.fed.contains(key));
        }
        let args = request.commands()[0].args.args();
        let awaited = || keys_of(request.row, &args).filter(|key| group.is_awaited(key));
        if index >= self.mixed_from && awaited().any(|key| evaluation.may_have_written(key) && !self.fed.contains(key))
        {
            return true;
        }
        if request.may_write() {
            self.fed.extend(awaited().map(<[u8]>::to_vec));
        }
        false
    }

    /// Whether they come before a script that uses this key without declaring it.
    pub fn comes_before_use_of(&self, key: &[u8]) -> bool {
        self.fed.contains(key)
    }
}
