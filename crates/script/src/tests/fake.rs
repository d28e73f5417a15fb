//! A host with a few commands, and the functions through which the tests run scripts.

use kvorum_protocol::{Args, Protocol, Reply};

use crate::{Host, Limits, Origin, Permission, Program, Scripts, Stop};

pub const LIMITS: Limits = Limits { memory_bytes: 16 << 20 };

pub struct Fake {
    /// The host stops the script at the poll after these.
    pub polls_left: usize,
    pub commands: Vec<String>,
}

impl Default for Fake {
    fn default() -> Self {
        Self { polls_left: usize::MAX, commands: Vec::new() }
    }
}

impl Host for Fake {
    fn call(&mut self, args: &Args<'_>, reply: &mut Reply) -> Result<(), Stop> {
        self.commands.push(String::from_utf8_lossy(&args[0]).into_owned());
        match &args[0] {
            b"echo" => reply.bulk(&args[1]),
            b"count" => reply.integer(args.len() as i64 - 1),
            // Its argument is the reply, with spaces for line breaks.
            b"raw" => {
                reply.append_raw(format!("{} ", str::from_utf8(&args[1]).unwrap()).replace(' ', "\r\n").as_bytes())
            }
            b"null" => reply.null(),
            b"large" => reply.bulk_pieces(1 << 20, [vec![b'x'; 1 << 20].into()]),
            b"wrongtype" => reply.error("WRONGTYPE wrong kind"),
            b"stop" => return Err(Stop::Abandoned),
            _ => reply.error("ERR unknown"),
        }
        Ok(())
    }

    fn poll(&mut self) -> Result<(), Stop> {
        // Only one poll fails, so the engine has to remember the stop.
        self.polls_left = self.polls_left.wrapping_sub(1);
        if self.polls_left == usize::MAX { Err(Stop::TimeLimit) } else { Ok(()) }
    }

    fn permission(&mut self, args: &Args<'_>) -> Permission {
        match &args[0] {
            b"echo" => Permission::Granted,
            b"stop" => Permission::Denied,
            _ => Permission::UnknownCommand,
        }
    }
}

/// Runs `program` with the key `k` and the arguments `a` and `b`. In the reply, spaces stand for line breaks.
pub fn run(scripts: &Scripts, program: &Program, host: &mut Fake, protocol: Protocol) -> Result<String, Stop> {
    let mut reply = Reply::new(protocol);
    reply.ok();
    let outcome = scripts.run(program, &[b"k"], &[b"a", b"b"], LIMITS, host, &mut reply);
    let bytes = reply.take();
    let text = String::from_utf8_lossy(bytes.strip_prefix(b"+OK\r\n").expect("earlier replies stay"));
    assert_eq!(outcome.is_err(), text.is_empty(), "a run either replies or is stopped");
    outcome.map(|()| text.replace("\r\n", " ").trim_end().to_owned())
}

pub fn script(scripts: &Scripts, source: &str) -> Program {
    Program::Script(scripts.load(source.as_bytes(), Origin::Eval).unwrap_or_else(|error| panic!("{source}: {error}")))
}

pub fn eval(scripts: &Scripts, source: &str) -> Result<String, Stop> {
    run(scripts, &script(scripts, source), &mut Fake::default(), Protocol::Resp2)
}

/// Runs the scripts in order on one pool. In an expected reply, `@N` stands for the suffix of an error in line N.
pub fn check_in(protocol: Protocol, table: &[(&str, &str)]) {
    let scripts = Scripts::default();
    let mut mismatches = Vec::new();
    for (source, expected) in table {
        let program = script(&scripts, source);
        let expected = match expected.rsplit_once(" @") {
            Some((text, "?")) => format!("{text} script: {}.", program.name()),
            Some((text, line)) => format!("{text} script: {}, on @user_script:{line}.", program.name()),
            None => (*expected).to_owned(),
        };
        let reply = run(&scripts, &program, &mut Fake::default(), protocol);
        if reply.as_ref() != Ok(&expected) {
            mismatches.push(format!("{source}\n  gave {reply:?}\n  not  {expected:?}"));
        }
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}

pub fn check(table: &[(&str, &str)]) {
    check_in(Protocol::Resp2, table);
}
