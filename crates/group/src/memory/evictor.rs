//! A leader's evictions: picks victims, encodes them as ops, and counts what is proposed but not yet applied.
//!
//! § Nothing is removed here. The leader only picks the victims, and each replica removes them when it applies the ops.

use std::collections::VecDeque;
use std::sync::Arc;

use kvorum_command::{eviction_code, plan_eviction};
use kvorum_keyspace::{KeyAddress, Picker};
use kvorum_protocol::Protocol;
use kvorum_runtime::clock::Boottime;

use crate::memory::accounts::{Account, MemoryAccounts};
use crate::memory::shares::Demand;
use crate::proposal::Chunk;

#[derive(Debug)]
pub struct Evictor {
    pub memory: Arc<MemoryAccounts>,
    pub account: Arc<Account>,
    picker: Picker,
    /// One element for each entry in flight, oldest first.
    in_flight: VecDeque<InFlight>,
}

/// The evictions for one entry.
#[derive(Debug, Default)]
pub struct Evictions {
    /// `None` if there are no victims.
    pub chunk: Option<Chunk>,
    /// The victims' current size, with their share of the search indexes.
    pub bytes: u64,
    victims: Box<[KeyAddress]>,
}

#[derive(Debug)]
struct InFlight {
    /// The bytes that the entry's writes may add, less the size of its victims.
    growth_bytes: i64,
    victims: Box<[KeyAddress]>,
}

impl Evictor {
    pub fn new(memory: Arc<MemoryAccounts>, account: Arc<Account>) -> Self {
        Self { memory, account, picker: Picker::default(), in_flight: VecDeque::new() }
    }

    /// What the nodes demand of this group once the entries in flight are applied and `growth_bytes` more are added.
    /// `entries` is the number of this leadership's entries that are still in flight.
    pub fn demand(&mut self, entries: usize, growth_bytes: u64) -> Demand {
        for ended in self.in_flight.drain(..self.in_flight.len().saturating_sub(entries)) {
            self.picker.release(&ended.victims);
        }
        let in_flight: i64 = self.in_flight.iter().map(|entry| entry.growth_bytes).sum();
        self.memory.demand(self.account.state.id, in_flight.saturating_add_unsigned(growth_bytes))
    }

    /// Picks about `bytes` of victims, or fewer if one step finds no more. The result must be passed to `proposed`.
    pub fn pick(&mut self, bytes: u64) -> Evictions {
        let state = &self.account.state;
        if bytes == 0 {
            return Evictions::default();
        }
        let (Some(policy), list) = self.memory.policy_and_list() else { return Evictions::default() };
        self.picker.set_list(&list);
        let clock = state.clock.now(Boottime::now()).max(state.stamp());
        let scale = state.index_footprint.victim_scale();
        let victims = self.picker.pick(&state.keyspace, policy, clock, scale.down(bytes));
        if victims.is_empty() {
            return Evictions::default();
        }
        let mut chunk = Chunk::new(Protocol::Resp2);
        chunk.eviction_token = Some(self.account.eviction_token.clone());
        for victim in &victims {
            let code = eviction_code(policy, &list, victim.address.database);
            chunk.database = victim.address.database;
            chunk.push_silent(code, victim.address.key_slot, |op| plan_eviction(victim, op));
        }
        Evictions {
            chunk: Some(chunk),
            bytes: scale.up(victims.iter().map(|victim| victim.bytes).sum()),
            victims: victims.iter().map(|victim| victim.address).collect(),
        }
    }

    /// Notes an entry with these evictions, and with writes that may add `growth_bytes`.
    pub fn proposed(&mut self, evictions: Evictions, growth_bytes: u64) {
        let growth_bytes = 0i64.saturating_add_unsigned(growth_bytes).saturating_sub_unsigned(evictions.bytes);
        self.in_flight.push_back(InFlight { growth_bytes, victims: evictions.victims });
    }
}
