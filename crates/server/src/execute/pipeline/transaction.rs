//! Turns a connection's MULTI, queued commands and EXEC, or its call of a script, into one request.
//!
//! `mixed_run.rs` collects these requests, and `server/execute/evaluate/` runs them.

use kvorum_command::{Flag, NodeCommand, Row, Run, TransactionCommand, TransactionError, WireError};
use kvorum_control::plane::Route;
use kvorum_protocol::slot::{KeySlot, Spread};
use kvorum_protocol::{Args, Reply};
use kvorum_runtime::clock::Boottime;
use kvorum_runtime::feature::FLOOR_LEVEL;

use crate::commands::{check_queued_search, is_search};
use crate::execute::accounting::{Details, Timing};
use crate::execute::dispatch::is_splittable;
use crate::execute::evaluate::{Request, Work};
use crate::execute::pipeline::request_pipeline::Pipeline;
use crate::forward::{refusal_at, target_of};
use crate::local_node::moved;
use crate::session::{KeyMix, Queued, Transaction};

impl Pipeline<'_, '_> {
    /// Answers the request at once, or returns the transaction or script that it starts. `refusal` is what
    /// another node, which leads its keys, has against queueing it. The flag says that the transaction is to be split.
    pub(super) fn admit(
        &mut self,
        index: usize,
        row: &'static Row,
        refusal: Option<WireError>,
        reply: &mut Reply,
    ) -> Option<(Request, bool)> {
        let args = self.requests.get(index, self.bytes);
        let mark = reply.len();
        self.session.client.mark_active(Boottime::now(), self.shared.stats.number(row));
        let is_open = self.session.transaction.is_some();
        let result = match row.run {
            Run::Node(NodeCommand::Transaction(command)) => self.open_or_close(command, row, reply),
            Run::Node(NodeCommand::Watch) => Err(TransactionError::WatchInside.into()),
            _ if is_open => match refusal.map_or_else(|| self.queue(row, &args), Err) {
                Ok(()) => {
                    reply.simple("QUEUED");
                    return None;
                }
                Err(error) => {
                    self.session.abort_transaction();
                    Err(error)
                }
            },
            _ => self.script_request(row, &args).map(|request| Some((request, false))),
        };
        let mut accounting = match result {
            Ok(Some(request)) => return Some(request),
            Ok(None) => self.accounting(),
            Err(error) => {
                self.shared.stats.note_spread_refusal(&error);
                error.reply(reply);
                // A monitor must see the end of a transaction that was aborted.
                let is_shown = matches!(row.run, Run::Node(NodeCommand::Transaction(_)));
                if is_shown { self.accounting() } else { self.accounting().without_monitors() }
            }
        };
        let reply = &reply.buffer()[mark..];
        accounting.add(row, reply, Timing::default(), || Details { args, reply_bytes: reply.len() });
        None
    }

    fn open_or_close(
        &mut self,
        command: TransactionCommand,
        row: &'static Row,
        reply: &mut Reply,
    ) -> Result<Option<(Request, bool)>, WireError> {
        let session = &mut *self.session;
        match command {
            TransactionCommand::Multi if session.transaction.is_some() => return Err(TransactionError::Nested.into()),
            TransactionCommand::Multi => {
                session.transaction = Some(Transaction::open(session.client.clone(), session.permissions.clone()))
            }
            TransactionCommand::Discard => {
                session.transaction.take().ok_or(TransactionError::NotOpen("DISCARD"))?;
                session.take_watched();
            }
            TransactionCommand::Exec => {
                if let Some(Err(error)) =
                    session.transaction.as_ref().map(|open| open.check_again(&session.permissions, session.database))
                {
                    session.note_refusal(&error, &self.shared.access());
                    session.transaction = None;
                    session.take_watched();
                    return Err(TransactionError::AbortedBy(Box::new(error.into())).into());
                }
                let mut transaction = session.transaction.take().ok_or(TransactionError::NotOpen("EXEC"))?;
                let mut mix = std::mem::take(&mut transaction.mix);
                let watched = session.take_watched();
                let commands = transaction.close()?;
                if watched.as_ref().is_some_and(|watched| watched.is_incomplete) {
                    return Err(TransactionError::Aborted.into());
                }
                let mut keys = commands.iter().filter_map(|Queued { row, args }| first_key_slot(row, &args.args()));
                let key_slot = keys.next().or(watched.as_ref().and_then(|watched| watched.key_slot));
                let bytes = commands.bytes();
                let is_plain = commands.rows().iter().all(|row| row.node_command().is_none() && !row.swaps_databases());
                let request = Request { row, work: Work::Transaction { commands, watched }, key_slot, bytes };
                if let Some(watched) = request.watched() {
                    mix.add_all(&watched.mix);
                }
                // § With `--spread`, the keys' names decide here, and leaders do not compare key slots again.
                if mix.is_apart() && (mix.has_home() || !is_plain || request.watched().is_some()) {
                    let remark = ", in a transaction with WATCH, a script or a command without keys";
                    return Err(mix.error_with(if mix.has_home() { "" } else { remark }));
                }
                return Ok(Some((request, mix.is_apart())));
            }
        }
        reply.ok();
        Ok(None)
    }

