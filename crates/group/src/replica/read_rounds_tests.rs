//! The rounds of replica reads, against a leader that answers when the test says so.

use futures_util::FutureExt;
use futures_util::future::join_all;
use tokio::sync::Semaphore;

use super::*;

const WAIT_MAX: Duration = Duration::from_millis(400);
const LINEARIZABLE: Staleness = Staleness { max: Duration::ZERO, after: Boottime(0) };
const HOUR: Duration = Duration::from_secs(3600);

/// Runs `test` beside the rounds. Each permit lets the leader answer a round, with that round's number as its clock.
async fn with_rounds(test: impl AsyncFnOnce(&ReadRounds, &Semaphore)) {
    let (rounds, ended) = ReadRounds::new();
    let answers = Semaphore::new(0);
    let catch_up = || async {
        answers.acquire().await.unwrap().forget();
        Some(Timestamp(rounds.begun.load(Ordering::SeqCst).cast_signed()))
    };
    tokio::select! {
        () = rounds.run(ended, WAIT_MAX, catch_up) => unreachable!("rounds do not end"),
        () = test(&rounds, &answers) => (),
    }
}

async fn round_of(rounds: &ReadRounds, staleness: Staleness) -> Option<i64> {
    rounds.confirm(staleness).await.map(|confirmation| confirmation.clock.0)
}

#[tokio::test(start_paused = true)]
async fn reads_that_arrive_during_a_round_share_the_next_round() {
    with_rounds(async |rounds, answers| {
        let late_read = async || {
            tokio::time::sleep(WAIT_MAX / 4).await;
            round_of(rounds, LINEARIZABLE).await
        };
        let leader = async {
            tokio::time::sleep(WAIT_MAX / 2).await;
            answers.add_permits(1);
            tokio::time::sleep(WAIT_MAX / 4).await;
            answers.add_permits(9);
        };
        let (first, late, ()) =
            tokio::join!(round_of(rounds, LINEARIZABLE), join_all([(); 3].map(|()| late_read())), leader);
        assert_eq!((first, late, answers.available_permits()), (Some(1), vec![Some(2); 3], 8));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn after_a_round_has_timed_out_reads_do_not_wait_until_a_round_succeeds() {
    with_rounds(async |rounds, answers| {
        assert_eq!(round_of(rounds, LINEARIZABLE).await, None);
        assert_eq!(round_of(rounds, LINEARIZABLE).now_or_never(), Some(None));
        answers.add_permits(10);
        tokio::time::sleep(WAIT_MAX / 2).await;
        assert!(round_of(rounds, LINEARIZABLE).await.is_some());
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_staleness_bound_spares_the_round_unless_the_client_has_seen_something_newer() {
    with_rounds(async |rounds, answers| {
        answers.add_permits(2);
        let bounded = Staleness { max: HOUR, after: Boottime(0) };
        assert_eq!(round_of(rounds, bounded).await, Some(1));
        assert_eq!(round_of(rounds, bounded).now_or_never(), Some(Some(1)));
        assert_eq!(round_of(rounds, Staleness { after: Boottime::now(), ..bounded }).await, Some(2));
    })
    .await;
}

#[test]
fn the_age_and_the_clock_of_a_confirmation_count_from_when_it_was_asked_for() {
    let confirmation = Confirmation { asked: Boottime(5_000_000), clock: Timestamp(1000) };
    let staleness = Staleness { max: Duration::from_millis(10), after: Boottime(0) };
    assert!(confirmation.meets(staleness, Boottime(15_000_000)));
    assert!(!confirmation.meets(staleness, Boottime(15_000_001)));
    assert!(!confirmation.meets(Staleness { after: confirmation.asked, ..staleness }, confirmation.asked));
    assert_eq!(confirmation.clock_at(Boottime(15_000_001)), Timestamp(1012));
    assert_eq!(confirmation.clock_at(Boottime(3_005_000_000)), Timestamp(4010));
}
