//! Fetches the cold strings of a client's reads. The wait holds no thread, lock, lease or computing permit.

use kvorum_command::Job;
use kvorum_keyspace::{FETCHED_BYTES_AT_ONCE, Fetch, Urgency};
use kvorum_raft::pause;

use crate::clients::{Account, ReadReservation, Refusal, Shortage};
use crate::session::computing::Admitted;

/// The most cold strings that are fetched ahead. Setting up more reads would occupy an async worker for too long, so
/// the job then fetches its strings on its own thread.
const PLACE_COUNT_MAX: usize = 2048;

/// Fetches the cold strings of the leading jobs together, up to about `FETCHED_BYTES_AT_ONCE`. The first job must have
/// cold strings.
pub(super) async fn fetch_ahead(
    jobs: &[impl AsRef<Job>],
    reserved: Option<ReadReservation>,
    account: &Account,
) -> Result<Admitted, Shortage> {
    let mut chosen = Vec::new();
    let mut places = Vec::new();
    let mut bytes = 0;
    let mut fetched_bytes = 0;
    for job in jobs.iter().map(AsRef::as_ref) {
        let Some(read) = job.cold_read().filter(|read| read.places().len() > 0) else { continue };
        if chosen.is_empty() || bytes + read.reply_bytes() <= FETCHED_BYTES_AT_ONCE {
            bytes += read.reply_bytes();
            fetched_bytes += read.bytes;
            chosen.push((job, read.places().len()));
            places.extend(read.places().take((PLACE_COUNT_MAX + 1).saturating_sub(places.len())));
        }
    }
    let mut reservation = match account.admit_read(bytes, reserved) {
        Ok(reservation) => reservation,
        Err(Refusal::Deferred(shortage)) => return Err(shortage),
        Err(Refusal::NoMemory) => return Ok(Admitted::Refused),
    };
    if (1..=PLACE_COUNT_MAX).contains(&places.len()) {
        let mut values = Fetch::begin(places, Urgency::Awaited).await.into_iter();
        pause().await;
        for (job, count) in chosen {
            let mut own = values.by_ref().take(count);
            match job.cold_read() {
                Some(mut read) => read.fill_in(&mut own),
                // § The job has been revoked meanwhile. Its strings must not go to the next job.
                None => own.for_each(drop),
            }
        }
        if let Some(reservation) = &mut reservation {
            reservation.try_resize(reservation.bytes().saturating_sub(fetched_bytes as u64));
        }
    }
    Ok(Admitted::Counted(reservation))
}
