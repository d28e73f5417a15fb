//! Carries out `standby-of`: the cluster is founded with its source's secret and prefixes, and then logs its role.

use std::sync::atomic::Ordering;
use std::time::Duration;

use kvorum_config::{Config, GROUPS_AUTO};
use kvorum_control::bootstrap::FormationConfig;
use kvorum_control::standby::{OrderError, Site, check_source_is_open, dial_by_tcp, introduce, parse_login};
use kvorum_runtime::task::Spawn;
use kvorum_server::Shared;
use kvorum_topology::{Purpose, WantedSpread};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::error::NodeError;

const RETRY_PAUSE: Duration = Duration::from_millis(500);
const STORED_POLL: Duration = Duration::from_millis(10);

/// Has the founder wait for the source's secret, for as long as the result lives. § A node that joins or returns needs
/// no source, which may be lost by then.
pub(super) fn fetch_secret(config: &Config, formation: &mut FormationConfig) -> JoinSet<()> {
    let mut fetching = JoinSet::new();
    let (Ok(login), Purpose::FoundOrJoin) = (parse_login(&config.standby_of.0), formation.purpose) else {
        return fetching;
    };
    let dial = dial_by_tcp(config);
    let (secret, awaited) = watch::channel(Err(format!("asking the source at {login}")));
    let groups = formation.intent.settings.groups.filter(|count| *count != GROUPS_AUTO);
    let group_count = groups.map_or(formation.intent.addresses.len(), |count| count as usize);
    formation.inherited = Some(awaited);
    let wanted = WantedSpread { cluster_enabled: Some(config.cluster_enabled), ..formation.spread.clone() };
    fetching.start(async move {
        while secret.borrow().is_err() {
            let fetched = match introduce(&dial, &login, None).await {
                Ok(answer) if answer.needs_one_group() && group_count > 1 => Err(OrderError::SeveralGroups),
                Ok(answer) => answer.hashing.ok_or(OrderError::Unrelated),
                Err(error) => Err(error.into()),
            };
            let fetched = fetched
                .map_err(|error| error.to_string())
                .and_then(|hashing| wanted.check(&hashing.spread, "the source").map(|()| hashing))
                .map_err(|reason| format!("standby-of: {reason}"));
            if secret.send_replace(fetched.clone()) != fetched
                && let Err(reason) = fetched
            {
                tracing::warn!(reason, "a standby cannot be founded yet");
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    });
    fetching
}

/// § Until this is false, clients get LOADING, because the first copy would delete their writes.
pub(super) fn is_pending(shared: &Shared) -> bool {
    !shared.config.standby_of.0.is_empty() && shared.local.control.replicas.topology().pairing().version == 0
}

/// An error stops the node, which would otherwise take writes although it is configured as a standby.
pub(super) async fn start_as_configured(shared: &Shared) -> Result<(), NodeError> {
    let Ok(login) = parse_login(&shared.config.standby_of.0) else { return Ok(()) };
    let site = Site::new(shared.local.control.clone(), &shared.config, dial_by_tcp(&shared.config));
    let mut told = String::new();
    while is_pending(shared) {
        let begin = async {
            if !shared.access().has_password() {
                check_source_is_open(&dial_by_tcp(&shared.config), &login).await?;
            }
            site.begin_once(login.clone()).await
        };
        let pause = match Box::pin(begin).await {
            Ok(()) | Err(OrderError::Unknown(_) | OrderError::Unsettled) => STORED_POLL,
            Err(OrderError::Source(error)) => {
                if std::mem::replace(&mut told, error.to_string()) != told {
                    tracing::warn!(%error, "standby-of is not in force yet");
                }
                RETRY_PAUSE
            }
            Err(error) => return Err(format!("standby-of: {error}").into()),
        };
        tokio::time::sleep(pause).await;
    }
    shared.local.is_loading.store(false, Ordering::Release);
    match shared.local.control.replicas.topology().pairing().source() {
        None => tracing::warn!("standby-of is ignored, because this cluster is a primary; remove the setting"),
        Some(source) if source.login != login => {
            tracing::warn!(source = %source.login, "standby-of counts only at the founding; see `kvorum cluster follow`");
        }
        Some(_) => (),
    }
    Ok(())
}
