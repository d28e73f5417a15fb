//! `kvorum cluster promote`, `follow`, `forget-standby` and `forget-source`.
//!
//! Each order is safe to repeat, and the cluster carries it out by itself (`standby/orders.rs`). § A URL holds a
//! password, and is never printed.

use std::time::{Duration, Instant};

use clap::Args;
use kvorum_config::{HostPort, Secret};
use kvorum_control::plane::Failure;
use kvorum_control::standby::OrderError;
use kvorum_protocol::slot::SlotSet;
use kvorum_runtime::clock::{Timestamp, utc};
use kvorum_runtime::feature::Feature;
use kvorum_topology::{ClusterStatus, PairStatus, PromotionStep, RoleName};
use kvorum_transfer::client::{Access, ClientError, Connection, is_confirmed, say};

use crate::web::{differing_settings, pair_text};

const REPLY_TIME_MAX: Duration = Duration::from_secs(15);
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
const ELECTION_WAIT_MAX: Duration = Duration::from_secs(30);
const CATCH_UP_WAIT_MAX: Duration = Duration::from_secs(10);
/// Longer than the time after which the cluster cancels a promotion.
const WATCH_TIME_MAX: Duration = Duration::from_secs(60);
/// A node may not have heard of a promotion for this long, so only a longer absence means that it was cancelled.
const SPREAD_TIME_MAX: Duration = Duration::from_secs(5);
/// Allows for the age of a status when it arrives.
const STATUS_AGE_MS: u64 = 1000;

#[derive(Debug, Args)]
pub(super) struct PromoteFlags {
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    /// Take writes without waiting for the other cluster, because it is lost. Its latest writes may be missing. The
    /// source is made to refuse writes as soon as it can be reached.
    #[arg(long)]
    force: bool,
    /// With --force, promote even if slots are missing because their copy is unfinished. They are left without keys.
    #[arg(long, requires = "force")]
    accept_missing: bool,
    /// With --force, let the source keep taking writes, for a drill.
    #[arg(long, requires = "force")]
    leave_source: bool,
    /// Cancel an unfinished promotion, so that the source takes writes again.
    #[arg(long, conflicts_with = "force")]
    cancel: bool,
    /// How the old source will reach this cluster, in the form of --standby-of [default: this cluster's
    /// --standby-address or its nodes, with the login that it uses at its source].
    #[arg(long, value_name = "URL", conflicts_with_all = ["force", "cancel"])]
    url: Option<Secret>,
}

#[derive(Debug, Args)]
pub(super) struct FollowFlags {
    /// The source, in the form of --standby-of.
    #[arg(value_name = "URL")]
    url: Secret,
    /// Replace all of this cluster's data by a new copy of the source.
    #[arg(long)]
    discard: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
}

/// What a forced promotion gives up.
struct Loss {
    /// The source's writes since then. `None` for a sealed or superseded cluster, which gives up its standby's.
    since: Option<Timestamp>,
    missing_slots: String,
}

/// One cluster of a pair.
pub(super) struct Side<'a> {
    /// The first is asked, and goes to the end when it fails.
    addresses: Vec<HostPort>,
    access: &'a Access,
    before: ClusterStatus,
}

impl<'a> Side<'a> {
    pub fn at(node: HostPort, access: &'a Access) -> Result<Self, String> {
        let (_, before) = status_at(&node, access).map_err(|error| error.to_string())?;
        let mut addresses = vec![node];
        addresses.extend(before.nodes.iter().filter_map(|node| node.address.parse::<HostPort>().ok()));
        Ok(Self { addresses, access, before })
    }

