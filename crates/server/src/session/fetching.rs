//! Fetches the cold strings of a client's reads. The wait holds no thread, lock, lease or computing permit.

use kvorum_command::{Job, WireError};
use kvorum_keyspace::{FETCHED_BYTES_AT_ONCE, Fetch, Urgency};
use kvorum_raft::pause;
use kvorum_runtime::ledger::Reservation;

use crate::clients::{Account, ReadReservation, Refusal, Shortage};

/// The most cold strings that are fetched ahead. Setting up more reads would occupy an async worker for too long, so
/// the job then fetches its strings on its own thread.
const PLACE_COUNT_MAX: usize = 2048;

/// Fetches the cold strings of the leading jobs together, up to about `FETCHED_BYTES_AT_ONCE`. The first job must have
/// cold strings, and is replaced by an error reply if the node has no memory for them. A large fetch returns the
/// reservation for its reply.
pub(super) async fn fetch_ahead(
    jobs: &mut [impl AsMut<Job>],
    reserved: Option<ReadReservation>,
    account: &Account,
) -> Result<Option<Reservation>, Shortage> {
    let (mut reads, mut bytes) = (Vec::new(), 0);
    for job in &mut *jobs {
        let Some(read) = job.as_mut().cold_read().filter(|read| read.places().len() > 0) else { continue };
        if reads.is_empty() || bytes + read.reply_bytes() <= FETCHED_BYTES_AT_ONCE {
            bytes += read.reply_bytes();
            reads.push(read);
        }
    }
    let mut reservation = match account.admit_read(bytes, reserved) {
        Ok(reservation) => reservation,
        Err(Refusal::Deferred(shortage)) => return Err(shortage),
        Err(Refusal::NoMemory) => {
            *jobs[0].as_mut() = Job::new(|reply| WireError::NoMemoryLeft.reply(reply));
            return Ok(None);
        }
    };
    if reads.iter().map(|read| read.places().len()).sum::<usize>() <= PLACE_COUNT_MAX {
        let places = reads.iter().flat_map(|read| read.places()).collect();
        let fetched_bytes: usize = reads.iter().map(|read| read.bytes).sum();
        let mut values = Fetch::begin(places, Urgency::Awaited).await.into_iter();
        pause().await;
        reads.into_iter().for_each(|read| read.fill_in(&mut values));
        if let Some(reservation) = &mut reservation {
            reservation.try_resize(reservation.bytes().saturating_sub(fetched_bytes as u64));
        }
    }
    Ok(reservation)
}
