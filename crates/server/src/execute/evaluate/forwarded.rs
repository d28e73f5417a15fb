//! Transactions and scripts on their way from an origin to a leader, and their answers on the way back.

use bytes::Bytes;
use kvorum_command::{Run, table};
use kvorum_protocol::slot::KeySlot;
use kvorum_protocol::{Args, Requests};
use kvorum_runtime::planted::{self, Bug};
use serde::{Deserialize, Serialize};

use crate::execute::evaluate::request::{Answer, EvaluationBatch, Request, Routable, Work};
use crate::forward::{Call, CallWriter, read_commands};
use crate::session::{Queued, QueuedList, Watched};

/// Spare buffer space for the trailer that a response appends to its answers.
const TRAILER_BYTES: usize = 64;

/// What a request is beside its commands.
#[derive(Debug, Serialize, Deserialize)]
struct Outline {
    key_slot: u16,
    /// `None` for a script or a plain command.
    command_count: Option<usize>,
    /// How many WATCH commands the leader must still hold for it.
    watch_count: usize,
}

/// The leader does not hold all the watches of the first request, whose EXEC therefore fails.
#[derive(Debug)]
pub struct WatchLost;

/// § Only the first request may have watched keys.
pub fn encode_requests(batch: &EvaluationBatch) -> (Call, CallWriter) {
    let outline = |(request, key_slot): &Routable| Outline {
        key_slot: key_slot.get(),
        command_count: matches!(request.work, Work::Transaction { .. }).then(|| request.commands().len()),
        watch_count: request.watched().map_or(0, Watched::count),
    };
    let outlines: Vec<Outline> = batch.requests.iter().map(outline).collect();
    let outlines = postcard::to_vec(&outlines).expect("numbers can be encoded").into();
    let publishing_count = batch.publishing_count;
    let is_mixed = publishing_count < batch.requests.len() || batch.all().any(Request::is_plain);
    let call = if is_mixed { Call::EvaluateMixed { outlines, publishing_count } } else { Call::Evaluate(outlines) };
    (call, CallWriter::of(batch.all().flat_map(Request::commands).map(|command| command.args.args())))
}

/// Gives `watched` to a request that needs it. `None` if the call is damaged, or names a command that is unknown
/// here.
pub fn decode_requests(
    outlines: &Bytes,
    data: &[u8],
    mut watched: Option<Box<Watched>>,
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
            None => match commands.next()?? {
                call if call.is_script() => (call.row, Work::Script(call)),
                call if matches!(call.row.run, Run::Node(_) | Run::Container) => return None,
                call => (call.row, Work::Command(call)),
            },
        };
        let mut request = Request { row, work, key_slot: Some(KeySlot::new(key_slot)?), bytes: 0 };
        request.bytes = request.commands().iter().map(|command| Queued::bytes_of(&command.args.args())).sum();
        requests.push(request);
    }
    Some(Ok(requests))
}

pub fn encode_answers(answers: &[Answer]) -> Bytes {
    // A buffer that grew would hold a long reply several times.
    let bytes = postcard::serialized_size(answers).unwrap_or(0);
    let mut encoded = Vec::with_capacity(bytes + TRAILER_BYTES);
    postcard::to_extend(answers, &mut encoded).expect("an answer holds nothing that postcard cannot encode");
    encoded.into()
}

/// `None` if they are damaged, or do not fit the requests.
pub fn decode_answers<'r>(data: &[u8], mut requests: impl Iterator<Item = &'r Request>) -> Option<Vec<Answer>> {
    let answers: Vec<Answer> = postcard::from_bytes(data).ok()?;
    answers.iter().all(|answer| requests.next().is_some_and(|request| answer.fits(request))).then_some(answers)
}
