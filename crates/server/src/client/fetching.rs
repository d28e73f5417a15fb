//! Fetches the cold strings of a client's reads. The wait holds no thread, lock, lease or computing permit.

use kvorum_command::{Job, WireError};
use kvorum_keyspace::{FETCHED_BYTES_AT_ONCE, Fetch, Urgency};
use kvorum_raft::{blocking, pause};
use kvorum_runtime::ledger::{ASKED_BYTES_MIN, Grant};

use crate::client::session::Session;

/// More strings take a worker too long to set up, so their job fetches them on its own thread.
const PLACE_COUNT_MAX: usize = 2048;
/// A read takes up to this many times the length of its strings: for their records, and for its growing reply.
const PEAK_FACTOR: usize = 3;

/// Fetches together what the first of these jobs need, up to about one batch. A job without memory gets an error.
///
/// While the result lives, the sweep goes on making room for the jobs' replies.
pub(crate) async fn fetch_ahead(mut jobs: Vec<&mut Job>, session: &Session) -> Option<Grant> {
    let (mut bytes, mut place_count) = (0, 0);
    jobs.retain_mut(|job| {
        let Some(read) = job.cold_read().filter(|read| read.places().len() > 0) else { return false };
        let own_bytes = read.bytes + read.hot_bytes;
        let fits = bytes == 0 || bytes + own_bytes <= FETCHED_BYTES_AT_ONCE;
        if fits {
            (bytes, place_count) = (bytes + own_bytes, place_count + read.places().len());
        }
        fits
    });
    // Only the first job can be larger than a batch.
    if bytes > FETCHED_BYTES_AT_ONCE
        && let Some(job) = jobs.first_mut()
    {
        unpin_pages(job, session).await;
    }
    let Some(mut grant) = session.client.account.admit_fetch(bytes).await else {
        jobs.into_iter().for_each(|job| *job = Job::new(|reply| WireError::NoMemoryLeft.reply(reply)));
        return None;
    };
    if (1..=PLACE_COUNT_MAX).contains(&place_count) {
        let mut places = Vec::with_capacity(place_count);
        jobs.iter_mut().filter_map(|job| job.cold_read()).for_each(|read| places.extend(read.places()));
        let mut values = Fetch::begin(places, Urgency::Awaited).await.into_iter();
        pause().await;
        jobs.into_iter().filter_map(Job::cold_read).for_each(|read| read.fill_in(&mut values));
    }
    grant.record(0);
    Some(grant)
}

/// § A read that will wait for memory first copies its hot strings. Its clones are scattered over the allocator's pages
/// and cannot move, so spilling all their neighbours would free nothing.
async fn unpin_pages(job: &mut Job, session: &Session) {
    let Some(read) = job.cold_read().filter(|read| read.hot_bytes as u64 >= ASKED_BYTES_MIN) else { return };
    let room = &session.client.account.budget().room;
    let mut grant = room.new_grant();
    // The records of the copies take memory too.
    let copied_bytes = read.hot_bytes as u64 / 4 * 5;
    if PEAK_FACTOR * (read.bytes + read.hot_bytes) <= room.spare_bytes() || !grant.try_resize_for_freeing(copied_bytes)
    {
        return;
    }
    let mut taken = std::mem::replace(job, Job::new(|reply| WireError::NoMemoryLeft.reply(reply)));
    let gather = move || {
        if let Some(read) = taken.cold_read() {
            read.gather_hot_strings();
        }
        drop(grant);
        taken
    };
    if let Ok(gathered) = blocking(gather).await {
        *job = gathered;
    }
}
