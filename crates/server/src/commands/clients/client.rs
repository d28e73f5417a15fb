//! CLIENT.

use std::sync::atomic::Ordering;
use std::time::Duration;

use kvorum_command::{ClientCommand, WireError, parse_integer};
use kvorum_group::ClientPause;
use kvorum_protocol::{Args, Protocol};
use kvorum_runtime::collections::CollectTree;

use crate::clients::{ClientFilter, Paused, Unblocked};
use crate::commands::clients::connection::check_client_text;
use crate::commands::clients::selection::{Purpose, Selection};
use crate::commands::clients::{client_search, cluster_pause, tracking};
use crate::commands::context::CommandContext;
use crate::commands::wait::timeout_argument;
use crate::session::{Flow, ReplyMode};

pub async fn run(command: ClientCommand, args: &Args<'_>, context: &mut CommandContext<'_>) -> Flow {
    match answer(command, args, context).await {
        Ok(flow) => flow,
        Err(error) => {
            error.reply(context.reply);
            Flow::Continue
        }
    }
}

async fn answer(command: ClientCommand, args: &Args<'_>, context: &mut CommandContext<'_>) -> Result<Flow, WireError> {
    let client = context.session.client.clone();
    match command {
        ClientCommand::Id => context.reply.integer(i64::try_from(client.id).unwrap_or(i64::MAX)),
        ClientCommand::Info => {
            context.reply.verbatim("txt", &client_search::line_of(&client, &context.shared.diagnostics()))
        }
        ClientCommand::List => {
            let selection = Selection::parse(args, Purpose::List, client.id)?;
            selection.check_users(&context.shared.users)?;
            let lines = client_search::list(&selection, &context.shared.diagnostics()).await;
            context.reply.verbatim("txt", &lines.iter().map(|(_, line)| &line[..]).collect::<Vec<_>>().concat());
        }
        ClientCommand::Setname => {
            let name = &args[2];
            check_client_text(name, WireError::ClientName)?;
            context.session.set_name(name);
            context.reply.ok();
        }
        ClientCommand::Getname => {
            let name = client.names().name;
            if name.is_empty() { context.reply.null() } else { context.reply.bulk(&name) }
        }
        ClientCommand::Setinfo => set_info(args, context)?,
        ClientCommand::Reply => set_reply_mode(&args[2], context)?,
        // § A Sentinel that takes this node for a stray replica would close all its clients every ten seconds.
        ClientCommand::Kill if context.session.client.names().is_sentinel() => return Err(WireError::FromSentinel),
        ClientCommand::Kill => return kill(args, context).await,
        ClientCommand::Pause => pause(args, context).await?,
        ClientCommand::Unpause => unpause(context).await?,
        ClientCommand::NoEvict => {
            client.switches.no_evict.store(on_or_off(&args[2])?, Ordering::Relaxed);
            context.reply.ok();
        }
        ClientCommand::NoTouch => {
            client.switches.no_touch.store(on_or_off(&args[2])?, Ordering::Relaxed);
            context.reply.ok();
        }
        ClientCommand::Tracking => tracking::tracking(args, context).await?,
        ClientCommand::Trackinginfo => tracking::trackinginfo(context),
        ClientCommand::Getredir => context.reply.integer(client.switches.shown_redirect()),
        ClientCommand::Caching => tracking::caching(&args[2], context)?,
        ClientCommand::MaintNotifications => set_notifications(args, context)?,
        ClientCommand::Unblock => unblock(args, context).await?,
        ClientCommand::Capa => {
            let is_named = args.iter().skip(2).any(|word| word.eq_ignore_ascii_case(b"redirect"));
            client.switches.takes_redirects.fetch_or(is_named, Ordering::Relaxed);
            context.reply.ok();
        }
    }
    Ok(Flow::Continue)
}

fn on_or_off(word: &[u8]) -> Result<bool, WireError> {
    if word.eq_ignore_ascii_case(b"on") {
        Ok(true)
    } else if word.eq_ignore_ascii_case(b"off") {
        Ok(false)
    } else {
        Err(WireError::Syntax)
    }
}

/// What kind of address the client would like to be told makes no difference: it is the one that CLUSTER SLOTS names.
fn set_notifications(args: &Args<'_>, context: &mut CommandContext<'_>) -> Result<(), WireError> {
    let wanted = on_or_off(&args[2])?;
    let of_kind = args.len() == 5 && args[3].eq_ignore_ascii_case(b"moving-endpoint-type");
    let known = ["none", "internal-ip", "internal-fqdn", "external-ip", "external-fqdn"];
    let is_known = || known.iter().any(|kind| args[4].eq_ignore_ascii_case(kind.as_bytes()));
    if args.len() > 3 && !(of_kind && is_known()) {
        return Err(WireError::Syntax);
    }
    if wanted && context.session.protocol == Protocol::Resp2 {
        return Err(WireError::NotificationsNeedResp3);
    }
    // The clients of a plain node know no slots, so there is nothing to tell them.
    let is_told = wanted && context.shared.config.cluster_enabled;
    context.session.notifications = is_told.then(|| context.shared.notifications.subscribe());
    context.reply.ok();
    Ok(())
}

