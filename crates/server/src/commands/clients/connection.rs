//! PING, SELECT, TIME, READONLY, AUTH, HELLO, RESET.

use std::sync::atomic::Ordering;

use kvorum_command::acl::DEFAULT_USER;
use kvorum_command::{Denial, DenialReason, WireError, database_argument, modules_reply, parse_integer};
use kvorum_protocol::{Args, Protocol, Reply};

use crate::access::{Access, DenialContext};
use crate::clients::CLIENT_TEXT_BYTES_MAX;
use crate::commands::context::CommandContext;
use crate::local_node::LocalNode;
use crate::session::Session;

pub fn ping(args: &Args<'_>, context: &mut CommandContext<'_>) {
    match (args.len(), args.get(1)) {
        (1 | 2, message) if context.session.is_in_subscriber_mode() => {
            context.reply.array(2);
            context.reply.bulk(b"pong");
            context.reply.bulk(message.unwrap_or_default());
        }
        (1, _) => context.reply.simple("PONG"),
        (2, Some(message)) => context.reply.bulk(message),
        (_, _) => WireError::WrongArity("ping").reply(context.reply),
    }
}

pub fn select(args: &Args<'_>, context: &mut CommandContext<'_>) {
    match database_argument(&args[1]) {
        Ok(database) => {
            context.session.select(database);
            context.reply.ok();
        }
        Err(error) => error.reply(context.reply),
    }
}

/// § A server or proxy whose clock is wrong answers with the cluster's time, because clients, scripts and imports
/// compute absolute expiry times from the answer.
pub fn time(context: &mut CommandContext<'_>) {
    let own_us = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_micros().cast_signed();
    let now_us = own_us - 1000 * i128::from(context.shared.local.control.replicas.wall_error_ms());
    context.reply.array(2);
    context.reply.bulk((now_us / 1_000_000).to_string().as_bytes());
    context.reply.bulk((now_us % 1_000_000).to_string().as_bytes());
}

/// As in Redis, the start of the process counts as a save.
pub fn last_save(context: &mut CommandContext<'_>) {
    let saved_at = context.shared.saves.figures().succeeded_at.unwrap_or(context.shared.started.1);
    context.reply.integer(saved_at.as_ms() / 1000);
}

/// Lets the client subscribe to shard channels at a replica. Reads are answered by leaders alone.
pub fn set_readonly(context: &mut CommandContext<'_>, readonly: bool) {
    context.session.client.switches.readonly.store(readonly, Ordering::Relaxed);
    context.reply.ok();
}

pub fn auth(args: &Args<'_>, context: &mut CommandContext<'_>) {
    let outcome = match (args.get(1), args.get(2), args.len()) {
        (Some(password), None, 2) => {
            if context.shared.access().has_password() {
                authenticate(DEFAULT_USER, password, &context.shared.access(), context.session)
            } else {
                Err(WireError::AuthWithoutPassword)
            }
        }
        (Some(user), Some(password), 3) => authenticate(user, password, &context.shared.access(), context.session),
        (_, _, _) => Err(WireError::Syntax),
    };
    match outcome {
        Ok(()) => context.reply.ok(),
        Err(error) => error.reply(context.reply),
    }
}

/// A failure leaves the connection with the user that it had.
fn authenticate(user: &[u8], password: &[u8], access: &Access<'_>, session: &mut Session) -> Result<(), WireError> {
    let is_right = match access.users.get(user).filter(|account| account.user.accepts(password)) {
        // § `nopass` does not open the default user past this node's `requirepass` or protected mode.
        Some(account) if user == DEFAULT_USER && account.user.is_nopass => {
            let is_open = || access.is_open_to(session.client.addr.ip());
            access.local.parameters.tunables().requirepass.as_ref().map_or_else(is_open, |secret| secret.is(password))
        }
        account => account.is_some(),
    };
    if !is_right {
        let denial = Denial::new(user, DenialReason::Auth, b"AUTH");
        access.note_denial(&denial, 1, DenialContext::TopLevel, &session.client);
        return Err(WireError::WrongPass);
    }
    session.switch_user(user, access.users);
    session.authenticated = true;
    Ok(())
}

pub fn reset(context: &mut CommandContext<'_>) {
    context.session.reset(&context.shared.access(), &context.shared.messaging());
    context.reply.set_protocol(Protocol::Resp2);
    context.reply.simple("RESET");
}

/// What HELLO asks for, checked before anything changes.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Hello<'a> {
    pub protocol: Option<Protocol>,
    pub credentials: Option<(&'a [u8], &'a [u8])>,
    pub name: Option<&'a [u8]>,
}

