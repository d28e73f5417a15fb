//! A transaction of plain commands on spread keys, as one transaction for each group. Pure; `splitting.rs` sends them.
//!
//! A command with keys of several key slots, such as MSET, becomes one *step* for each key, or for each key slot if its
//! row says so. Any other command is one step. § The steps of a key slot stay in one part and in their order, so every
//! reply is what one Redis could give.
//!
//! § If one part has happened and another is refused, EXEC still answers with an array. Only the commands with a step
//! that has certainly not happened get an error.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf, BytesMut};
use kvorum_command::acl::Permissions;
use kvorum_command::{Merge, Parts, Row, Split, WireError};
use kvorum_protocol::slot::{KeySlot, SlotSet};
use kvorum_protocol::{OwnedArgs, Protocol, Reply, parse_integer, value_length};
use kvorum_runtime::collections::SortedMap;
use kvorum_topology::Topology;

use super::key_slot_parts::{check_whole, join_key_slot_parts};
use super::mixed_run::{OpenRequest, RunRequest, State};
use crate::execute::evaluate::{Answer, Piece, Request, Work};
use crate::session::{Queued, QueuedList};

/// What a step takes here and as a queued command, beside its words.
const STEP_BYTES: usize = 192;
/// What a word that every step repeats takes beside its bytes.
const WORD_BYTES: usize = 8;

pub(super) struct Division {
    whole: Arc<Request>,
    steps: Vec<Step>,
    /// The indexes of the steps' keys among their commands' words.
    key_places: Vec<u32>,
    /// The steps of each part that is under way.
    sent: Vec<Vec<usize>>,
    open_count: usize,
    /// The error of a part that has not happened.
    refusal: Option<String>,
    /// The answer to EXEC, with what is known of it.
    answer: Answer,
    pub reply_bytes: usize,
}

struct Step {
    command: u32,
    /// Its range of `Division::key_places`; empty for a whole command.
    keys: Range<u32>,
    key_slot: KeySlot,
    /// Empty until it has happened.
    reply: BytesMut,
}

impl Division {
    /// A bound on the size of all parts together.
    pub fn bytes_of(whole: &Request) -> usize {
        let added = whole.commands().iter().filter_map(|command| {
            let split = split_of(command)?;
            let args = command.args.args();
            let repeated_bytes: usize = split.repeated_words(&args).iter().map(|word| WORD_BYTES + word.len()).sum();
            Some(split.key_places(&args).len() * (STEP_BYTES + repeated_bytes))
        });
        whole.bytes + added.sum::<usize>()
    }

    pub fn new(whole: Arc<Request>) -> Self {
        let mut steps = Vec::with_capacity(whole.commands().len());
        let mut key_places = Vec::new();
        for (command, queued) in (0..).zip(whole.commands()) {
            let row = queued.row;
            let args = queued.args.args();
            let mut step = |key_slot: KeySlot, places: &[usize]| {
                let start = key_places.len() as u32;
                key_places.extend(places.iter().map(|place| *place as u32));
                Step { command, keys: start..key_places.len() as u32, key_slot, reply: BytesMut::new() }
            };
            let first = KeySlot::of_key(kvorum_command::keys_of(row, &args).next().unwrap_or_default());
            match split_of(queued) {
                None => steps.push(step(first, &[])),
                // § No key of a malformed command is written.
                Some(split) if let Err(error) = check_whole(row, split, &args) => {
                    let mut reply = Reply::default();
                    error.reply(&mut reply);
                    steps.push(Step { reply: reply.take(), ..step(first, &[]) });
                }
                Some(split @ Split { parts: Parts::PerGroup(_), .. }) => {
                    steps.extend(split.key_places(&args).map(|place| step(KeySlot::of_key(&args[place]), &[place])));
                }
                Some(split @ Split { parts: Parts::PerKeySlot, .. }) => {
                    let parts = split.key_places_by(&args, |key_slot| key_slot);
                    steps.extend(parts.iter().map(|(key_slot, places)| step(*key_slot, places)));
                }
            }
        }
        let open_count = steps.iter().filter(|step| step.reply.is_empty()).count();
        let answer = Answer::default();
        Self { whole, steps, key_places, sent: Vec::new(), open_count, refusal: None, answer, reply_bytes: 0 }
    }

    pub fn is_settled(&self) -> bool {
        self.open_count == 0 || self.refusal.is_some()
    }