    pub fn promote(mut self, flags: &PromoteFlags) -> Result<String, String> {
        let before = self.before.pair.clone().ok_or_else(|| OrderError::NoStandby.to_string())?;
        if flags.cancel {
            self.order(&["STANDBY", "PROMOTE", "CANCEL"])?;
            self.watch(&mut |pair| pair.promotion.is_none())?;
            return Ok("No promotion is under way, and this cluster stays a standby.\n".to_owned());
        }
        let url = flags.url.as_ref().map(|url| url.0.as_str());
        // § Otherwise `--url force` would be sent as the keyword.
        if url.is_some_and(|url| !url.contains("://")) {
            return Err(OrderError::Url.to_string());
        }
        let is_new = before.role != RoleName::Primary;
        let mut loss = None;
        if is_new && flags.force {
            loss = Some(Loss::of(&self.watch(&mut |pair| pair.is_settled)?));
        } else if before.link.is_some() && before.promotion.is_none() {
            self.try_way_back(url);
        }
        differing_settings(&before).for_each(|setting| say(&format!("The setting {setting}.")));
        // The meta group is listed too.
        if self.before.groups.len() == 2 && before.link.as_ref().is_some_and(|link| link.source_groups > 1) {
            say("This cluster has one group, so the old source, which has several, cannot follow it.");
        }
        let stops_source = before.link.is_some() && !flags.leave_source && self.can_supersede();
        if is_new && flags.force {
            say(&self.source_notice(&before, flags));
        }
        if is_new && !flags.yes {
            let warning = loss.as_ref().map(Loss::warning).unwrap_or_default();
            confirm(&format!("{warning}Make this cluster take the writes, in place of the other?"))?;
        }
        let options = [
            flags.force.then_some("FORCE"),
            flags.accept_missing.then_some("ACCEPT-MISSING"),
            flags.leave_source.then_some("LEAVE-SOURCE"),
            url,
        ];
        let words: Vec<&str> = ["STANDBY", "PROMOTE"].into_iter().chain(options.into_iter().flatten()).collect();
        self.order(&words)?;
        let era = before.era + u64::from(is_new);
        let mut seen_at = Instant::now();
        let after = self.watch(&mut |pair| {
            if pair.era >= era || pair.promotion == Some(PromotionStep::Sealing) || flags.force {
                seen_at = Instant::now();
            }
            let is_done = pair.era >= era && pair.is_settled && (flags.force || pair.promotion.is_none());
            is_done || seen_at.elapsed() > SPREAD_TIME_MAX
        })?;
        if after.role != RoleName::Primary {
            return Err(format!("the promotion was cancelled; this cluster is {}", pair_text(&after)));
        }
        let advice = if flags.force {
            // § These are the slots that the groups have really emptied. A copy may have begun or ended meanwhile.
            let lost = loss.map(|loss| Loss { missing_slots: after.emptied_slots.clone(), ..loss }.warning());
            let source = if !after.old_sources.is_empty() {
                "`kvorum cluster status` here shows the old source until it refuses writes.\n"
            } else if stops_source {
                "The old source refuses writes.\n"
            } else {
                ""
            };
            lost.unwrap_or_default() + source
        } else {
            "`kvorum cluster status` at the old source shows whether it reaches this one.\n".to_owned()
        };
        Ok(format!("Promoted: this cluster takes writes, in era {}.\n{advice}", after.era))
    }

    pub fn follow(mut self, flags: &FollowFlags) -> Result<String, String> {
        let mut words = vec!["STANDBY", "FOLLOW", flags.url.0.as_str()];
        if flags.discard {
            if !flags.yes {
                confirm("Delete all of this cluster's data, and copy the source's?")?;
            }
            words.push("DISCARD");
        } else if self.before.pair.as_ref().is_none_or(|pair| pair.role != RoleName::Standby) {
            return Err(format!("{}; --discard makes it one, and deletes its data", OrderError::NoStandby));
        }
        self.order(&words)?;
        if flags.discard {
            // Each group serves its old keys until it has logged its role.
            self.watch(&mut |pair| pair.role == RoleName::Standby && pair.is_settled)?;
        }
        Ok("This cluster follows that source; `kvorum cluster status` shows the link.\n".to_owned())
    }

