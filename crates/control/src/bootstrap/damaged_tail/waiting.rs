//! The wait of a node in doubt for the other voters' answers.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use kvorum_raft::{Membership, NodeFile, NodeRecord, Recovered, Suspicion, replace_file};
use kvorum_runtime::feature::FLOOR_LEVEL;
use kvorum_topology::{Address, NodeId};
use tokio::time::Instant;

use crate::bootstrap::calls::Caller;
use crate::bootstrap::damaged_tail::inquiry::Inquiry;
use crate::bootstrap::formation::{FormationError, Reporter};
use crate::bootstrap::log_witness::{LogQuestion, LogWitness, ReplicaStorage};
use crate::bootstrap::power_loss::{self, MARKER_FILE, TAIL_REPORT_FILE};
use crate::bootstrap::settings::FormationConfig;
use crate::bootstrap::waiting_member::{Rejoining, WaitingMember};

/// After a voter has been absent for this long, the node asks to rejoin as a new member.
const ABSENCE_MAX: Duration = Duration::from_secs(60);
/// The pause between two rounds of questions doubles from the first of these to the second.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// An answer takes a few round trips and one sync.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(10);
const CALLS_AT_ONCE: usize = 64;

/// How the doubt has ended.
#[derive(Debug)]
pub enum Outcome {
    /// The log has its votes and floors, and the replicas may start.
    Resume {
        /// The operator has decided not to wait for some voters.
        is_loss_accepted: bool,
        /// See [`Inquiry::has_only_copy`].
        has_only_copy: bool,
    },
    /// Set the data aside. This node is now a new member of its cluster, with this record.
    Replace(Box<NodeRecord>),
}

/// Ends the doubt of a log, or the suspicion of a copy. Until then the node tells its clients whom it waits for.
pub async fn resolve(
    storage: &ReplicaStorage,
    file: &mut NodeFile,
    recovered: &Recovered,
    config: &FormationConfig,
    listen: &[SocketAddr],
) -> Result<Outcome, FormationError> {
    let topology = match &file.record.membership {
        Membership::Member { topology, .. } if topology.level() >= FLOOR_LEVEL => topology,
        // A node that is no member has acknowledged nothing, and members that have yet to rise cannot answer.
        Membership::Member { .. } | Membership::Planned(_) | Membership::Empty => {
            storage.log.end_doubt(&[]).await?;
            return Ok(Outcome::Resume { is_loss_accepted: false, has_only_copy: false });
        }
    };
    let directory = &*storage.data_directory;
    let witness = LogWitness::new(file.record.node, Arc::new((**topology).clone()), storage);
    let mut inquiry = Inquiry::begin(&witness, recovered).await?;
    let cause = name_cause(recovered);
    if !inquiry.missing().is_empty() {
        let replicas = power_loss::list_replicas(recovered);
        write_report(directory, &format!("This node waits for the other replicas, because {cause}. {replicas}"))?;
        tracing::info!("{cause}; it asks the other replicas");
        let member = WaitingMember::new(witness, config, file.record.key_state());
        config.waits.send_replace(format!("{cause}; it asks the other replicas"));
        let waits = config.waits.subscribe();
        let port = member.open_port(listen, move || format!("CLUSTERDOWN {}", *waits.borrow()))?;
        let caller = config.caller(file.record.key_state());
        let wait = Wait { directory, recovered, config, caller, member: &member };
        let admitted = wait.run(&mut inquiry).await;
        // Close the port: loading the replicas may take long, and a closed port makes clients try another node.
        drop(port.stop().await);
        if let Some(record) = admitted? {
            power_loss::announce_new_member(directory)?;
            return Ok(Outcome::Replace(record));
        }
    }
    inquiry.conclude(&storage.log, file).await?;
    if recovered.suspicion == Some(Suspicion::Outdated) && inquiry.has_only_copy() {
        tracing::warn!("{cause}. A group has no other voter, so its writes since the copy are lost");
    }
    // The operator's word was about the absent voters, and does not lift the floors that the others have set.
    power_loss::remove_files(directory, &[MARKER_FILE])?;
    let has_only_copy = recovered.is_in_doubt && inquiry.has_only_copy();
    Ok(Outcome::Resume { is_loss_accepted: !inquiry.is_settled(), has_only_copy })
}