    /// The steps that have not happened. A slot that is moving gets a part of its own, behind the others, so that a
    /// long run of moves cannot hold up a transaction with many keys.
    pub fn parts(&mut self, topology: &Topology, permissions: &Arc<Permissions>) -> VecDeque<RunRequest> {
        let moving: SlotSet = topology.moves().map(|(_, moved)| moved.slot).collect();
        let mut parts = SortedMap::<_, Vec<usize>>::new();
        for (index, step) in self.steps.iter().enumerate().filter(|(_, step)| step.reply.is_empty()) {
            let slot = step.key_slot.slot();
            parts.entry((moving.contains(slot).then_some(slot), topology.group_of(slot))).or_default().push(index);
        }
        self.sent = parts.into_iter().map(|(_, steps)| steps).collect();
        let part = |steps: &Vec<usize>| {
            let mut commands = QueuedList::default();
            let key_slot = Some(self.steps[steps[0]].key_slot);
            for index in steps.iter() {
                commands.push(self.command_of(&self.steps[*index]));
            }
            let row = self.whole.row;
            let bytes = commands.bytes();
            let request =
                Arc::new(Request { row, work: Work::Transaction { commands, watched: None }, key_slot, bytes });
            RunRequest::of_part(OpenRequest { request, key_slot, permissions: permissions.clone(), is_joint: false })
        };
        self.sent.iter().map(part).collect()
    }

    /// Takes back the last [`Self::parts`]. `None` if an answer makes no sense, and so its outcome is unknown.
    pub fn take_in(&mut self, parts: VecDeque<RunRequest>) -> Option<()> {
        for (part, steps) in parts.into_iter().zip(std::mem::take(&mut self.sent)) {
            let State::Answered(_, Answer { mut pieces, took, waited, .. }) = part.state else { continue };
            let Piece::Reply(mut replies) = pieces.pop()? else { return None };
            if let Some(error) = replies.strip_prefix(b"-") {
                self.refusal = Some(String::from_utf8_lossy(error.trim_ascii_end()).into_owned());
                continue;
            }
            let header = format!("*{}\r\n", steps.len());
            replies.starts_with(header.as_bytes()).then(|| replies.advance(header.len()))?;
            self.answer.took += took;
            self.answer.waited = self.answer.waited.max(waited);
            self.reply_bytes += replies.len();
            self.open_count -= steps.len();
            for index in steps {
                self.steps[index].reply = replies.split_to(value_length(&replies)?);
            }
        }
        Some(())
    }

    pub fn into_answer(self, protocol: Protocol) -> Answer {
        let Self { whole, mut steps, mut answer, refusal, open_count, reply_bytes, .. } = self;
        let mut reply = Reply::new(protocol);
        let reason = refusal.unwrap_or_default();
        if open_count > 0 && (reply_bytes == 0 || !whole.may_write()) {
            reply.error(&reason);
            steps.clear();
        } else {
            reply.array(whole.commands().len());
            reply.reserve(reply_bytes);
        }
        // Only that part was discarded.
        let reason =
            WireError::Relayed(reason.trim_start_matches("EXECABORT Transaction discarded because of: ").to_owned());
        let refusal = WireError::PartlyDone { command: whole.row.name, reason: reason.into() };
        for (steps, Queued { row, .. }) in steps.chunk_by(|one, next| one.command == next.command).zip(whole.commands())
        {
            let mark = reply.len();
            if steps.iter().any(|step| step.reply.is_empty()) {
                refusal.reply(&mut reply);
            } else {
                join(row, steps, &mut reply);
            }
            answer.tally.count_reply(row, &reply.buffer()[mark..]);
        }
        answer.pieces.push(Piece::Reply(reply.into_bytes()));
        answer
    }

    fn command_of(&self, step: &Step) -> Queued {
        let Queued { row, args } = &self.whole.commands()[step.command as usize];
        let args = args.args();
        let Some(split) = row.split.filter(|_| !step.keys.is_empty()) else { return Queued::new(row, &args) };
        let places = step.keys.clone().map(|key| self.key_places[key as usize] as usize);
        split.with_keys(&args, places, |words| Queued { row, args: OwnedArgs::from_words(words) })
    }
}

/// `None` unless the command has to be divided. A command that must not be divided was refused when it was queued.
fn split_of(Queued { row, args }: &Queued) -> Option<Split> {
    row.split.filter(|_| kvorum_command::key_slot_of(row, &args.args()) == Err(WireError::CrossSlot))
}

/// Appends one command's reply.
fn join(row: &Row, steps: &[Step], reply: &mut Reply) {
    let replies = || steps.iter().map(|step| &step.reply[..]);
    let merge = match row.split.filter(|_| !steps[0].keys.is_empty()).map(|split| split.parts) {
        None => Merge::Same,
        Some(Parts::PerGroup(merge)) => merge,
        Some(Parts::PerKeySlot) => return join_key_slot_parts(row, replies(), reply),
    };
    match merge {
        _ if let Some(error) = replies().find(|one| one.starts_with(b"-")) => reply.append_raw(error),
        Merge::Same => reply.append_raw(&steps[0].reply),
        Merge::Sum => reply.integer(replies().filter_map(|one| parse_integer(one[1..].trim_ascii_end())).sum()),
        Merge::Array => {
            reply.array(steps.len());
            for one in replies() {
                reply.append_raw(one.strip_prefix(b"*1\r\n").unwrap_or(one));
            }
        }
    }
}
