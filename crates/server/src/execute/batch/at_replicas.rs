//! Answers a batch of reads at this node's followers. Hot path.
//!
//! `execute/pipeline/replica_reads.rs` collects the reads, and has their replicas confirmed.

use kvorum_keyspace::Time;

use crate::execute::batch::keyed_step::{LocalRead, read_from};
use crate::execute::batch::large_reads::{bytes_of_job, within_memory};
use crate::execute::batch::request_batch::{BatchContext, LOCAL_BYTES_MAX, RequestBatch, Task};
use crate::session::ReplyLocation;

impl RequestBatch {
    /// The counterpart of `execute` for a batch of replica reads. Returns how many steps it ran.
    pub fn execute_at_replicas(&mut self, context: &mut BatchContext<'_>) -> usize {
        let mark = context.reply.total_len();
        let marking = self.marking(context);
        let mut ran = 0;
        let mut answered = 0;
        let mut declined = 0;
        let mut job_bytes = 0;
        for step in &mut self.steps {
            if context.reply.total_len() - mark + job_bytes > LOCAL_BYTES_MAX {
                break;
            }
            ran += 1;
            // § Without a confirmation, all the group's reads go to the leader, in order.
            let Task::AtReplica { target, replica: Some((group, confirmation)) } = &step.task else {
                declined += 1;
                continue;
            };
            let args = context.requests.get(step.request, context.bytes);
            let start = context.reply.len();
            let read = group.read_confirmed(*confirmation, |keyspace, time| {
                if target.has_many_keys(&args) {
                    return LocalRead::Due;
                }
                within_memory(target.row, &args, &context.shared.reply_limits(), context.reply, |reply| {
                    read_from(keyspace, *target, &args, context.session.database, Time { marking, ..time }, reply)
                })
            });
            match read {
                Some(LocalRead::Answered) => step.location = ReplyLocation::Own { start, end: context.reply.len() },
                Some(LocalRead::Compute(job)) => {
                    group.state().register_job(&job);
                    job_bytes += bytes_of_job(&job);
                    step.job = Some(job);
                    self.has_jobs = true;
                }
                // § Only the leader's log expires a key or a field. A slot that is frozen or gone, a bucket inside a
                // transaction and a replica that installs a snapshot have nothing to answer with. The batch ends
                // here, or the reads behind this one could be answered from an older state than the leader's.
                Some(LocalRead::Due | LocalRead::NotOwned) | None => {
                    context.reply.truncate(start);
                    declined += u64::from(!group.leads());
                    break;
                }
            }
            answered += u64::from(!group.leads());
        }
        context.shared.stats.replica_reads.count(answered, declined);
        ran
    }
}