    pub fn forget_standby(mut self) -> Result<String, String> {
        self.order(&["STANDBY", "FORGET"])?;
        Ok("This cluster keeps no log for a standby until one connects.\n".to_owned())
    }

    pub fn forget_source(mut self) -> Result<String, String> {
        let is_paired = self.before.pair.is_some();
        self.order(&["STANDBY", "FORGET", "SOURCE"])?;
        if is_paired {
            self.watch(&mut |pair| pair.old_sources.is_empty())?;
        }
        Ok("This cluster no longer tries to stop an old source's writes.\n".to_owned())
    }

    fn can_supersede(&self) -> bool {
        self.before.feature_level >= Feature::Supersession.level()
    }

    /// What a forced promotion will do about the other cluster.
    fn source_notice(&self, pair: &PairStatus, flags: &PromoteFlags) -> String {
        const KEEP_AWAY: &str =
            "Keep clients away from it, until `kvorum cluster follow --discard` has made it a standby.";
        match pair.link.as_ref().map(|link| &link.source) {
            None => format!("This cluster cannot stop the writes of its promoted standby. {KEEP_AWAY}"),
            Some(source) if flags.leave_source => {
                format!("The source at {source} is left alone, so both clusters will take writes.")
            }
            Some(source) if self.can_supersede() => format!(
                "This cluster will STOP THE WRITES of the source at {source}, as soon as it can reach it. The source \
                 keeps its keys.\nFor a drill, --leave-source leaves the source alone."
            ),
            Some(source) => format!(
                "This cluster cannot stop the writes of the source at {source}, because its own upgrade is unfinished. \
                 {KEEP_AWAY}"
            ),
        }
    }

    /// Warns if the source could not follow this cluster. Any other refusal is left to the promotion itself.
    fn try_way_back(&self, url: Option<&str>) {
        let words: Vec<&str> = ["STANDBY", "CHECK"].into_iter().chain(url).collect();
        let refusal = OrderError::WayBack(String::new()).to_string();
        if let Err(ClientError::Refused { message, .. }) = self.connect().and_then(|(mut open, _)| open.request(&words))
            && let Some(reason) = message.strip_prefix(&format!("ERR {}", refusal.trim_end_matches(')')))
        {
            say(&format!(
                "The old source cannot reach this cluster ({reason}, so it will not follow it.\nAfter the promotion, \
                 run `kvorum cluster follow URL` at the old source. --url or the setting standby-address avoids this."
            ));
        }
    }

    /// § Two regions may use the same host names, so a member's address can lead to the other cluster.
    fn connect(&self) -> Result<(Connection, ClusterStatus), ClientError> {
        let (connection, status) = status_at(&self.addresses[0], self.access)?;
        if status.cluster_id != self.before.cluster_id {
            let source = std::io::Error::other("it is in another cluster");
            return Err(ClientError::Io { address: self.addresses[0].clone(), source });
        }
        Ok((connection, status))
    }

    fn order(&mut self, words: &[&str]) -> Result<(), String> {
        let began = Instant::now();
        loop {
            let (wait_max, reason) = match self.connect().and_then(|(mut connection, _)| connection.request(words)) {
                Ok(_) => return Ok(()),
                Err(ClientError::Refused { message, .. }) => {
                    let reason = message.strip_prefix("ERR ").unwrap_or(&message);
                    (retry_time_max(reason), reason.to_owned())
                }
                Err(error) => (ELECTION_WAIT_MAX, format!("{error}; the outcome is unknown, so run this again")),
            };
            if began.elapsed() >= wait_max {
                return Err(reason);
            }
            self.addresses.rotate_left(1);
            std::thread::sleep(LOOK_INTERVAL);
        }
    }

