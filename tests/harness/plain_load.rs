//! Plain clients that keep nodes busy through restarts. Each is a thread that stays at its node and knows the
//! exact value of every reply. An error reply, a wrong value or a closed connection makes it panic.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use super::host::VIOLATION;
use super::{Connection, Reply, encode, eventually};

pub const WAIT_MAX: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(5);
/// How many more requests of each client must succeed for it to count as served.
const PROGRESS_MIN: u64 = 5;
/// A sender's last element, which ends its receiver.
const END: u64 = 0;
const INCREMENT_SCRIPT: &str = "return(redis.call('INCR',KEYS[1]))";

/// Each node gets one client of each role.
const ROLES: [Role; 11] = [
    Role::Counter(Increment::Pipeline),
    Role::Counter(Increment::Transaction),
    Role::Counter(Increment::Watched),
    Role::Counter(Increment::Script),
    Role::Reader,
    Role::Receiver(Queue::List),
    Role::Receiver(Queue::Stream),
    Role::Receiver(Queue::Channel),
    Role::Sender(Queue::List),
    Role::Sender(Queue::Stream),
    Role::Sender(Queue::Channel),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Raises a counter of its own.
    Counter(Increment),
    /// Reads the counter that the next node's pipeline raises.
    Reader,
    /// Sends 1, 2, 3, .. to the next node's receiver.
    Sender(Queue),
    Receiver(Queue),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Increment {
    Pipeline,
    Transaction,
    Watched,
    Script,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Queue {
    /// RPUSH and BLPOP.
    List,
    /// XADD and XREAD BLOCK.
    Stream,
    /// PUBLISH and SUBSCRIBE.
    Channel,
}

pub struct Load {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

struct Shared {
    /// Begins every key, so that one cluster can serve several loads.
    name: &'static str,
    nodes: Vec<SocketAddr>,
    stop: AtomicBool,
    /// Each client's last number, at `Shared::index`.
    numbers: Vec<AtomicU64>,
}

struct Client {
    shared: Arc<Shared>,
    node: usize,
    connection: Connection,
    key: String,
    /// The counter's value, or the last element.
    number: u64,
    role: Role,
}

impl Load {
    /// Returns when every client is served.
    pub fn start(name: &'static str, nodes: Vec<SocketAddr>) -> Self {
        let places: Vec<_> = (0..nodes.len()).flat_map(|node| ROLES.map(|role| (node, role))).collect();
        let numbers = places.iter().map(|_| AtomicU64::new(0)).collect();
        let shared = Arc::new(Shared { name, nodes, stop: AtomicBool::new(false), numbers });
        // All subscribe before any publishes.
        let clients: Vec<_> = places.into_iter().map(|(node, role)| Client::connect(&shared, node, role)).collect();
        let threads = clients.into_iter().map(|client| std::thread::spawn(|| client.run())).collect();
        let load = Self { shared, threads };
        load.wait_served();
        load
    }

    /// Waits until every client has had a few more replies.
    pub fn wait_served(&self) {
        let numbers = || self.shared.numbers.iter().map(|number| number.load(Ordering::Acquire));
        let wanted: Vec<u64> = numbers().map(|number| number + PROGRESS_MIN).collect();
        let unserved = || {
            let clients = numbers().zip(&wanted).zip(ROLES.iter().cycle());
            clients.filter(|((number, wanted), _)| number < *wanted).map(|(_, role)| *role).collect::<Vec<_>>()
        };
        let has_failed = || self.threads.iter().any(JoinHandle::is_finished);
        eventually(
            WAIT_MAX,
            || format!("these are served: {:?}", unserved()),
            || has_failed() || unserved().is_empty(),
        );
        assert!(!has_failed(), "a client has failed");
    }

    /// Ends the clients and checks that the receivers have got every element.
    pub fn finish(mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
        self.threads.drain(..).for_each(|thread| thread.join().expect("no client fails"));
        let last = |node, role| self.shared.numbers[Shared::index(node, role)].load(Ordering::Acquire);
        for node in 0..self.shared.nodes.len() {
            for queue in [Queue::List, Queue::Stream, Queue::Channel] {
                let received = last(self.shared.next(node), Role::Receiver(queue));
                assert_eq!(received, last(node, Role::Sender(queue)), "{VIOLATION}{queue:?}");
            }
        }
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
    }
}

impl Shared {
    fn index(node: usize, role: Role) -> usize {
        node * ROLES.len() + ROLES.iter().position(|known| *known == role).expect("all roles are listed")
    }

    fn next(&self, node: usize) -> usize {
        (node + 1) % self.nodes.len()
    }

    fn open(&self, node: usize) -> Connection {
        let connection = Connection::open_at(self.nodes[node]).expect("the client's node is up");
        connection.set_timeout(WAIT_MAX);
        connection
    }
}

impl Client {
    fn connect(shared: &Arc<Shared>, node: usize, role: Role) -> Self {
        let key = match role {
            Role::Counter(increment) => format!("{}:{increment:?}:{node}", shared.name),
            Role::Reader => format!("{}:{:?}:{}", shared.name, Increment::Pipeline, shared.next(node)),
            Role::Sender(queue) => format!("{}:{queue:?}:{}", shared.name, shared.next(node)),
            Role::Receiver(queue) => format!("{}:{queue:?}:{node}", shared.name),
        };
        let connection = shared.open(node);
        let mut client = Self { shared: shared.clone(), node, connection, key, number: 0, role };
        if role == Role::Receiver(Queue::Channel) {
            client.call("SUBSCRIBE @").expect("subscribes");
        }
        client
    }

    fn run(mut self) {
        let role = self.role;
        loop {
            let is_last = self.shared.stop.load(Ordering::Relaxed);
            let has_ended = match role {
                Role::Counter(increment) => self.raise(increment).map(|()| is_last),
                Role::Reader => self.read().map(|()| is_last),
                Role::Sender(queue) if is_last => self.send(queue, END).map(|()| true),
                Role::Sender(queue) => {
                    self.number += 1;
                    self.send(queue, self.number).map(|()| false)
                }
                Role::Receiver(queue) => self.receive(queue).map(|element| element == END),
            };
            self.shared.numbers[Shared::index(self.node, role)].store(self.number, Ordering::Release);
            if has_ended.unwrap_or_else(|error| panic!("{role:?} has lost its connection: {error}")) {
                return;
            }
            if !matches!(role, Role::Receiver(_)) {
                std::thread::sleep(PAUSE);
            }
        }
    }

    fn raise(&mut self, increment: Increment) -> io::Result<()> {
        let role = self.role;
        let expected = self.number + 1;
        let reply = match increment {
            Increment::Pipeline => self.call("INCR @ ; GET @")?,
            Increment::Transaction => self.call("MULTI ; INCRBY @ 2 ; DECR @ ; EXEC")?,
            Increment::Script => self.call(&format!("EVAL {INCREMENT_SCRIPT} 1 @"))?,
            Increment::Watched => {
                let before = self.call("WATCH @ ; GET @")?;
                assert_eq!(number_of(&before), self.number, "{VIOLATION}{role:?}");
                match self.call("MULTI ; INCR @ ; EXEC")? {
                    // A change of leader breaks a watch.
                    Reply::Null => return Ok(()),
                    reply => reply,
                }
            }
        };
        assert_eq!(number_of(&reply), expected, "{VIOLATION}{role:?}");
        self.number = expected;
        Ok(())
    }

    fn read(&mut self) -> io::Result<()> {
        let writer = Shared::index(self.shared.next(self.node), Role::Counter(Increment::Pipeline));
        let known = self.shared.numbers[writer].load(Ordering::Acquire).max(self.number);
        self.number = number_of(&self.call("GET @")?);
        assert!(self.number >= known, "{VIOLATION}{} was read after {known}", self.number);
        Ok(())
    }

    fn send(&mut self, queue: Queue, element: u64) -> io::Result<()> {
        let id = if element == END { self.number + 1 } else { element };
        let line = match queue {
            Queue::List => format!("RPUSH @ {element}"),
            Queue::Stream => format!("XADD @ {id}-0 element {element}"),
            Queue::Channel => format!("PUBLISH @ {element}"),
        };
        self.call(&line).map(drop)
    }

    fn receive(&mut self, queue: Queue) -> io::Result<u64> {
        let reply = match queue {
            Queue::List => self.call("BLPOP @ 0")?,
            Queue::Stream => self.call(&format!("XREAD BLOCK 0 STREAMS @ {}-0", self.number))?,
            Queue::Channel => self.connection.receive()?,
        };
        let entries = if queue == Queue::Stream { reply.items()[0].items()[1].items() } else { &[reply] };
        for element in entries.iter().map(number_of) {
            if element == END {
                return Ok(END);
            }
            assert_eq!(element, self.number + 1, "{VIOLATION}{queue:?}");
            self.number = element;
        }
        Ok(self.number)
    }

    /// Sends the commands, which ` ; ` separates, as one pipeline and returns the last reply. `@` stands for the key.
    fn call(&mut self, lines: &str) -> io::Result<Reply> {
        let lines = lines.replace('@', &self.key);
        let commands: Vec<_> = lines.split(" ; ").map(|line| encode(&line.split(' ').collect::<Vec<_>>())).collect();
        self.connection.send_raw(&commands.concat())?;
        let mut last = Reply::Null;
        for _ in &commands {
            last = self.connection.receive()?;
            assert!(!matches!(last, Reply::Error(_)), "{lines}: {last:?}");
        }
        Ok(last)
    }
}

/// The last word of a reply. A missing key counts as zero.
fn number_of(reply: &Reply) -> u64 {
    match reply {
        Reply::Null => 0,
        Reply::Array(items) => number_of(items.last().expect("the array is not empty")),
        Reply::Simple(_) | Reply::Error(_) | Reply::Integer(_) | Reply::Bulk(_) => {
            reply.text().parse().unwrap_or_else(|_| panic!("{reply:?} is not a number"))
        }
    }
}
