//! Sends some pipelines as one transaction, and others through a script, command by command. A command must give the
//! same reply and have the same effect there as on the oracle.

use super::servers::Servers;
use crate::harness::encode;
use crate::harness::random::Random;
use crate::harness::random_commands::reply::{Compare, Reply, exact, in_common_words};
use crate::harness::random_commands::template::Request;

/// One pipeline in so many is a transaction, and as many go through [`SCRIPT`].
const WRAPPED_ONE_IN: usize = 6;
const SCRIPT: [&str; 3] = ["EVAL", "return redis.pcall(unpack(ARGV))", "0"];

impl Servers {
    pub(super) fn compare_in_any_wrapping(&mut self, pipeline: Vec<(Request, Compare)>, random: &mut Random) {
        match random.below(WRAPPED_ONE_IN) {
            0 => self.compare_transaction(pipeline),
            1 => self.compare_scripts(pipeline),
            _ => self.compare_pipeline(pipeline),
        }
    }

    /// A request that is refused instead of queued aborts the transaction on both servers.
    fn compare_transaction(&mut self, pipeline: Vec<(Request, Compare)>) {
        let (requests, compares): (Vec<_>, Vec<_>) = pipeline.into_iter().unzip();
        let queued = [words(&["MULTI"])].into_iter().chain(requests);
        self.compare_pipeline(queued.map(|request| (request, exact)).collect());
        let exec = words(&["EXEC"]);
        self.send(&encode(&exec));
        self.receive(&exec, |reply| reply.items.iter_mut().zip(&compares).for_each(|(item, compare)| compare(item)));
    }

    fn compare_scripts(&mut self, pipeline: Vec<(Request, Compare)>) {
        let wrap = |(request, compare): (Request, Compare)| {
            let compare = move |reply: &mut Reply| {
                in_common_words(reply);
                compare(reply);
            };
            ([words(&SCRIPT), request].concat(), compare)
        };
        self.compare_pipeline(pipeline.into_iter().map(wrap).collect());
    }
}

fn words(words: &[&str]) -> Request {
    words.iter().map(|word| word.as_bytes().to_vec()).collect()
}
