//! Counts the requests that run outside a batch while hot keys are tracked.

use std::time::Duration;

use kvorum_command::{Row, Run};

use crate::execute::evaluate::{Answer, Piece, Request};
use crate::execute::pipeline::request_pipeline::Pipeline;
use crate::session::Queued;
use crate::stats::Ran;

/// A transaction is counted up to the command that passes this many words, so that a long one cannot stall the worker.
const TRANSACTION_WORDS_MAX: usize = 16 << 10;

impl Pipeline<'_, '_> {
    /// For a command that stands alone and mostly waits, which is not work.
    pub(super) fn note_hot_command(&self, request: usize, row: &'static Row, reply_bytes: usize) {
        if self.shared.hot_keys.is_on() {
            let args = self.requests.get(request, self.bytes);
            self.shared.hot_keys.note(std::iter::once(Ran::of_client(row, args, Duration::ZERO, reply_bytes)));
        }
    }

    /// A transaction's commands share its time and its reply equally. A script counts for the keys that it declares.
    #[cold]
    pub(super) fn note_hot_answer(&self, request: &Request, answer: &Answer) {
        if matches!(answer.pieces.first(), Some(Piece::Reply(reply)) if reply.starts_with(b"-MOVED ")) {
            return;
        }
        let length = |piece: &Piece| if let Piece::Reply(reply) = piece { reply.len() } else { 0 };
        let count = request.commands().len().max(1);
        let reply_bytes = answer.pieces.iter().map(length).sum::<usize>() / count;
        let each = answer.took / u32::try_from(count).unwrap_or(u32::MAX);
        let counted = request.commands().iter().scan(0, |words: &mut usize, command| {
            let is_counted = *words < TRANSACTION_WORDS_MAX;
            *words += command.args.args().len();
            is_counted.then_some(command)
        });
        // The key of another node command, such as SPUBLISH, is a channel.
        let keyed = counted.filter(|command| command.is_script() || !matches!(command.row.run, Run::Node(_)));
        self.shared
            .hot_keys
            .note(keyed.map(|Queued { row, args }| Ran::of_client(row, args.args(), each, reply_bytes)));
    }
}
