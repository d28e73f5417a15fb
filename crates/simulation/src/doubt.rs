//! A node whose log is in doubt, or may be an older copy. It runs the real inquiry (`bootstrap/damaged_tail/`), but the
//! simulation delivers its questions to the peers directly, and plays the operator if a peer is gone for good.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kvorum::node;
use kvorum_control::bootstrap::LogWitness;
use kvorum_control::bootstrap::damaged_tail::Inquiry;
use kvorum_raft::{NodeFile, NodeLog, Recovered};
use parking_lot::Mutex;

use crate::node::Machine;

const POLL: Duration = Duration::from_millis(5);

pub struct Doubt {
    witness: LogWitness,
    recovered: Recovered,
    /// `None` before the inquiry has begun, and after it has ended.
    inquiry: Mutex<Option<Inquiry>>,
    is_accepted: AtomicBool,
    has_ended: AtomicBool,
}

impl Doubt {
    pub fn new(witness: LogWitness, recovered: Recovered) -> Arc<Self> {
        Arc::new(Self {
            witness,
            recovered,
            inquiry: Mutex::default(),
            is_accepted: false.into(),
            has_ended: false.into(),
        })
    }

    pub fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Relaxed)
    }

    /// Returns when the replicas may start.
    pub async fn resolve(&self, log: &NodeLog, file: &mut NodeFile) -> io::Result<()> {
        let begun = Inquiry::begin(&self.witness, &self.recovered).await?;
        *self.inquiry.lock() = Some(begun);
        let is_over = |inquiry: &mut Inquiry| inquiry.is_settled() || self.is_accepted.load(Ordering::Relaxed);
        let inquiry = loop {
            if let Some(inquiry) = self.inquiry.lock().take_if(is_over) {
                break inquiry;
            }
            tokio::time::sleep(POLL).await;
        };
        inquiry.conclude(log, file).await?;
        self.has_ended.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// One round of questions from `asker` to the machines that it has `reached`, which are among `all`.
    pub fn ask(self: &Arc<Self>, asker: &Machine, reached: &[&Machine], all: &[Machine]) {
        let info = node::formation_config(&asker.config(), None).info;
        let asked = self.inquiry.lock().as_ref().map(|inquiry| (inquiry.question(info), inquiry.missing()));
        let Some((question, missing)) = asked else { return };
        if !all.iter().filter_map(Machine::member).any(|member| missing.contains(&member)) {
            self.is_accepted.store(true, Ordering::Relaxed);
        }
        for machine in reached {
            machine.spawn(self.clone().deliver(question.clone(), machine));
        }
    }

    fn deliver(self: Arc<Self>, question: Vec<u8>, to: &Machine) -> impl Future<Output = ()> + use<> {
        let control = to.shared().map(|shared| shared.local.control.clone());
        let doubt = to.doubt();
        async move {
            let answer = match (control, doubt) {
                (Some(control), _) => control.replicas.report_logs(&question).await,
                (None, Some(doubt)) => doubt.witness.answer(&question).await,
                (None, None) => return,
            };
            if let (Ok(answer), Some(inquiry)) = (answer, &mut *self.inquiry.lock()) {
                assert!(inquiry.hear(&answer), "an answer does not decode");
            }
        }
    }
}
