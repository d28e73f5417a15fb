//! Transactions and scripts on their way from an origin to a leader, and their answers on the way back.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::command::table;
use crate::planted::{self, Bug};
use crate::protocol::{Args, Requests};
use crate::server::client::{Queued, QueuedList, Watched};
use crate::server::evaluate::request::{Answer, Request, Work};
use crate::server::leader::{Call, CallWriter, read_commands};
use crate::slot::KeySlot;

/// What a request is beside its commands.
#[derive(Debug, Serialize, Deserialize)]
struct Outline {
    key_slot: u16,
    /// `None` for a script.
    command_count: Option<usize>,
    /// How many WATCH commands the leader must still hold for it.
    watch_count: usize,
}

/// The leader does not hold all the watches of the first request, whose EXEC therefore fails.
#[derive(Debug)]
pub struct WatchLost;

/// Each request comes with the key slot that it is routed by. § Only the first may have watched keys.
pub fn encode_requests<'r>(requests: impl Iterator<Item = (&'r Request, KeySlot)> + Clone) -> (Call, CallWriter) {
    let outline = |(request, key_slot): (&Request, KeySlot)| Outline {
        key_slot: key_slot.get(),
        command_count: matches!(request.work, Work::Transaction { .. }).then(|| request.commands().len()),
        watch_count: request.watched().map_or(0, Watched::count),
    };
    let outlines: Vec<Outline> = requests.clone().map(outline).collect();
    let commands = requests.flat_map(|(request, _)| request.commands()).map(|command| command.args.args());
    (Call::Evaluate(postcard::to_stdvec(&outlines).expect("numbers can be encoded").into()), CallWriter::of(commands))
}

/// Takes `watched` if the first request needs it. `None` if the call is damaged, or names a command that is unknown here.
pub fn decode_requests(
    outlines: &Bytes,
    data: &[u8],
    watched: &mut Option<Box<Watched>>,
) -> Option<Result<Vec<Request>, WatchLost>> {
    let mut commands = Requests::default();
    read_commands(data, &mut commands)?;
    let queued = |args: Args<'_>| Some(Queued::new(table::resolve(&args).ok()?, &args));
    let mut commands = (0..commands.len()).map(|index| queued(commands.get(index, data)));
    let mut requests = Vec::new();
    for Outline { key_slot, command_count, watch_count } in postcard::from_bytes::<Vec<Outline>>(outlines).ok()? {
        let watched = watched.take_if(|_| watch_count > 0);
        // § A remote session that began after a WATCH has not seen every change since.
        if watched.as_deref().map_or(0, Watched::count) != watch_count && !planted::is(Bug::WatchOutlivesRemoteSession)
        {
            return requests.is_empty().then_some(Err(WatchLost));
        }
        let (row, work) = match command_count {
            Some(count) => {
                let mut list = QueuedList::default();
                for _ in 0..count {
                    list.push(commands.next()??);
                }
                (table::lookup(b"exec")?, Work::Transaction { commands: list, watched })
            }
            None => commands.next()?.filter(|call| call.is_script()).map(|call| (call.row, Work::Script(call)))?,
        };
        let mut request = Request { row, work, key_slot: Some(KeySlot::new(key_slot)?), bytes: 0 };
        request.bytes = request.commands().iter().map(|command| Queued::bytes_of(&command.args.args())).sum();
        requests.push(request);
    }
    Some(Ok(requests))
}

pub fn encode_answers(answers: &[Answer]) -> Bytes {
    postcard::to_stdvec(answers).expect("an answer holds nothing that postcard cannot encode").into()
}

/// `None` if they are damaged, or do not fit the requests.
pub fn decode_answers<'r>(data: &[u8], mut requests: impl Iterator<Item = &'r Request>) -> Option<Vec<Answer>> {
    let answers: Vec<Answer> = postcard::from_bytes(data).ok()?;
    answers.iter().all(|answer| requests.next().is_some_and(|request| answer.fits(request))).then_some(answers)
}
