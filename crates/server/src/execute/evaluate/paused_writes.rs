//! Which commands, scripts and transactions `CLIENT PAUSE WRITE` holds back. A client's node and a leader both ask.

use kvorum_command::{Flag, Mark, NodeCommand, Row, Run, ScriptSource};
use kvorum_protocol::Args;
use kvorum_script::{Program, script_flags};

use crate::execute::evaluate::request::Request;
use crate::shared::Shared;

/// How much of a script is searched for its flags during a pause. A script with a longer first line waits.
const SHEBANG_BYTES_MAX: usize = 1024;

pub fn is_paused_as_write(row: &Row, args: &Args<'_>, shared: &Shared) -> bool {
    match row.run {
        Run::Node(NodeCommand::Publish(_)) => true,
        Run::Node(NodeCommand::Eval(source)) => {
            !row.has(Flag::Readonly) && !declares_no_writes(source, &args[1], shared)
        }
        _ => row.has(Flag::Write) || row.is(Mark::PausedAsWrite),
    }
}

impl Request {
    pub fn is_paused_as_write(&self, shared: &Shared) -> bool {
        self.commands().iter().any(|queued| is_paused_as_write(queued.row, &queued.args.args(), shared))
    }
}

/// False for a script or function that this node does not know.
fn declares_no_writes(source: ScriptSource, word: &[u8], shared: &Shared) -> bool {
    let flags = match source {
        ScriptSource::Text => script_flags(&word[..word.len().min(SHEBANG_BYTES_MAX)]).ok(),
        ScriptSource::Sha => shared.scripts.get(word).map(|script| Program::Script(script).flags()),
        ScriptSource::Function => shared
            .functions
            .find(shared.local.control.replicas.newest_topology().libraries(), word)
            .map(|function| function.flags()),
    };
    flags.is_some_and(|flags| flags.no_writes)
}