    /// As in Redis, a command that cannot run on this node is refused when it is queued.
    fn queue(&mut self, row: &'static Row, args: &Args<'_>) -> Result<(), WireError> {
        if row.has(Flag::NoMulti) {
            return Err(TransactionError::NotAllowed.into());
        }
        // § A transaction is forwarded whole, and a leader of an earlier release cannot decode the commands of later
        // ones.
        let needed = row.docs.level();
        if needed > FLOOR_LEVEL
            && let current = self.shared.local.control.replicas.topology().level()
            && current < needed
        {
            return Err(WireError::FeatureLevel { needed, current });
        }
        let queued: &[Queued] = self.session.transaction.as_ref().expect("the caller has checked").commands();
        if is_search(row) || queued.first().is_some_and(|first| is_search(first.row)) {
            check_queued_search(row, queued, self.session)?;
        }
        // In plain mode, shard channels belong to no slot.
        let is_channel = matches!(row.run, Run::Node(NodeCommand::Pubsub(_) | NodeCommand::Publish(_)));
        match target_of(row, args, &self.shared.local) {
            _ if is_channel && !self.shared.config.cluster_enabled => (),
            Ok(target) => match self.shared.local.control.routes.route(target.key_slot) {
                Route::Local(group) => refusal_at(&group, target, args, &self.shared.local).map_or(Ok(()), Err)?,
                // § EXEC answers null. After an error, a client may send the transaction again without its WATCH.
                Route::Moved(_) | Route::Down if self.is_watching(target.key_slot) => (),
                Route::Moved(address) if self.shared.config.cluster_enabled => {
                    self.session.note_redirect();
                    return Err(moved(target.key_slot, &address));
                }
                Route::Down => return Err(WireError::ClusterDown),
                // EXEC waits for a leader, or is forwarded.
                Route::Moved(_) | Route::Park => (),
            },
            Err(error) if Spread::is_on() && is_splittable(row, args, &error) => {
                let mix = KeyMix::of(kvorum_command::keys_of(row, args));
                if mix.has_home() {
                    return Err(mix.error());
                }
            }
            Err(error) if error.is_cross_slot() => return Err(error),
            // It has no keys, or it will answer with its own error.
            Err(_) => (),
        }
        let transaction = self.session.transaction.as_mut().expect("the caller has checked");
        if Spread::is_on() && first_key_slot(row, args).is_some() {
            for key in kvorum_command::keys_of(row, args) {
                transaction.mix.add(key);
            }
        } else if Spread::is_on() && matches!(row.run, Run::Node(NodeCommand::Eval(_))) {
            transaction.mix.add(KeyMix::NO_KEY);
        }
        transaction.queue(row, args)
    }

    /// Whether the connection watches keys that a transaction on this slot may depend on.
    fn is_watching(&self, key_slot: KeySlot) -> bool {
        let watched = self.session.watched.as_ref().and_then(|watched| watched.key_slot);
        watched.is_some_and(|watched| watched == key_slot || self.shared.local.has_single_group())
    }

    fn script_request(&self, row: &'static Row, args: &Args<'_>) -> Result<Request, WireError> {
        let key_slot = match kvorum_command::key_slot_of(row, args) {
            Ok(key_slot) => key_slot,
            Err(_) => Some(target_of(row, args, &self.shared.local)?.key_slot),
        };
        let bytes = Queued::bytes_of(args);
        if bytes > kvorum_command::op::ARGUMENT_BYTES_MAX {
            return Err(WireError::CommandTooLarge);
        }
        Ok(Request { row, work: Work::Script(Queued::new(row, args)), key_slot, bytes })
    }
}

/// The slot by which a queued command routes its transaction.
fn first_key_slot(row: &Row, args: &Args<'_>) -> Option<KeySlot> {
    let has_keys = !matches!(row.run, Run::Node(command) if !matches!(command, NodeCommand::Eval(_)));
    kvorum_command::keys_of(row, args).next().filter(|_| has_keys).map(KeySlot::of_key)
}
