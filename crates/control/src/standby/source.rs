//! Calls to the other cluster of a pair, at whichever of its addresses answers.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kvorum_config::{Config, HostPort};
use kvorum_raft::known_level;
use kvorum_runtime::feature::FLOOR_LEVEL;
use kvorum_topology::{Counterpart, GroupId, Lineage, Login};
use tokio::sync::Semaphore;

use super::copy_memory::NeededLimit;
use super::error::{LinkError, OrderError};
use super::line::{Dial, Line};
use crate::plane::{Answer, Call, ControlPlane, LinkNote, Piece, Request, RequestTrailer, Rest};

/// The parts and settings of the local node that the standby's code uses.
#[derive(Clone)]
pub struct Site {
    pub(super) control: Arc<ControlPlane>,
    pub(super) dial: Dial,
    /// Where copies and entries are spooled.
    pub(super) directory: PathBuf,
    pub(super) free_bytes_min: u64,
    /// `standby-log-bytes`.
    pub(super) log_bytes: u64,
    /// `standby-address`.
    pub(super) addresses: Option<Vec<HostPort>>,
    /// The links that have lacked memory take turns; see `Link::await_turn`.
    pub(super) memory_turn: Arc<Semaphore>,
    pub(super) needed_limit: Arc<NeededLimit>,
}

pub(super) struct Source {
    site: Site,
    pub counterpart: Counterpart,
    /// The `Pairing::generation` at creation. Calls fail with `LinkError::Ended` once the cluster takes another role.
    generation: u64,
    caller: Caller,
}

#[derive(Default)]
pub(super) struct Caller {
    line: Option<Box<dyn Line>>,
    /// The index of the address to use, modulo the number of addresses. Incremented after each failed call.
    turn: usize,
}

/// Asks a cluster for its lineage and its hash secret.
pub async fn introduce(dial: &Dial, login: &Login, expected: Option<Lineage>) -> Result<Answer, LinkError> {
    let request = Request { level: known_level(), expected, call: Call::Hello, trailer: RequestTrailer::default() };
    Caller::default().call(dial, login, &request).await
}

/// § Fails if the source demands a login of its clients. A cluster without a password must not follow such a source.
pub async fn check_source_is_open(dial: &Dial, login: &Login) -> Result<(), OrderError> {
    let anonymous = Login { user: None, password: None, ..login.clone() };
    // Without credentials, the link itself cannot follow such a source.
    if anonymous == *login {
        return Ok(());
    }
    match introduce(dial, &anonymous, None).await {
        Err(LinkError::Login { message, .. }) if message.starts_with("NOAUTH") => Err(OrderError::Unguarded),
        Ok(_) | Err(LinkError::Login { .. }) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

impl Site {
    pub fn new(control: Arc<ControlPlane>, config: &Config, dial: Dial) -> Self {
        Self {
            control,
            dial,
            directory: config.data_dir.clone(),
            free_bytes_min: config.disk_free_min.0,
            log_bytes: config.standby_log_bytes.0,
            addresses: config.standby_addresses(),
            memory_turn: Arc::new(Semaphore::new(1)),
            needed_limit: Arc::default(),
        }
    }

    pub(super) fn topology(&self) -> Arc<kvorum_topology::Topology> {
        self.control.replicas.newest_topology()
    }

    /// Changes the status of a group's link. Logs a warning if the status has a new `trouble`.
    pub(super) fn note(&self, group: GroupId, change: &dyn Fn(&mut LinkNote)) {
        let mut notes = self.control.settings.link_notes.lock();
        let note = notes.entry(group).or_default();
        let before = note.trouble.clone();
        change(note);
        if let Some(reason) = note.trouble.as_ref().filter(|_| note.trouble != before) {
            tracing::warn!(%group, reason, "the standby is held up");
        }
    }

    /// Sleeps for `duration`, or until the cluster's `Pairing` changes.
    pub(super) async fn pause(&self, duration: Duration) {
        let mut topologies = self.control.replicas.newest_topologies();
        let version = self.topology().pairing().version;
        let changes =
            async { while topologies.changed().await.is_ok() && self.topology().pairing().version == version {} };
        let _ = tokio::time::timeout(duration, changes).await;
    }
}

impl Source {
    /// The links of different groups begin at different addresses.
    pub fn new(site: &Site, counterpart: &Counterpart, generation: u64, group: GroupId) -> Self {
        let caller = Caller { line: None, turn: group.0 as usize };
        Self { site: site.clone(), counterpart: counterpart.clone(), generation, caller }
    }

    /// False once the cluster has another role, or an operator has given another login.
    pub fn is_current(&self) -> bool {
        is_current(&self.site, &self.counterpart, self.generation)
    }

    /// Returns a handle to the same source that uses a separate connection.
    pub fn twin(&self) -> Self {
        let caller = Caller { line: None, turn: self.caller.turn };
        Self { site: self.site.clone(), counterpart: self.counterpart.clone(), generation: self.generation, caller }
    }

    pub async fn call(&mut self, call: Call) -> Result<Answer, LinkError> {
        self.call_with(call, RequestTrailer::default()).await
    }

    pub async fn call_with(&mut self, call: Call, trailer: RequestTrailer) -> Result<Answer, LinkError> {
        let Self { site, counterpart, generation, caller } = self;
        let request = Request { level: site.topology().level(), expected: Some(counterpart.lineage), call, trailer };
        let mut topologies = site.control.replicas.newest_topologies();
        let ends = async { while is_current(site, counterpart, *generation) && topologies.changed().await.is_ok() {} };
        tokio::select! {
            biased;
            () = ends => Err(LinkError::Ended),
            answer = Box::pin(caller.call(&site.dial, &counterpart.login, &request)) => answer,
        }
    }

    pub async fn fetch(&mut self, rest: Rest) -> Result<Piece, LinkError> {
        let bytes_max = self.site.control.supply.budget_bytes();
        Ok(self.call(Call::Fetch { rest, bytes_max }).await?.pieces.pop().ok_or(LinkError::Damaged)??)
    }
}

fn is_current(site: &Site, counterpart: &Counterpart, generation: u64) -> bool {
    let topology = site.topology();
    topology.pairing().generation == generation
        && topology.pairing().source().is_none_or(|source| source == counterpart)
}

impl Caller {
    /// Tries each address once. If all fail, a refusal is returned in preference to a connection error, because it is
    /// more informative.
    pub async fn call(&mut self, dial: &Dial, login: &Login, request: &Request) -> Result<Answer, LinkError> {
        let mut failure = None;
        // An existing connection gets an extra attempt, because the source may have closed it while it was idle.
        for _ in 0..login.addresses.len() + usize::from(self.line.is_some()) {
            let address = &login.addresses[self.turn % login.addresses.len()];
            let mut line = self.line.take().unwrap_or_else(|| dial(login, address));
            match line.call(request.encode()).await {
                Ok(reply) => {
                    self.line = Some(line);
                    let answer = Answer::decode(&reply).ok_or(LinkError::Damaged)?;
                    // § A source below the floor cannot prove its history, and could diverge unnoticed.
                    return if answer.level() < FLOOR_LEVEL { Err(LinkError::OldSource) } else { Ok(answer) };
                }
                Err(error @ LinkError::Unreachable { .. }) => failure = failure.or(Some(error)),
                Err(error) => failure = Some(error),
            }
            self.turn += 1;
        }
        Err(failure.unwrap_or(LinkError::Damaged))
    }
}