fn name_cause(recovered: &Recovered) -> &'static str {
    match recovered.suspicion {
        None => "the last write in this node's log is torn or damaged, and may have been acknowledged",
        Some(Suspicion::Moved(_) | Suspicion::Copied) => {
            "this node's data directory is a copy, and may lack acknowledged writes"
        }
        Some(Suspicion::Outdated) => {
            "this node's data directory was restored from an older copy, and may lack acknowledged writes"
        }
    }
}

/// The report of a node in this directory that is in doubt, or below a floor. `None` if there is none.
pub fn report(directory: &Path) -> io::Result<Option<String>> {
    power_loss::read_report(&directory.join(TAIL_REPORT_FILE))
}

/// Writes the report that `kvorum cluster accept-loss` shows. A node must be able to start on a full disk without it.
pub(super) fn write_report(directory: &Path, text: &str) -> io::Result<()> {
    match replace_file(&directory.join(TAIL_REPORT_FILE), &[text.as_bytes()]) {
        Err(error) if kvorum_raft::is_full(&error) => Ok(()),
        written => written,
    }
}

struct Wait<'a> {
    directory: &'a Path,
    recovered: &'a Recovered,
    config: &'a FormationConfig,
    caller: Caller,
    member: &'a WaitingMember,
}

impl Wait<'_> {
    /// Returns `None` when the inquiry is settled or the operator has accepted the loss, and the new record if this
    /// node has rejoined.
    async fn run(&self, inquiry: &mut Inquiry) -> Result<Option<Box<NodeRecord>>, FormationError> {
        let mut reporter = Reporter::telling(self.config.waits.clone());
        let rejoin_at = Instant::now() + ABSENCE_MAX;
        let mut has_asked_to_join = false;
        let mut pause = PAUSE_MIN;
        loop {
            let answering = self.ask_all(inquiry).await;
            // § The answer to a join may have been lost. Only asking again then gets this node its new record.
            let is_replaced = has_asked_to_join && inquiry.topology().node(self.member.witness.node).is_none();
            if !is_replaced && (inquiry.is_settled() || power_loss::is_accepted(self.directory)) {
                return Ok(None);
            }
            reporter.note(&self.describe(inquiry));
            if Instant::now() >= rejoin_at {
                has_asked_to_join = true;
                if let Rejoining::Admitted(record) = self.member.rejoin(self.recovered, &answering).await? {
                    return Ok(Some(record));
                }
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// Asks every member, since any of them may know that a missing voter has moved or was removed. Returns the
    /// addresses that have answered by the time that no voter is missing.
    async fn ask_all(&self, inquiry: &mut Inquiry) -> BTreeSet<Address> {
        let question = inquiry.question(self.config.info.clone());
        let ask = async |address: Address| {
            let words = [LogQuestion::WORD, &question];
            let answer = tokio::time::timeout(ANSWER_WAIT_MAX, self.caller.call(&address, &words)).await;
            Some((answer.ok()?.ok()?.body.ok()?, address))
        };
        let mut places = self.member.places(inquiry.topology());
        places.extend(inquiry.callers().cloned());
        let mut answers = stream::iter(places).map(ask).buffer_unordered(CALLS_AT_ONCE);
        let mut answering = BTreeSet::new();
        while let Some(answer) = answers.next().await {
            if let Some((answer, address)) = answer
                && inquiry.hear(&answer)
            {
                answering.insert(address);
                if inquiry.missing().is_empty() {
                    break;
                }
            }
        }
        answering
    }

    fn describe(&self, inquiry: &Inquiry) -> String {
        let address = |node: NodeId| Some(inquiry.topology().node(node)?.address().to_string());
        let missing: Vec<String> = inquiry.missing().into_iter().filter_map(address).collect();
        format!(
            "{}; it waits for {}, which may have what is missing here. If a node is gone for good, see `kvorum cluster \
             accept-loss --help`",
            name_cause(self.recovered),
            missing.join(", ")
        )
    }
}
