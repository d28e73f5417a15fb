//! A connection that subscribes to all keyspace events and reads them as they come.

use std::sync::Arc;

use kvorum_server::SimulatedConnection;
use parking_lot::Mutex;

use crate::client::put;
use crate::invariants::{Hearing, KeyEvent};
use crate::node::Machine;

const CHANNEL_PREFIX: &str = "__keyevent@0__:";

pub struct Subscriber {
    pub node: usize,
    /// Set when the subscription is confirmed.
    pub hearing: Option<Hearing>,
    /// The number of the first pipeline that was sent after the confirmation.
    pub first_pipeline: u64,
    /// What has arrived and is not taken yet. The connection's task holds the other reference.
    received: Arc<Mutex<Vec<u8>>>,
}

impl Subscriber {
    /// `None` if the node is down.
    pub fn open(machine: &Machine) -> Option<Self> {
        let shared = machine.shared()?;
        let received = Arc::new(Mutex::new(Vec::new()));
        let sink = received.clone();
        let mut request = Vec::new();
        put(&mut request, &[b"PSUBSCRIBE", format!("{CHANNEL_PREFIX}*").as_bytes()]);
        machine.spawn(async move {
            let mut connection = SimulatedConnection::open(shared);
            let mut next = connection.pipeline(&request).await.filter(|reply| !reply.starts_with(b"-"));
            while let Some(bytes) = next {
                sink.lock().extend_from_slice(&bytes);
                next = connection.pushes().await;
            }
        });
        Some(Self { node: machine.index, hearing: None, first_pipeline: 0, received })
    }

    /// False once the node has refused the subscription, closed the connection, or ended.
    pub fn is_open(&self) -> bool {
        Arc::strong_count(&self.received) > 1
    }

    /// The events that have arrived since the last call. `None` if nothing has, not even the confirmation.
    pub fn take_events(&self) -> Option<Vec<KeyEvent>> {
        let bytes = std::mem::take(&mut *self.received.lock());
        let text = String::from_utf8(bytes).ok().filter(|text| !text.is_empty())?;
        // A message is its kind, the pattern, the channel and the key, each behind a line with its length.
        let lines: Vec<&str> = text.lines().collect();
        let messages = lines.windows(7).filter(|lines| lines[0] == "pmessage");
        let event_of = |lines: &[&str]| KeyEvent {
            name: lines[4].strip_prefix(CHANNEL_PREFIX).expect("the pattern has matched").to_owned(),
            key: lines[6].to_owned(),
        };
        Some(messages.map(event_of).collect())
    }
}
