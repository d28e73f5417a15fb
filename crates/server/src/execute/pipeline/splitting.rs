//! Commands that are split among several groups, with `--cluster-enabled no`. `server/commands/across/` does the work,
//! or `key_slot_parts.rs` if the command's row asks for one part for each key slot.
//!
//! Such a command stands between two request batches, so its parts can neither overtake earlier requests nor be
//! overtaken. While the cluster has one group it is an ordinary joint op instead.

use std::time::Duration;

use kvorum_command::{Parts, Row, TransactionError};
use kvorum_runtime::clock::Boottime;
use kvorum_runtime::task;

use super::key_slot_parts::run_by_key_slot;
use super::mixed_run::{OpenRequest, State};
use super::pause_waits::run_unless_abandoned;
use super::round::Rounds;
use super::transaction_parts::Division;
use crate::clients::Peak;
use crate::commands;
use crate::commands::CommandContext;
use crate::execute::accounting::Timing;
use crate::execute::evaluate::{Answer, answer_with};
use crate::execute::pipeline::request_pipeline::Pipeline;
use crate::session::{Flow, TRANSACTION_BYTES_MAX, offload_if_long};

/// The parts of a transaction, their calls or ops, and the buffers that those have outgrown.
const PART_COPIES: usize = 3;

impl Pipeline<'_, '_> {
    /// The command counts as forwarded, even if this node leads all of its groups.
    pub(super) async fn run_split(&mut self, request: usize, row: &'static Row) -> Flow {
        let args = self.requests.get(request, self.bytes);
        let mark = self.output.reply.len();
        let began = Boottime::now();
        self.session.client.mark_active(began, self.shared.stats.number(row));
        task::name_command(row.name);
        self.session.worked_on_parts = Duration::ZERO;
        let (reply, hang_up) = self.output.reply_and_hang_up();
        let mut context = CommandContext { shared: self.shared, session: self.session, reply };
        let running = async {
            match row.split.expect("the command is splittable").parts {
                Parts::PerGroup(merge) => commands::run_split(row, merge, &args, &mut context).await,
                Parts::PerKeySlot => Box::pin(run_by_key_slot(row, &args, &mut context)).await,
            }
        };
        // Boxed, because its state would make every connection's task larger.
        let flow = Box::pin(run_unless_abandoned(row, running, hang_up, &self.shared.pause)).await;
        let waited = Some(Boottime::now().saturating_since(began));
        self.account_last(request, row, mark, Timing { worked: self.session.worked_on_parts, waited });
        self.mute(mark);
        flow
    }

    pub(super) async fn run_in_parts(&mut self, index: usize, whole: OpenRequest) -> Flow {
        let Some(answer) = self.answer_in_parts(&whole).await else {
            self.shared.stats.node.unknown_outcomes.increment(1);
            return Flow::Close;
        };
        self.send_answer(index, &whole.request, answer).await
    }

    /// § `None` if a part may or may not have happened. Parts that have not happened are formed again by the newest
    /// routes, until all are done or one is refused.
    async fn answer_in_parts(&mut self, whole: &OpenRequest) -> Option<Answer> {
        let shared = self.shared;
        let request = whole.request.clone();
        let protocol = self.session.protocol;
        let bytes = offload_if_long(request.bytes, move || Division::bytes_of(&request)).await?;
        let client = self.session.client.clone();
        let request = whole.request.clone();
        let peak = request
            .may_write()
            .then(|| Peak { held_bytes: request.bytes as u64, ..Peak::known(request.bytes + PART_COPIES * bytes) });
        let admitted = match bytes > TRANSACTION_BYTES_MAX {
            true => Err(TransactionError::TooLarge.into()),
            false => client.account.admit_copies(PART_COPIES * bytes, peak).await,
        };
        if let Err(error) = admitted {
            return Some(answer_with(self.session, |reply| error.reply(reply)));
        }
        let mut division = offload_if_long(bytes, move || Division::new(request)).await?;
        let mut rounds = Rounds::new(shared, true);
        while !division.is_settled() {
            let topology = shared.local.control.replicas.topology();
            let permissions = whole.permissions.clone();
            let (mut parts, mut divided) =
                offload_if_long(bytes, move || (division.parts(&topology, &permissions), division)).await?;
            rounds.attempt(&mut parts, self.session).await.ok()?;
            let hang_up = self.output.reply_and_hang_up().1;
            hang_up.drop_if_paused(&shared.pause, rounds.outlast_client_pause(&parts)).await?;
            let reply_bytes =
                parts.iter().map(|part| if let State::Answered(_, answer) = &part.state { answer.bytes() } else { 0 });
            division =
                offload_if_long(bytes + reply_bytes.sum::<usize>(), move || divided.take_in(parts).map(|()| divided))
                    .await??;
        }
        if let Err(error) = client.account.admit_copies(2 * division.reply_bytes, None).await {
            task::drop_elsewhere(division);
            // § After a write, the error would be untrue.
            return (!whole.request.may_write()).then(|| answer_with(self.session, |reply| error.reply(reply)));
        }
        offload_if_long(bytes + division.reply_bytes, move || division.into_answer(protocol)).await
    }
}
