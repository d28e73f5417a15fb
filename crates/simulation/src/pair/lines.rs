//! The lines between two clusters. A request waits at its machine's gateway until the next step carries it across.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use kvorum_control::standby::{Dial, Line, LinkError};
use kvorum_topology::{Address, Login};
use parking_lot::Mutex;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::time::sleep;

use crate::network::node_of;
use crate::world::World;

const ONE_WAY_MS: u64 = 20;
const SILENCE_MS_MAX: u64 = 10_000;
const LATE_MS_MAX: u64 = 1500;
/// Of so many requests, one is lost, one loses its answer, and one arrives after its caller has given up.
const FATE_COUNT: u64 = 80;
/// Nearly all longer answers are pieces of a copy.
const SHORT_ANSWER_BYTES_MAX: usize = 16 << 10;

/// One machine's way to the other cluster.
#[derive(Default)]
pub struct Gateway {
    /// Fails this machine's calls, including those under way.
    pub is_cut: AtomicBool,
    pub long_answer_count: AtomicU64,
    waiting: Mutex<Vec<Sent>>,
}

struct Sent {
    node: usize,
    request: Vec<u8>,
    reply: oneshot::Sender<Result<Vec<u8>, String>>,
}

struct SimulatedLine {
    gateway: Arc<Gateway>,
    address: Address,
}

impl Gateway {
    pub fn dial(self: Arc<Self>) -> Dial {
        Arc::new(move |_: &Login, address: &Address| -> Box<dyn Line> {
            Box::new(SimulatedLine { gateway: self.clone(), address: address.clone() })
        })
    }

    pub fn carry_to(&self, world: &mut World) {
        let waiting = std::mem::take(&mut *self.waiting.lock());
        for Sent { node, request, reply } in waiting.into_iter().filter(|_| !self.is_cut.load(Ordering::Relaxed)) {
            let Some(shared) = world.machines[node].shared() else { continue };
            let (delay_ms, reply) = match world.chance.below(FATE_COUNT) {
                0 => continue,
                1 => (ONE_WAY_MS, None),
                2 => (world.chance.below(LATE_MS_MAX), None),
                _ => (ONE_WAY_MS + world.chance.below(5), Some(reply)),
            };
            world.machines[node].spawn(async move {
                sleep(Duration::from_millis(delay_ms)).await;
                let answer = shared
                    .local
                    .control
                    .supply
                    .answer(&request, None, &|_, _| unreachable!("no script tries the way back"))
                    .await;
                sleep(Duration::from_millis(ONE_WAY_MS)).await;
                if let Some(reply) = reply {
                    drop(reply.send(answer.map_err(|refusal| refusal.to_string())));
                }
            });
        }
    }
}

impl Line for SimulatedLine {
    /// § Polls for the answer, because a killed node would wake its callers in an order that no seed decides.
    fn call(&mut self, request: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, LinkError>> {
        Box::pin(async move {
            let address = self.address.to_string();
            let (reply, mut awaited) = oneshot::channel();
            let node = node_of(&self.address.host).expect("logins name simulated hosts");
            self.gateway.waiting.lock().push(Sent { node, request, reply });
            for _ in 0..SILENCE_MS_MAX {
                sleep(Duration::from_millis(1)).await;
                match awaited.try_recv() {
                    _ if self.gateway.is_cut.load(Ordering::Relaxed) => break,
                    Ok(answer) => {
                        let is_long = answer.as_ref().is_ok_and(|bytes| bytes.len() > SHORT_ANSWER_BYTES_MAX);
                        self.gateway.long_answer_count.fetch_add(is_long.into(), Ordering::Relaxed);
                        return answer.map_err(|message| LinkError::Refused { address, message });
                    }
                    Err(TryRecvError::Closed) => break,
                    Err(TryRecvError::Empty) => (),
                }
            }
            Err(LinkError::Unreachable { address, reason: "the line is broken".to_owned() })
        })
    }
}
