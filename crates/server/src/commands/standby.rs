//! STANDBY: a standby's calls to its source, and an operator's orders to either.

use std::net::IpAddr;

use futures_util::FutureExt;
use kvorum_command::{NodeCommand, WireError};
use kvorum_control::plane::SentinelMaster;
use kvorum_control::standby::{
    MissingSlots, OrderError, Site, SourceFate, check_source_is_open, dial_by_tcp, parse_login, try_way_back,
};
use kvorum_protocol::Args;
use kvorum_topology::Login;

use crate::access::Access;
use crate::commands::context::CommandContext;
use crate::local_node::LocalNode;

pub async fn standby(args: &Args<'_>, context: &mut CommandContext<'_>) {
    let shared = context.shared;
    let reply = &mut *context.reply;
    if args.len() == 3 && args[1].eq_ignore_ascii_case(b"call") {
        let try_way_back = |login, lineage| try_way_back(dial_by_tcp(&shared.config), login, lineage).boxed();
        let master = own_master(&shared.local, context.session.client.laddr.ip().to_canonical());
        return match shared.local.control.supply.answer(&args[2], master, &try_way_back).await {
            Ok(answer) => reply.bulk(&answer),
            Err(refusal) => reply.error(&format!("ERR {refusal}")),
        };
    }
    match Box::pin(order(args, &shared.access())).await {
        Ok(true) => reply.ok(),
        Ok(false) => WireError::Syntax.reply(reply),
        Err(error) => reply.error(&format!("ERR {error}")),
    }
}

/// § Whether this command would list or count only a part of the keys, because a copy is being loaded.
pub async fn lacks_keys_for(command: NodeCommand, local: &LocalNode) -> bool {
    use NodeCommand as C;
    matches!(command, C::Keys | C::Scan | C::Clusterscan | C::Randomkey | C::Dbsize)
        && local.control.replicas.topology().pairing().source().is_some()
        && Box::pin(local.control.settings.check_source_loaded()).await.is_err()
}

/// False if the words are no order.
async fn order(args: &Args<'_>, access: &Access<'_>) -> Result<bool, OrderError> {
    let site = Site::new(access.local.control.clone(), &access.local.config, dial_by_tcp(&access.local.config));
    let is = |at: usize, keyword: &str| args[at].eq_ignore_ascii_case(keyword.as_bytes());
    let login = || parse_login(str::from_utf8(&args[2]).unwrap_or_default());
    let way_back = || {
        let back = if args.len() == 2 { site.usual_way_back() } else { Some(login()?) };
        Ok::<_, OrderError>(back.filter(|back| admits(back, access)))
    };
    match args.len() {
        3.. if is(1, "promote") && is(2, "force") => {
            let mut missing = MissingSlots::Refused;
            let mut fate = SourceFate::Stopped;
            for at in 3..args.len() {
                if is(at, "accept-missing") {
                    missing = MissingSlots::Emptied;
                } else if is(at, "leave-source") {
                    fate = SourceFate::LeftAlone;
                } else {
                    return Ok(false);
                }
            }
            site.promote_by_force(missing, fate).await?
        }
        3 if is(1, "promote") && is(2, "cancel") => site.cancel_promotion().await?,
        2 | 3 if is(1, "promote") => site.promote(way_back()?).await?,
        2 | 3 if is(1, "check") => site.check_way_back(way_back()?).await?,
        3 if is(1, "follow") => site.change_login(followable(login()?, access).await?).await?,
        4 if is(1, "follow") && is(3, "discard") => site.follow_anew(followable(login()?, access).await?).await?,
        2 if is(1, "forget") => site.forget_standby().await?,
        3 if is(1, "forget") && is(2, "source") => site.forget_old_sources().await?,
        _ => return Ok(false),
    }
    Ok(true)
}

/// Returns the login, unless this cluster would serve the keys of a guarded source without a password.
async fn followable(login: Login, access: &Access<'_>) -> Result<Login, OrderError> {
    if !access.has_password() {
        check_source_is_open(&dial_by_tcp(&access.local.config), &login).await?;
    }
    Ok(login)
}

fn admits(login: &Login, access: &Access<'_>) -> bool {
    let account = access.users.get(login.user.as_deref().unwrap_or("default").as_bytes());
    account.is_some_and(|account| account.user.accepts(login.password.as_deref().unwrap_or("").as_bytes()))
}

/// The master that this node's Sentinel port would name to a client that has reached this node at `reached`.
fn own_master(local: &LocalNode, reached: IpAddr) -> Option<SentinelMaster> {
    let mut master = local.control.settings.own_master.lock().clone()?;
    if local.config.announce_host.is_none() {
        master.address.replace_loopback(reached);
    }
    Some(master)
}
