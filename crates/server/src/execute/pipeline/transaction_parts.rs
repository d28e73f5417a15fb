//! A transaction of plain commands on spread keys, as one transaction for each group. Pure; `splitting.rs` sends them.
//!
//! A command with keys of several key slots, such as MSET, becomes one *step* for each key. Any other command is one
//! step. § The steps of a key slot stay in one part and in their order, so every reply is what one Redis could give.
//!
//! § If one part has happened and another is refused, EXEC still answers with an array. Only the commands with a step
//! that has certainly not happened get an error.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Buf, BytesMut};
use kvorum_command::WireError;
use kvorum_command::acl::Permissions;
use kvorum_protocol::slot::{KeySlot, SlotSet};
use kvorum_protocol::{OwnedArgs, Protocol, Reply, parse_integer, value_length};
use kvorum_runtime::collections::SortedMap;
use kvorum_topology::Topology;

use super::mixed_run::{Open, State, Waiting};
use crate::execute::evaluate::{Answer, Piece, Request, Work};
use crate::per_group::Merge;
use crate::session::{Queued, QueuedList};

/// What a step takes here and as a queued command, beside its words.
const STEP_BYTES: usize = 192;
/// What a word that every step repeats takes beside its bytes.
const WORD_BYTES: usize = 8;

pub(super) struct Division {
    whole: Arc<Request>,
    steps: Vec<Step>,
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
    command: usize,
    /// The index of its key among the command's words; 0 for a whole command.
    key_at: u32,
    key_slot: KeySlot,
    /// Empty until it has happened.
    reply: BytesMut,
}

impl Division {
    /// A bound on the size of all parts together.
    pub fn bytes_of(whole: &Request) -> usize {
        let added = whole.commands().iter().filter_map(|command| {
            let (merge, args) = (merge_of(command)?, command.args.args());
            let repeated_bytes: usize = merge.repeated_words(&args).iter().map(|word| WORD_BYTES + word.len()).sum();
            Some(merge.key_places(&args).len() * (STEP_BYTES + repeated_bytes))
        });
        whole.bytes + added.sum::<usize>()
    }

    pub fn new(whole: Arc<Request>) -> Self {
        let mut steps = Vec::with_capacity(whole.commands().len());
        for (command, queued) in whole.commands().iter().enumerate() {
            let (row, args) = (queued.row, queued.args.args());
            let step = |key_at: usize, key: &[u8]| Step {
                command,
                key_at: key_at as u32,
                key_slot: KeySlot::of_key(key),
                reply: BytesMut::new(),
            };
            match (merge_of(queued), kvorum_command::keys_of(row, &args).next().unwrap_or_default()) {
                (None, key) => steps.push(step(0, key)),
                // § No key of a malformed command is written.
                (Some(merge), key) if let Err(error) = check(queued, merge) => {
                    let mut reply = Reply::default();
                    error.reply(&mut reply);
                    steps.push(Step { reply: reply.take(), ..step(0, key) });
                }
                (Some(merge), _) => steps.extend(merge.key_places(&args).map(|at| step(at, &args[at]))),
            }
        }
        let open_count = steps.iter().filter(|step| step.reply.is_empty()).count();
        Self { whole, steps, sent: Vec::new(), open_count, refusal: None, answer: Answer::default(), reply_bytes: 0 }
    }

    pub fn is_settled(&self) -> bool {
        self.open_count == 0 || self.refusal.is_some()
    }

    /// The steps that have not happened. A slot that is moving gets a part of its own, behind the others, so that a
    /// long run of moves cannot hold up a transaction with many keys.
    pub fn parts(&mut self, topology: &Topology, permissions: &Arc<Permissions>) -> VecDeque<Waiting> {
        let moving: SlotSet = topology.moves().map(|(_, moved)| moved.slot).collect();
        let mut parts = SortedMap::<_, Vec<usize>>::new();
        for (index, step) in self.steps.iter().enumerate().filter(|(_, step)| step.reply.is_empty()) {
            let slot = step.key_slot.slot();
            parts.entry((moving.contains(slot).then_some(slot), topology.group_of(slot))).or_default().push(index);
        }
        self.sent = parts.into_iter().map(|(_, steps)| steps).collect();
        let part = |steps: &Vec<usize>| {
            let (mut commands, key_slot) = (QueuedList::default(), Some(self.steps[steps[0]].key_slot));
            steps.iter().for_each(|index| commands.push(self.command_of(&self.steps[*index])));
            let (row, bytes) = (self.whole.row, commands.bytes());
            let request =
                Arc::new(Request { row, work: Work::Transaction { commands, watched: None }, key_slot, bytes });
            Waiting::of_part(Open { request, key_slot, permissions: permissions.clone(), is_joint: false })
        };
        self.sent.iter().map(part).collect()
    }

    /// Takes back the last [`Self::parts`]. `None` if an answer makes no sense, and so its outcome is unknown.
    pub fn take_in(&mut self, parts: VecDeque<Waiting>) -> Option<()> {
        for (part, steps) in parts.into_iter().zip(std::mem::take(&mut self.sent)) {
            let State::Answered(_, Answer { mut pieces, took, .. }) = part.state else { continue };
            let Piece::Reply(mut replies) = pieces.pop()? else { return None };
            if let Some(error) = replies.strip_prefix(b"-") {
                self.refusal = Some(String::from_utf8_lossy(error.trim_ascii_end()).into_owned());
                continue;
            }
            let header = format!("*{}\r\n", steps.len());
            replies.starts_with(header.as_bytes()).then(|| replies.advance(header.len()))?;
            self.answer.took += took;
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
                join(Merge::of(row).filter(|_| steps[0].key_at > 0), steps, &mut reply);
            }
            answer.tally.count_reply(row, &reply.buffer()[mark..]);
        }
        answer.pieces.push(Piece::Reply(reply.into_bytes()));
        answer
    }

    fn command_of(&self, step: &Step) -> Queued {
        let (Queued { row, args }, key_at) = (&self.whole.commands()[step.command], step.key_at as usize);
        let args = args.args();
        let Some(merge) = Merge::of(row).filter(|_| key_at > 0) else { return Queued::new(row, &args) };
        merge.with_keys(&args, std::iter::once(key_at), |words| Queued { row, args: OwnedArgs::from_words(words) })
    }
}

/// `None` unless the command has to be divided.
fn merge_of(Queued { row, args }: &Queued) -> Option<Merge> {
    Merge::of(row).filter(|_| kvorum_command::key_slot_of(row, &args.args()) == Err(WireError::CrossSlot))
}

fn check(Queued { row, args }: &Queued, merge: Merge) -> Result<(), WireError> {
    if !merge.has_whole_keys(&args.args()) {
        return Err(WireError::WrongArity(row.name));
    }
    kvorum_command::key_slots_of(row, &args.args()).map(drop)
}

/// Appends one command's reply.
fn join(merge: Option<Merge>, steps: &[Step], reply: &mut Reply) {
    let replies = || steps.iter().map(|step| &step.reply[..]);
    match merge {
        _ if let Some(error) = replies().find(|one| one.starts_with(b"-")) => reply.append_raw(error),
        None | Some(Merge::Ok | Merge::Counted) => reply.append_raw(&steps[0].reply),
        Some(Merge::Sum) => reply.integer(replies().filter_map(|one| parse_integer(one[1..].trim_ascii_end())).sum()),
        Some(Merge::Values | Merge::ValuesAtPath | Merge::Samples) => {
            reply.array(steps.len());
            replies().for_each(|one| reply.append_raw(one.strip_prefix(b"*1\r\n").unwrap_or(one)));
        }
    }
}