fn set_info(args: &Args<'_>, context: &mut CommandContext<'_>) -> Result<(), WireError> {
    let attribute = &args[2];
    let value = &args[3];
    let is_name = attribute.eq_ignore_ascii_case(b"lib-name");
    if !is_name && !attribute.eq_ignore_ascii_case(b"lib-ver") {
        return Err(WireError::UnrecognizedOption(WireError::echo(attribute)));
    }
    check_client_text(value, WireError::ClientAttribute(WireError::echo(attribute)))?;
    context.session.client.rename(|names| {
        let place = if is_name { &mut names.library_name } else { &mut names.library_version };
        *place = value.into();
    });
    context.reply.ok();
    Ok(())
}

/// OFF and SKIP are not answered themselves.
fn set_reply_mode(word: &[u8], context: &mut CommandContext<'_>) -> Result<(), WireError> {
    if word.eq_ignore_ascii_case(b"on") {
        context.session.reply_mode = ReplyMode::On;
        context.reply.ok();
    } else if word.eq_ignore_ascii_case(b"off") {
        context.session.reply_mode = ReplyMode::Off;
    } else if word.eq_ignore_ascii_case(b"skip") {
        if context.session.reply_mode != ReplyMode::Off {
            context.session.reply_mode = ReplyMode::SkipNext;
        }
    } else {
        return Err(WireError::Syntax);
    }
    Ok(())
}

async fn kill(args: &Args<'_>, context: &mut CommandContext<'_>) -> Result<Flow, WireError> {
    let own = context.session.client.id;
    let old_form = args.len() == 3;
    let filter = if old_form {
        ClientFilter { addr: Some(args[2].into()), ..ClientFilter::default() }
    } else {
        let mut selection = Selection::parse(args, Purpose::Kill, own)?;
        selection.check_users(&context.shared.users)?;
        if selection.needs_lines() {
            let lines = client_search::list(&selection, &context.shared.diagnostics()).await;
            selection.filter.ids = Some(lines.into_iter().map(|(id, _)| id).collect_tree());
        }
        selection.filter
    };
    // The caller gets its reply before its connection is closed.
    let kills_itself = filter.covers(&context.session.client);
    let count = client_search::kill(ClientFilter { except: Some(own), ..filter }, &context.shared.diagnostics()).await;
    match (old_form, count + usize::from(kills_itself)) {
        (true, 0) => return Err(WireError::NoSuchClient),
        (true, _) => context.reply.ok(),
        (false, count) => context.reply.integer(i64::try_from(count).unwrap_or(i64::MAX)),
    }
    Ok(if kills_itself { Flow::Close } else { Flow::Continue })
}

async fn pause(args: &Args<'_>, context: &mut CommandContext<'_>) -> Result<(), WireError> {
    let (what, duration) = parse_pause(args)?;
    if context.shared.config.cluster_enabled {
        context.shared.pause.start(what, duration);
    } else {
        let pause = ClientPause { holds_reads: what == Paused::All, duration };
        Box::pin(cluster_pause::change(Some(pause), context)).await?;
    }
    context.reply.ok();
    Ok(())
}

async fn unpause(context: &mut CommandContext<'_>) -> Result<(), WireError> {
    if context.shared.config.cluster_enabled {
        context.shared.pause.end();
    }
    // A proxy or a node in plain mode pauses the nodes in cluster mode too.
    if !context.shared.config.cluster_enabled || context.shared.pause.follows_cluster() {
        Box::pin(cluster_pause::change(None, context)).await?;
    }
    context.reply.ok();
    Ok(())
}

fn parse_pause(args: &Args<'_>) -> Result<(Paused, Duration), WireError> {
    let what = match args.get(3) {
        None => Paused::All,
        Some(_) if args.len() > 4 => return Err(WireError::subcommand_or_arity("CLIENT", &args[1])),
        Some(mode) if mode.eq_ignore_ascii_case(b"all") => Paused::All,
        Some(mode) if mode.eq_ignore_ascii_case(b"write") => Paused::Writes,
        Some(_) => return Err(WireError::PauseMode),
    };
    Ok((what, timeout_argument(&args[2])?))
}

async fn unblock(args: &Args<'_>, context: &mut CommandContext<'_>) -> Result<(), WireError> {
    let (id, how) = parse_unblock(args)?;
    // No client has the id 0.
    let woken = client_search::unblock(u64::try_from(id).unwrap_or(0), how, &context.shared.diagnostics()).await;
    context.reply.integer(i64::from(woken));
    Ok(())
}

