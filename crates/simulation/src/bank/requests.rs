//! The commands that the clients of the workloads draw.

use super::accounts::{ACCOUNTS, Transfer};
use super::ledger::{Bank, Known, Success};
use super::pools::{POOLS, Pool};

/// The clients of one bank.
pub const CLIENT_ROLES: [Role; 12] = {
    use Role::{Consumer, Incrementer, Pipeliner, Reader, Watcher};
    [
        Watcher,
        Watcher,
        Watcher,
        Pipeliner,
        Pipeliner,
        Pipeliner,
        Pipeliner,
        Reader,
        Incrementer,
        Consumer,
        Consumer,
        Consumer,
    ]
};
/// Stands behind each part of the reply to an audit.
pub const SEPARATOR: &str = "|";

const PIPELINE_CALLS_MAX: usize = 4;
const BLOCK_SECONDS: [&str; 3] = ["0.01", "0.1", "0.5"];

/// Its keys are the accounts, the version and the journal.
const TRANSFER_SCRIPT: &str = "
    local number, from, to, amount = unpack(ARGV)
    redis.call('SET', from, (redis.call('GET', from) or 0) - amount)
    redis.call('SET', to, (redis.call('GET', to) or 0) + amount)
    redis.call('RPUSH', KEYS[#KEYS], number)
    redis.call('INCR', KEYS[#KEYS - 1])
    return redis.call('MGET', unpack(KEYS, 1, #KEYS - 1))";
const INCREMENT_SCRIPT: &str = "
    local count = (redis.call('GET', KEYS[1]) or 0) + 1
    redis.call('SET', KEYS[1], count)
    return count";
const DRAW_SCRIPT: &str = "
    local ticket = redis.call('SPOP', KEYS[1])
    if ticket then redis.call('RPUSH', KEYS[2], ticket) end
    return ticket";
const ONE_COMMAND_SCRIPT: &str = "return redis.call(unpack(ARGV))";

#[derive(Debug, Clone, Copy)]
pub enum Role {
    /// Reads the accounts under WATCH, and then sets two of them in a transaction.
    Watcher,
    /// Sends pipelines of transactions, scripts and plain commands.
    Pipeliner,
    /// Reads the accounts by MGET.
    Reader,
    /// Races the counter's script with INCR.
    Incrementer,
    /// Blocks on the queues.
    Consumer,
}

/// How a command is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Form {
    Plain,
    Multi,
    Script,
}

/// One pipeline.
#[derive(Debug)]
pub struct Request {
    pub commands: Vec<Vec<String>>,
    pub(super) calls: Vec<Call>,
    pub(super) known: Known,
}

/// A command, a transaction or a script. The reply to its last command tells its outcome.
#[derive(Debug)]
pub struct Call {
    pub effect: Effect,
    pub last_command: usize,
}

#[derive(Debug, Clone, Copy)]
pub enum Effect {
    /// Prepares this transfer.
    Watch(Transfer),
    /// With the transfer's number, and what it counts as.
    Transfer(usize, Success),
    Read(Form),
    Increment(Form),
    Add(Pool, usize),
    Take(Pool),
}

/// Returns a random number below its argument.
type Below<'a> = &'a mut dyn FnMut(usize) -> usize;

impl Bank {
    /// The next request of a client. Until its answers are entered, its outcome is unknown.
    pub fn draw(&mut self, role: Role, below: Below<'_>) -> Request {
        let mut request = self.request();
        match role {
            Role::Watcher => {
                let transfer = draw_transfer(below);
                request.push(format!("WATCH {} {}", self.account(transfer.from), self.account(transfer.to)));
                request.push(self.read_command());
                request.end_call(Effect::Watch(transfer));
            }
            Role::Pipeliner => (0..=below(PIPELINE_CALLS_MAX)).for_each(|_| self.add_any(&mut request, below)),
            Role::Reader => self.add_read(&mut request, Form::Plain),
            Role::Incrementer => self.add_increment(&mut request, Form::Plain),
            Role::Consumer => self.add_blocking_pop(&mut request, Form::Plain, below),
        }
        request
    }

    /// A transaction that reads all keys.
    pub fn audit(&self) -> Request {
        let tag = self.tag;
        let pools = POOLS.into_iter().flat_map(|pool| {
            let left = if pool == Pool::Tickets {
                format!("SMEMBERS {tag}{pool:?}")
            } else {
                format!("LRANGE {tag}{pool:?} 0 -1")
            };
            [left, format!("LRANGE {tag}Taken{pool:?} 0 -1")]
        });
        let reads = [self.read_command(), format!("LRANGE {tag}journal 0 -1"), format!("GET {tag}counter")];
        let mut request = self.request();
        request.push_transaction(reads.into_iter().chain(pools).flat_map(|read| [read, format!("ECHO {SEPARATOR}")]));
        request
    }

    /// Reads the accounts and their version.
    pub fn read_command(&self) -> String {
        format!("MGET {}", self.view_keys().join(" "))
    }

    /// Writes balances that are right only if the accounts still hold `balances`.
    pub(super) fn watched_transfer(&mut self, transfer: Transfer, balances: &[i64]) -> Request {
        let Transfer { from, to, amount } = transfer;
        let mut request = self.request();
        let set =
            |(account, change): (usize, i64)| format!("SET {} {}", self.account(account), balances[account] + change);
        let writes = [(from, -amount), (to, amount)].map(set);
        self.add_journaled(&mut request, transfer, writes, Success::WatchedTransfer);
        request
    }

    fn request(&self) -> Request {
        Request { commands: Vec::new(), calls: Vec::new(), known: self.known() }
    }

    fn add_any(&mut self, request: &mut Request, below: Below<'_>) {
        let tag = self.tag;
        let form = [Form::Plain, Form::Multi, Form::Script][below(3)];
        match below(16) {
            0 => {
                let transfer @ Transfer { from, to, amount } = draw_transfer(below);
                let from = self.account(from);
                let to = self.account(to);
                let writes = [format!("DECRBY {from} {amount}"), format!("INCRBY {to} {amount}")];
                self.add_journaled(request, transfer, writes, Success::Transfer(Form::Multi));
            }
            1 | 2 => {
                let transfer @ Transfer { from, to, amount } = draw_transfer(below);
                let number = self.accounts.begin(transfer);
                let mut keys = self.view_keys();
                keys.push(format!("{tag}journal"));
                let arguments = format!("{number} {} {} {amount}", self.account(from), self.account(to));
                request.push_script(TRANSFER_SCRIPT, &keys, &arguments);
                request.end_call(Effect::Transfer(number, Success::Transfer(Form::Script)));
            }
            3 | 4 => self.add_read(request, form),
            5 | 6 => self.add_increment(request, Form::Script),
            7 => self.add_increment(request, form),
            8 => self.add_blocking_pop(request, Form::Multi, below),
            9 | 10 => {
                let pool = Pool::Tickets;
                self.pools[pool as usize].begin_taking();
                request.push_script(DRAW_SCRIPT, &[format!("{tag}{pool:?}"), format!("{tag}Taken{pool:?}")], "");
                request.end_call(Effect::Take(pool));
            }
            // More tickets are added than drawn, so that the set outgrows its packed form.
            11..14 => self.add_element(request, Pool::Tickets, form),
            14 => self.add_element(request, Pool::Jobs, form),
            _ => self.add_element(request, Pool::ReliableJobs, form),
        }
    }

    fn add_journaled(&mut self, request: &mut Request, transfer: Transfer, writes: [String; 2], success: Success) {
        let tag = self.tag;
        let number = self.accounts.begin(transfer);
        let rest = [format!("RPUSH {tag}journal {number}"), format!("INCR {tag}version"), self.read_command()];
        request.push_transaction(writes.into_iter().chain(rest));
        request.end_call(Effect::Transfer(number, success));
    }

    fn add_read(&self, request: &mut Request, form: Form) {
        match form {
            Form::Plain | Form::Script => request.push_as(form, self.read_command()),
            Form::Multi => request.push_transaction(self.view_keys().iter().map(|key| format!("GET {key}"))),
        }
        request.end_call(Effect::Read(form));
    }

    fn add_increment(&mut self, request: &mut Request, form: Form) {
        let key = format!("{}counter", self.tag);
        self.counter.begin();
        match form {
            Form::Plain | Form::Multi => request.push_as(form, format!("INCR {key}")),
            Form::Script => request.push_script(INCREMENT_SCRIPT, &[key], ""),
        }
        request.end_call(Effect::Increment(form));
    }

    fn add_element(&mut self, request: &mut Request, pool: Pool, form: Form) {
        let name = if pool == Pool::Tickets { "SADD" } else { "RPUSH" };
        let element = self.pools[pool as usize].begin_adding();
        request.push_as(form, format!("{name} {}{pool:?} {element}", self.tag));
        request.end_call(Effect::Add(pool, element));
    }

    fn add_blocking_pop(&mut self, request: &mut Request, form: Form, below: Below<'_>) {
        let tag = self.tag;
        let seconds = BLOCK_SECONDS[below(BLOCK_SECONDS.len())];
        let (pool, command) = match below(2) {
            0 => (Pool::Jobs, format!("BLPOP {tag}Jobs {seconds}")),
            _ => (Pool::ReliableJobs, format!("BLMOVE {tag}ReliableJobs {tag}TakenReliableJobs LEFT RIGHT {seconds}")),
        };
        self.pools[pool as usize].begin_taking();
        request.push_as(form, command);
        request.end_call(Effect::Take(pool));
    }

    fn account(&self, account: usize) -> String {
        format!("{}account{account}", self.tag)
    }

    fn view_keys(&self) -> Vec<String> {
        (0..ACCOUNTS).map(|account| self.account(account)).chain([format!("{}version", self.tag)]).collect()
    }
}

impl Request {
    /// `command` is words with spaces between them.
    fn push(&mut self, command: String) {
        self.commands.push(command.split(' ').map(str::to_owned).collect());
    }

    /// The command's first argument must be a key.
    fn push_as(&mut self, form: Form, command: String) {
        match form {
            Form::Plain => self.push(command),
            Form::Multi => self.push_transaction([command]),
            Form::Script => {
                let key = command.split(' ').nth(1).expect("the command has a key");
                self.push_script(ONE_COMMAND_SCRIPT, &[key.to_owned()], &command);
            }
        }
    }

    fn push_transaction(&mut self, commands: impl IntoIterator<Item = String>) {
        self.push("MULTI".to_owned());
        commands.into_iter().for_each(|command| self.push(command));
        self.push("EXEC".to_owned());
    }

    fn push_script(&mut self, script: &str, keys: &[String], arguments: &str) {
        let head = ["EVAL".to_owned(), script.to_owned(), keys.len().to_string()];
        let arguments = arguments.split_whitespace().map(str::to_owned);
        self.commands.push(head.into_iter().chain(keys.iter().cloned()).chain(arguments).collect());
    }

    fn end_call(&mut self, effect: Effect) {
        self.calls.push(Call { effect, last_command: self.commands.len() - 1 });
    }
}

fn draw_transfer(below: Below<'_>) -> Transfer {
    let from = below(ACCOUNTS);
    Transfer { from, to: (from + 1 + below(ACCOUNTS - 1)) % ACCOUNTS, amount: 1 + below(1000) as i64 }
}
