//! The *way back*: the login with which the old source will connect to this cluster after a promotion. It is tested
//! before the source is sealed.

use std::time::Duration;

use futures_util::future::select_ok;
use kvorum_config::{HostPort, SOURCE_ADDRESS_COUNT_MAX};
use kvorum_topology::{Address, GroupId, Lineage, Login};

use super::error::OrderError;
use super::line::Dial;
use super::source::{Site, Source, introduce};
use crate::plane::{Call, SourceRefusal};

/// The time limit of the test. Shorter than the standby waits for the source's answer (`SILENCE_MAX` in `line.rs`).
const TRIAL_TIME_MAX: Duration = Duration::from_secs(6);

/// Runs on the source: calls the standby at all of its addresses at once. Returns `None` if any address reaches the
/// standby, and otherwise the reason for the failure.
pub async fn try_way_back(dial: Dial, login: Login, standby: Lineage) -> Option<String> {
    let try_address = async |address: Address| {
        match introduce(&dial, &Login { addresses: vec![address], ..login.clone() }, Some(standby)).await {
            // This refusal comes only after the login and the cluster's id were accepted.
            Err(error) if error.is_refusal(&SourceRefusal::Standby) => Ok(()),
            outcome => outcome.map(drop),
        }
    };
    let trials: Vec<_> = login.addresses.iter().map(|address| Box::pin(try_address(address.clone()))).collect();
    match tokio::time::timeout(TRIAL_TIME_MAX, select_ok(trials)).await {
        Ok(outcome) => outcome.err().map(|error| error.to_string()),
        Err(_) => Some(format!("{login} does not answer")),
    }
}

impl Site {
    /// The default way back: `standby-address` or else the addresses of this cluster's nodes, with the user and
    /// password that this cluster uses at its source. `None` unless this cluster is a standby.
    pub fn usual_way_back(&self) -> Option<Login> {
        let topology = self.topology();
        let addresses = match self.addresses.clone() {
            Some(given) => given.into_iter().map(|HostPort { host, port }| Address { host, port }).collect(),
            None => topology.nodes().values().map(|info| info.address()).take(SOURCE_ADDRESS_COUNT_MAX).collect(),
        };
        Some(Login {
            addresses,
            has_tls: self.control.peers.tls().is_on(),
            ..topology.pairing().source()?.login.clone()
        })
    }

    /// Fails if the source could not replicate from this cluster with the login `back`.
    pub async fn check_way_back(&self, back: Option<Login>) -> Result<(), OrderError> {
        let topology = self.topology();
        let counterpart = topology.pairing().source().ok_or(OrderError::NoStandby)?;
        let mut source = Source::new(self, counterpart, topology.pairing().generation, GroupId::META);
        let back = back.ok_or(OrderError::NoWayBack)?;
        let level = source.call(Call::Hello).await?.level();
        if level < topology.level() {
            return Err(OrderError::WayBack(format!("it is at feature level {level}, and must be upgraded first")));
        }
        let trouble = source.call(Call::TryWayBack(back, topology.lineage())).await?.trailer.way_back_trouble;
        trouble.map_or(Ok(()), |reason| Err(OrderError::WayBack(reason.replace(char::is_control, " "))))
    }
}