impl<'a> Hello<'a> {
    pub fn parse(args: &Args<'a>) -> Result<Self, WireError> {
        let mut hello = Self::default();
        let Some(version) = args.get(1) else { return Ok(hello) };
        hello.protocol = Some(match parse_integer(version).ok_or(WireError::ProtoNotAnInteger)? {
            2 => Protocol::Resp2,
            3 => Protocol::Resp3,
            _ => return Err(WireError::NoProto),
        });
        let mut at = 2;
        while let Some(option) = args.get(at) {
            match (args.get(at + 1), args.get(at + 2)) {
                (Some(user), Some(password)) if option.eq_ignore_ascii_case(b"auth") => {
                    hello.credentials = Some((user, password));
                    at += 3;
                }
                (Some(name), _) if option.eq_ignore_ascii_case(b"setname") => {
                    check_client_text(name, WireError::ClientName)?;
                    hello.name = Some(name);
                    at += 2;
                }
                (_, _) => return Err(WireError::HelloOption(WireError::echo(option))),
            }
        }
        Ok(hello)
    }
}

/// Checks that `text` may appear in a line of CLIENT LIST. `special` is the error for a space, a line end or another
/// special character.
pub fn check_client_text(text: &[u8], special: WireError) -> Result<(), WireError> {
    if text.len() > CLIENT_TEXT_BYTES_MAX {
        return Err(WireError::ClientTextTooLong(CLIENT_TEXT_BYTES_MAX));
    }
    if text.iter().all(|byte| (b'!'..=b'~').contains(byte)) { Ok(()) } else { Err(special) }
}

pub fn hello(args: &Args<'_>, context: &mut CommandContext<'_>) {
    if let Err(error) = try_hello(args, context) {
        error.reply(context.reply);
    }
}

fn try_hello(args: &Args<'_>, context: &mut CommandContext<'_>) -> Result<(), WireError> {
    let hello = Hello::parse(args)?;
    if let Some((user, password)) = hello.credentials {
        authenticate(user, password, &context.shared.access(), context.session)?;
    }
    // As in Redis also when there is no password any more.
    if !context.session.authenticated {
        return Err(WireError::NoAuthHello);
    }
    if let Some(name) = hello.name {
        context.session.set_name(name);
    }
    if let Some(protocol) = hello.protocol {
        context.session.set_protocol(protocol);
        context.reply.set_protocol(protocol);
    }
    describe_server(&context.shared.local, context.session, context.reply);
    Ok(())
}

fn describe_server(local: &LocalNode, session: &Session, reply: &mut Reply) {
    let zone = &local.parameters.tunables().availability_zone;
    reply.map(7 + usize::from(!zone.is_empty()));
    reply.bulk(b"server");
    // Clients look for this word before they use what they know of Redis.
    reply.bulk(b"redis");
    reply.bulk(b"version");
    reply.bulk(local.redis_version().as_bytes());
    reply.bulk(b"proto");
    reply.integer(match session.protocol {
        Protocol::Resp2 => 2,
        Protocol::Resp3 => 3,
    });
    reply.bulk(b"id");
    reply.integer(i64::try_from(session.client.id).unwrap_or(i64::MAX));
    reply.bulk(b"mode");
    reply.bulk(if local.config.cluster_enabled { b"cluster" } else { b"standalone" });
    reply.bulk(b"role");
    reply.bulk(b"master");
    reply.bulk(b"modules");
    modules_reply(reply);
    if !zone.is_empty() {
        reply.bulk(b"availability_zone");
        reply.bulk(zone.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use kvorum_protocol::OwnedArgs;

    use super::*;

    fn parse(words: &[&'static str]) -> Result<String, String> {
        let words = OwnedArgs::from_words(words);
        match Hello::parse(&words.args()) {
            Ok(hello) => Ok(format!(
                "{:?} {} {}",
                hello.protocol,
                hello.credentials.is_some(),
                hello.name.map(String::from_utf8_lossy).unwrap_or_default()
            )),
            Err(error) => Err(error.to_string()),
        }
    }

    #[test]
    fn hello_takes_its_options_in_any_order() {
        assert_eq!(parse(&["HELLO"]).unwrap(), "None false ");
        assert_eq!(parse(&["HELLO", "3"]).unwrap(), "Some(Resp3) false ");
        assert_eq!(parse(&["hello", "2", "SETNAME", "a", "auth", "u", "p"]).unwrap(), "Some(Resp2) true a");
    }

    #[test]
    fn a_wrong_hello_is_refused_in_redis_words() {
        for (words, text) in [
            (&["HELLO", "x"][..], "ERR Protocol version is not an integer or out of range"),
            (&["HELLO", "4"], "NOPROTO unsupported protocol version"),
            (&["HELLO", "3", "AUTH", "u"], "ERR Syntax error in HELLO option 'AUTH'"),
            (&["HELLO", "3", "what"], "ERR Syntax error in HELLO option 'what'"),
            (
                &["HELLO", "3", "SETNAME", "a b"],
                "ERR Client names cannot contain spaces, newlines or special characters.",
            ),
        ] {
            assert_eq!(parse(words).unwrap_err(), text);
        }
    }
}
