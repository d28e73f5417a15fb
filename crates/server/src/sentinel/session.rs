//! One Sentinel client's state, and the commands that change it. The port has one user, `default`.

use kvorum_command::acl::DEFAULT_USER;
use kvorum_command::{PubsubError, WireError};
use kvorum_protocol::{Args, Protocol, Reply};

use crate::commands::{Hello, check_client_text};
use crate::local_node::LocalNode;
use crate::sentinel::subscriptions::Subscriptions;
use crate::sentinel::table::Verb;
use crate::sentinel::view::View;
use crate::sentinel::{reports, table};
use crate::session::Flow;

pub struct Session<'a> {
    id: i64,
    local: &'a LocalNode,
    view: View,
    is_authenticated: bool,
    name: Vec<u8>,
    subscriptions: Subscriptions,
}

impl<'a> Session<'a> {
    pub fn new(id: i64, local: &'a LocalNode, view: View) -> Self {
        let is_authenticated = local.config.sentinel_password().is_none();
        Self { id, local, view, is_authenticated, name: Vec::new(), subscriptions: Subscriptions::default() }
    }

    /// Adopts a new view, and writes the events that the client has subscribed to.
    pub fn follow(&mut self, view: View, reply: &mut Reply) {
        for event in view.events_since(&self.view, &self.local.config.sentinel_name) {
            self.subscriptions.deliver(&event, reply);
        }
        self.view = view;
    }

    pub fn answer(&mut self, args: &Args<'_>, reply: &mut Reply) -> Flow {
        self.run(args, reply).inspect_err(|error| error.reply(reply)).unwrap_or(Flow::Continue)
    }

    fn run(&mut self, args: &Args<'_>, reply: &mut Reply) -> Result<Flow, WireError> {
        let row = table::row_of(args)?;
        if !self.is_authenticated && !matches!(row.verb, Verb::Auth | Verb::Hello | Verb::Quit) {
            return Err(WireError::NoAuth);
        }
        let only_listens = reply.protocol() == Protocol::Resp2 && !self.subscriptions.is_empty();
        if only_listens && !matches!(row.verb, Verb::Subscribe(_) | Verb::Unsubscribe(_) | Verb::Ping | Verb::Quit) {
            return Err(PubsubError::SubscriberMode(row.name).into());
        }
        match row.verb {
            Verb::Auth => self.auth(args, reply)?,
            Verb::Client => self.client(args, reply)?,
            Verb::Command => table::command(args, reply)?,
            Verb::Hello => self.hello(args, reply)?,
            Verb::Info => reports::info(args, &self.view, self.local, reply),
            Verb::Ping if args.len() > 2 => return Err(WireError::WrongArity(row.name)),
            Verb::Ping if only_listens => {
                reply.array(2);
                reply.bulk(b"pong");
                reply.bulk(args.get(1).unwrap_or_default());
            }
            Verb::Ping if args.len() == 2 => reply.bulk(&args[1]),
            Verb::Ping => reply.simple("PONG"),
            Verb::Quit => {
                reply.ok();
                return Ok(Flow::Close);
            }
            Verb::Role => reports::role(self.local, reply),
            Verb::Sentinel => reports::sentinel(args, &self.view, self.local, reply),
            Verb::Subscribe(kind) => self.subscriptions.add(kind, row.name, &args.behind(1), reply)?,
            Verb::Unsubscribe(kind) => self.subscriptions.remove(kind, row.name, &args.behind(1), reply),
        }
        Ok(Flow::Continue)
    }

    fn auth(&mut self, args: &Args<'_>, reply: &mut Reply) -> Result<(), WireError> {
        match args.len() {
            2 if self.local.config.sentinel_password().is_none() => return Err(WireError::AuthWithoutPassword),
            2 => self.authenticate(DEFAULT_USER, &args[1])?,
            3 => self.authenticate(&args[1], &args[2])?,
            _ => return Err(WireError::Syntax),
        }
        reply.ok();
        Ok(())
    }

    fn authenticate(&mut self, user: &[u8], password: &[u8]) -> Result<(), WireError> {
        if user != DEFAULT_USER || self.local.config.sentinel_password().is_some_and(|secret| !secret.is(password)) {
            return Err(WireError::WrongPass);
        }
        self.is_authenticated = true;
        Ok(())
    }

    fn hello(&mut self, args: &Args<'_>, reply: &mut Reply) -> Result<(), WireError> {
        let hello = Hello::parse(args)?;
        if let Some((user, password)) = hello.credentials {
            self.authenticate(user, password)?;
        }
        if !self.is_authenticated {
            return Err(WireError::NoAuthHello);
        }
        if let Some(name) = hello.name {
            self.name = name.to_vec();
        }
        reply.set_protocol(hello.protocol.unwrap_or(reply.protocol()));
        reply.map(6);
        let version = self.local.redis_version();
        ["server", "redis", "version", &version, "proto"].iter().for_each(|word| reply.bulk(word.as_bytes()));
        reply.integer(if reply.protocol() == Protocol::Resp2 { 2 } else { 3 });
        reply.bulk(b"id");
        reply.integer(self.id);
        ["mode", "sentinel", "modules"].iter().for_each(|word| reply.bulk(word.as_bytes()));
        reply.array(0);
        Ok(())
    }

    fn client(&mut self, args: &Args<'_>, reply: &mut Reply) -> Result<(), WireError> {
        match (args[1].to_ascii_lowercase().as_slice(), args.len()) {
            (b"id", 2) => reply.integer(self.id),
            (b"getname", 2) if self.name.is_empty() => reply.null(),
            (b"getname", 2) => reply.bulk(&self.name),
            (b"setname", 3) => {
                check_client_text(&args[2], WireError::ClientName)?;
                self.name = args[2].to_vec();
                reply.ok();
            }
            // Libraries send this when they connect. The port has no CLIENT LIST that would show the value.
            (b"setinfo", 4) => reply.ok(),
            _ => return Err(WireError::subcommand_or_arity("CLIENT", &args[1])),
        }
        Ok(())
    }
}
