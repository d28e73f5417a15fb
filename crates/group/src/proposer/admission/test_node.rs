//! An `Admission` without a Raft node or peers, for the tests of this folder. It never reads the machine's memory.

use std::sync::Arc;

use kvorum_command::OpCode;
use kvorum_command::op::OpWriter;
use kvorum_config::{ByteSize, Config, ConfigTable};
use kvorum_keyspace::{HashSecret, Keyspace};
use kvorum_protocol::Protocol;
use kvorum_protocol::slot::KeySlot;
use kvorum_raft::Space;
use kvorum_runtime::ledger::{Part, Reservation};
use kvorum_topology::{GroupId, ReplicaId};
use tokio::sync::{oneshot, watch};

use crate::memory::{Evictor, MemoryAccounts};
use crate::proposal::{Chunk, ChunkOutcome, Submission};
use crate::proposer::admission::Admission;
use crate::state_machine::GroupState;

pub const MB: u64 = 1 << 20;

/// The leader of one empty group.
pub struct TestNode {
    pub admission: Admission,
    pub leads: watch::Sender<bool>,
    /// The outcomes of the submissions, by their numbers. Dropping an outcome abandons its submission.
    pub outcomes: Vec<oneshot::Receiver<ChunkOutcome>>,
    taken: Reservation,
}

impl TestNode {
    /// A node without eviction and with a limit of 1 GiB. Its working memory is 88 MiB, and a write that waits can get
    /// up to 976 MiB.
    pub fn store() -> Self {
        Self::new(1024 * MB, "noeviction")
    }

    pub fn new(limit_bytes: u64, policy: &str) -> Self {
        let parameters = ConfigTable::new(&Config { memory_limit: ByteSize(limit_bytes), ..Config::default() });
        parameters.set(&[("maxmemory-policy", policy)]).expect("the test names a policy");
        let memory = Arc::new(MemoryAccounts::new(Arc::new(parameters)));
        let state = Arc::new(GroupState::new(GroupId(1), ReplicaId(1), 7, Keyspace::new(HashSecret([1; 4])), None));
        let (leads, is_leader) = watch::channel(true);
        let account = memory.open_account(state.clone(), is_leader);
        let taken = Reservation::new(&memory.ledger, Part::Clients);
        let admission = Admission::new(state, Evictor::new(memory, account), Arc::new(Space::new(Arc::default())));
        Self { admission, leads, outcomes: Vec::new(), taken }
    }

    /// Reserves all free memory except `bytes`. The capacity does not change, so a write may wait for that memory.
    pub fn leave_free(&mut self, bytes: u64) {
        self.taken.record(0);
        let free_bytes = self.admission.evictor.memory.ledger.measure().free_bytes;
        self.taken.record(u64::try_from(free_bytes).expect("the node is empty") - bytes);
    }

    /// A client's chunk with one short op for each code. Submissions are numbered from 0, in `chunk.follows`.
    pub fn submission(&mut self, codes: &[OpCode]) -> Submission {
        let mut chunk = Chunk::new(Protocol::Resp2);
        for code in codes {
            let plan = |op: &mut OpWriter<'_>| {
                op.bytes(b"key");
                op.bytes(b"value");
                Ok(())
            };
            chunk.push_op(*code, KeySlot::of_key(b"key"), 0, plan).expect("the op is of the first feature level");
        }
        chunk.follows = Some(self.outcomes.len() as u64);
        let (sender, outcome) = oneshot::channel();
        self.outcomes.push(outcome);
        Submission::new(chunk, sender)
    }
}
