//! STANDBY: a standby's calls to its source, and an operator's orders to either.

use kvorum_command::{NodeCommand, WireError};
use kvorum_control::standby::{OrderError, Site, dial_by_tcp, parse_login};
use kvorum_protocol::Args;
use kvorum_topology::Login;

use crate::commands::context::CommandContext;
use crate::state::Shared;

pub async fn standby(args: &Args<'_>, context: &mut CommandContext<'_>) {
    let (shared, reply) = (context.shared, &mut *context.reply);
    if args.len() == 3 && args[1].eq_ignore_ascii_case(b"call") {
        return match shared.replication.supply.answer(&args[2]).await {
            Ok(answer) => reply.bulk_pieces(answer.len(), [answer.into()]),
            Err(refusal) => reply.error(&format!("ERR {refusal}")),
        };
    }
    match Box::pin(order(args, shared)).await {
        Ok(true) => reply.ok(),
        Ok(false) => WireError::Syntax.reply(reply),
        Err(error) => reply.error(&format!("ERR {error}")),
    }
}

/// § Whether this command would list or count only a part of the keys, because a copy is being loaded.
pub async fn lacks_keys_for(command: NodeCommand, shared: &Shared) -> bool {
    use NodeCommand as C;
    matches!(command, C::Keys | C::Scan | C::Clusterscan | C::Randomkey | C::Dbsize)
        && shared.replication.replicas.topology().pairing().source().is_some()
        && Box::pin(shared.replication.settings.check_source_loaded()).await.is_err()
}

/// False if the words are no order.
async fn order(args: &Args<'_>, shared: &Shared) -> Result<bool, OrderError> {
    let site = Site::new(shared.replication.clone(), &shared.config, dial_by_tcp(&shared.config));
    let is = |at: usize, keyword: &str| args[at].eq_ignore_ascii_case(keyword.as_bytes());
    let login = || parse_login(str::from_utf8(&args[2]).unwrap_or_default());
    match args.len() {
        2 if is(1, "promote") => site.promote(site.usual_way_back().filter(|back| admits(back, shared))).await?,
        3 if is(1, "promote") && is(2, "force") => site.promote_by_force().await?,
        3 if is(1, "promote") && is(2, "cancel") => site.cancel_promotion().await?,
        3 if is(1, "promote") => site.promote(Some(login()?).filter(|back| admits(back, shared))).await?,
        3 if is(1, "follow") => site.change_login(login()?).await?,
        4 if is(1, "follow") && is(3, "discard") => site.follow_anew(login()?).await?,
        2 if is(1, "forget") => site.forget_standby().await?,
        _ => return Ok(false),
    }
    Ok(true)
}

fn admits(login: &Login, shared: &Shared) -> bool {
    let account = shared.users.get(login.user.as_deref().unwrap_or("default").as_bytes());
    account.is_some_and(|account| account.user.accepts(login.password.as_deref().unwrap_or("").as_bytes()))
}