fn parse_unblock(args: &Args<'_>) -> Result<(i64, Unblocked), WireError> {
    let how = match args.get(3) {
        _ if args.len() > 4 => return Err(WireError::subcommand_or_arity("CLIENT", &args[1])),
        None => Unblocked::TimedOut,
        Some(reason) if reason.eq_ignore_ascii_case(b"timeout") => Unblocked::TimedOut,
        Some(reason) if reason.eq_ignore_ascii_case(b"error") => Unblocked::Refused,
        Some(_) => return Err(WireError::UnblockReason),
    };
    Ok((parse_integer(&args[2]).ok_or(WireError::NotAnInteger)?, how))
}

#[cfg(test)]
mod tests {
    use kvorum_protocol::OwnedArgs;

    use super::*;
    use crate::commands::fixture::args;

    fn filter(words: &[&str]) -> Result<ClientFilter, String> {
        let words = OwnedArgs::from_words(words);
        Selection::parse(&words.args(), Purpose::Kill, 7)
            .map(|selection| selection.filter)
            .map_err(|error| error.to_string())
    }

    #[test]
    fn client_kill_spares_the_caller_unless_told_otherwise() {
        assert_eq!(filter(&["client", "kill", "type", "normal"]).unwrap().except, Some(7));
        assert_eq!(filter(&["client", "kill", "type", "normal", "skipme", "no"]).unwrap().except, None);
        assert!(filter(&["client", "kill", "type", "replica"]).unwrap().nobody);
        assert_eq!(filter(&["client", "kill", "type", "pubsub"]).unwrap().is_subscriber, Some(true));
        assert_eq!(filter(&["client", "kill", "id", "3"]).unwrap().ids, Some([3].into()));
    }

    #[test]
    fn a_wrong_filter_is_refused_in_redis_words() {
        for (words, text) in [
            (&["client", "kill", "id", "0"][..], "ERR client-id should be greater than 0"),
            (&["client", "kill", "id"], "ERR syntax error"),
            (&["client", "kill", "what", "x"], "ERR syntax error"),
            (&["client", "kill", "skipme", "maybe"], "ERR syntax error"),
            (&["client", "kill", "type", "robot"], "ERR Unknown client type 'robot'"),
        ] {
            assert_eq!(filter(words).unwrap_err(), text);
        }
    }

    #[test]
    fn a_list_by_ids_that_nobody_has_is_empty_and_no_error() {
        let listed = |line: &str| {
            let words = args(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
            Selection::parse(&words.args(), Purpose::List, 7)
                .map(|selection| selection.filter.ids)
                .map_err(|error| error.to_string())
        };
        assert_eq!(listed("client list id -1 7"), Ok(Some([7].into())));
        assert_eq!(listed("client list id 0"), Ok(Some([0].into())));
        assert_eq!(listed("client list id x"), Err("ERR Invalid client ID".to_owned()));
    }

    #[test]
    fn a_wrong_pause_is_refused_in_redis_words() {
        for (line, text) in [
            ("client pause 10 x", "ERR CLIENT PAUSE mode must be WRITE or ALL"),
            ("client pause x all", "ERR timeout is not an integer or out of range"),
            ("client pause -1", "ERR timeout is negative"),
            ("client pause 9223372036854775807", "ERR timeout is out of range"),
            (
                "client pause 10 write x",
                "ERR unknown subcommand or wrong number of arguments for 'pause'. Try CLIENT HELP.",
            ),
        ] {
            let words = args(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
            assert_eq!(parse_pause(&words.args()).unwrap_err().to_string(), text);
        }
    }

    #[test]
    fn a_wrong_unblock_is_refused_in_redis_words() {
        for (line, text) in [
            ("client unblock 1 x", "ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR"),
            ("client unblock x", "ERR value is not an integer or out of range"),
            (
                "client unblock 1 error x",
                "ERR unknown subcommand or wrong number of arguments for 'unblock'. Try CLIENT HELP.",
            ),
        ] {
            let words = args(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
            assert_eq!(parse_unblock(&words.args()).unwrap_err().to_string(), text);
        }
    }

    #[test]
    fn names_in_the_client_list_are_one_plain_word() {
        let check = |text: &[u8]| check_client_text(text, WireError::ClientName).map_err(|error| error.to_string());
        assert!(check(b"worker-1").is_ok() && check(b"").is_ok() && check(&[b'a'; 4096]).is_ok());
        for wrong in [&b"a b"[..], b"a\n", b"\xff"] {
            assert!(check(wrong).unwrap_err().contains("cannot contain spaces"));
        }
        assert!(check(&[b'a'; 4097]).unwrap_err().ends_with("at most 4096 bytes"));
    }
}
