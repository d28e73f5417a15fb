//! REPLICAOF, and the settings that say how to log in to the source.

use kvorum_command::WireError;
use kvorum_control::plane::{FollowChange, FollowRefusal, PartialLoad};
use kvorum_protocol::Args;
use kvorum_topology::{FollowSource, LinkState};

use crate::commands::context::CommandContext;
use crate::local_node::LocalNode;

const HOST_BYTES_MAX: usize = 255;
/// The user's name and password together.
const LOGIN_BYTES_MAX: usize = 16 << 10;

pub async fn replica_of(args: &Args<'_>, context: &mut CommandContext<'_>) {
    // § A source's Sentinels remember the cluster as a replica after a migration is abandoned. They may name a new
    // primary when the link is down, but must not make the cluster follow again, or leave a source that works.
    if context.session.client.names().is_sentinel() {
        let status = context.shared.local.control.settings.follow_status().await;
        if status.is_none_or(|status| status.link.state != LinkState::Connecting) {
            return WireError::FromSentinel.reply(context.reply);
        }
    }
    match parse_replica_of(&args.behind(1), &context.shared.local) {
        Err(error) => error.reply(context.reply),
        Ok((change, partial)) => match context.shared.local.control.settings.change_following(&change, partial).await {
            Ok(()) => context.reply.ok(),
            Err(FollowRefusal::Loading) => WireError::Loading.reply(context.reply),
            Err(error @ FollowRefusal::Unfinished(_)) => context.reply.error(&format!("LOADING {error}")),
            Err(error) => context.reply.error(&format!("ERR {error}")),
        },
    }
}

/// Parses REPLICAOF's arguments. Omitted values come from this node's settings.
pub fn parse_replica_of(args: &Args<'_>, local: &LocalNode) -> Result<(FollowChange, PartialLoad), WireError> {
    let is = |word: &str, keyword| word.eq_ignore_ascii_case(keyword);
    let setting = |name| local.parameters.get(name).pop().map(|(_, value)| value).unwrap_or_default();
    let words: Vec<&str> = args.iter().map(str::from_utf8).collect::<Result<_, _>>().map_err(|_| WireError::Syntax)?;
    let (host, port, mut options) = match &words[..] {
        [no, one] if is(no, "no") && is(one, "one") => return Ok((FollowChange::End, PartialLoad::Refuse)),
        [no, one, discard] if is(no, "no") && is(one, "one") && is(discard, "discard") => {
            return Ok((FollowChange::End, PartialLoad::Discard));
        }
        [host, port, options @ ..] => (*host, port.parse().map_err(|_| WireError::SourcePort)?, options),
        [] | [_] => return Err(WireError::Syntax),
    };
    let settings = ["masteruser", "masterauth", "tls-replication"].map(setting);
    let [mut user, mut password, mut tls] = settings.each_ref().map(String::as_str);
    let mut start: fn(FollowSource) -> FollowChange = FollowChange::Start;
    while let [keyword, values @ ..] = options {
        match values {
            rest if is(keyword, "cluster") => {
                start = FollowChange::StartCluster;
                options = rest;
            }
            [name, secret, rest @ ..] if is(keyword, "auth") => (user, password, options) = (name, secret, rest),
            [value, rest @ ..] if is(keyword, "tls") && (is(value, "yes") || is(value, "no")) => {
                tls = value;
                options = rest;
            }
            _ => return Err(WireError::Syntax),
        }
    }
    // § The host appears in INFO, where a line break would forge a field.
    let is_host = (1..=HOST_BYTES_MAX).contains(&host.len()) && host.bytes().all(|byte| byte.is_ascii_graphic());
    if !is_host || user.len() + password.len() > LOGIN_BYTES_MAX {
        return Err(WireError::SourceLogin);
    }
    let [host, user, password] = [host, user, password].map(str::to_owned);
    Ok((start(FollowSource { host, port, user, password, has_tls: is(tls, "yes") }), PartialLoad::Refuse))
}