    fn watch(&mut self, has_ended: &mut dyn FnMut(&PairStatus) -> bool) -> Result<PairStatus, String> {
        let began = Instant::now();
        let mut state = "not answering".to_owned();
        while began.elapsed() < WATCH_TIME_MAX {
            let pair = self.connect().ok().and_then(|(_, status)| status.pair);
            // The node may be cut off from the others.
            if pair.as_ref().is_none_or(|pair| !pair.is_settled) {
                self.addresses.rotate_left(1);
            }
            if let Some(pair) = pair {
                if has_ended(&pair) {
                    return Ok(pair);
                }
                state = pair_text(&pair);
            }
            std::thread::sleep(LOOK_INTERVAL);
        }
        Err(format!("after {} s this cluster is {state}. Run this again to keep waiting", WATCH_TIME_MAX.as_secs()))
    }
}

fn status_at(node: &HostPort, access: &Access) -> Result<(Connection, ClusterStatus), ClientError> {
    let mut connection = Connection::open(node, access, REPLY_TIME_MAX)?;
    let text = connection.request(&["CLUSTER", "KVORUM", "STATUS"])?;
    Ok((connection, serde_json::from_str(&text).map_err(|_| ClientError::NotKvorum(node.clone()))?))
}

/// For how long an order is repeated after this refusal. The reply has no code, so its words are compared with those of
/// the errors, up to the details in parentheses.
fn retry_time_max(refusal: &str) -> Duration {
    use OrderError::{Behind, Copying, NoWayBack, Sealed, Unknown, Unsettled};
    let is = |error: &OrderError| error.to_string().split('(').next() == refusal.split('(').next();
    let is_away = ["LOADING", "CLUSTERDOWN", "TRYAGAIN"].into_iter().any(|code| refusal.starts_with(code));
    if is_away || is(&Unsettled) || is(&Unknown(Failure(String::new()))) {
        ELECTION_WAIT_MAX
    } else if [Behind(String::new()), Copying(String::new()), NoWayBack, Sealed].iter().any(is) {
        CATCH_UP_WAIT_MAX
    } else {
        Duration::ZERO
    }
}

fn confirm(question: &str) -> Result<(), String> {
    if is_confirmed(question) { Ok(()) } else { Err("nothing was changed; confirm, or give --yes".to_owned()) }
}

impl Loss {
    fn of(pair: &PairStatus) -> Self {
        let ago =
            |ms: u64| Timestamp(Timestamp::wall_now().0.saturating_sub_unsigned(ms.saturating_add(STATUS_AGE_MS)));
        let missing_slots = pair.link.as_ref().map(|link| link.missing_slots.clone()).unwrap_or_default();
        Self { since: pair.link.as_ref().map(|link| ago(link.lag_ms)), missing_slots }
    }

    /// § It never names less than the real loss, however long the operator has taken to confirm.
    fn warning(&self) -> String {
        let (slots, others) =
            (&self.missing_slots, if self.missing_slots.is_empty() { "The" } else { "In other slots, the" });
        let keys =
            if slots.is_empty() { String::new() } else { format!("ALL KEYS of slots {slots} are missing here.\n") };
        let writes = match self.since {
            _ if *slots == SlotSet::ALL.to_string() => String::new(),
            Some(since) => {
                let ms = Timestamp::wall_now().0.saturating_sub(since.0);
                format!("{others} source's writes of the last {ms} ms, since {}, may be missing here.\n", utc(since))
            }
            None => "Writes that the standby has taken since its promotion may be missing here.\n".to_owned(),
        };
        keys + &writes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_refusals_that_can_pass_are_retried() {
        for (error, expected) in [
            (OrderError::Unknown(Failure("no leader".to_owned())), ELECTION_WAIT_MAX),
            (OrderError::Behind("it is 6000 ms behind".to_owned()), CATCH_UP_WAIT_MAX),
            (OrderError::Copying("slots 0-9 are missing".to_owned()), CATCH_UP_WAIT_MAX),
            (OrderError::NoStandby, Duration::ZERO),
        ] {
            assert_eq!(retry_time_max(&error.to_string()), expected, "{error}");
        }
    }
}
