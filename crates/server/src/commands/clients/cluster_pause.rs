//! CLIENT PAUSE and CLIENT UNPAUSE in plain mode, where a pause covers the whole cluster.
//!
//! § Every group logs the pause, and its leader then proposes no client's write (`group/state_machine/pause.rs`). That
//! alone keeps the keys unchanged, whatever the other nodes know.
//!
//! Each node also keeps a copy of the pause, so that its clients wait as in Redis instead of trying the leader again
//! and again. The copy also holds back what passes no group's log: reads, PUBLISH, and changes of functions and search
//! indexes. A node takes the copy from the leader of the first slot: at its start, when it is told of a change, and
//! regularly in case it has missed one.

use std::time::Duration;

use kvorum_command::{WireError, table};
use kvorum_control::plane::Route;
use kvorum_group::ClientPause;
use kvorum_protocol::OwnedArgs;
use kvorum_protocol::slot::{KeySlot, SlotSet};
use kvorum_runtime::clock::until_tick;

use crate::clients::Paused;
use crate::commands::context::CommandContext;
use crate::commands::peer_questions::{self, ANSWER_WAIT_MAX, ask, ask_all};
use crate::local_node::LocalNode;
use crate::per_group::{Question, Task, read_slots};
use crate::shared::Shared;

/// How often a node copies the pause unasked. A write that a leader turns back waits longer than this by default
/// (`--park-ms-max`), so its node learns the reason in time.
const COPY_INTERVAL: Duration = Duration::from_millis(500);

/// Begins the pause, or without one ends it. After an error, that may have happened in some of the groups.
pub async fn change(pause: Option<ClientPause>, context: &mut CommandContext<'_>) -> Result<(), WireError> {
    let shared = context.shared;
    let task = Task::Pause(pause);
    let check_level = || {
        let current = shared.local.control.replicas.topology().level();
        let needed = task.level();
        if needed <= current { Ok(()) } else { Err(WireError::FeatureLevel { needed, current }) }
    };
    // Below its level no pause can have been logged.
    if pause.is_none() && check_level().is_err() {
        return Ok(());
    }
    shared.local.plan_with_level(check_level).await?;
    let command =
        OwnedArgs::from_words(if pause.is_some() { &["client", "pause", "0"][..] } else { &["client", "unpause"] });
    let row = table::resolve(&command.args())?;
    let words = |slots| Question::Slots(slots, task).words(&[]);
    // The op may be logged twice, so it is sent again like a read if its outcome is unknown.
    read_slots::<()>(&shared.executor(), context.session, (row, &command.args()), SlotSet::ALL, words).await?;
    tokio::join!(copy_pause(shared), ask_all::<()>(&shared.local, &peer_questions::Question::CopyPause));
    Ok(())
}

/// Keeps this node's copy of the pause up to date. Runs until aborted.
pub async fn follow_pause(shared: &Shared) {
    loop {
        tokio::time::sleep(until_tick(COPY_INTERVAL)).await;
        copy_pause(shared).await;
    }
}

/// Brings this node's copy of the pause up to date, unless the first slot has no leader that answers.
pub async fn copy_pause(shared: &Shared) {
    let local = &shared.local;
    let copying = async {
        // § One at a time, so that an older answer never replaces a newer one.
        let _turn = shared.copying_pause.acquire().await.ok()?;
        let pause = match pause_as_leader(local) {
            Some(pause) => pause,
            None => {
                let leader = local.control.routes.leader_of(first_key_slot())?;
                ask::<Option<_>>(local, leader, &peer_questions::Question::Pause).await??
            }
        };
        let what = |pause: ClientPause| if pause.holds_reads { Paused::AllButSetup } else { Paused::Writes };
        shared.pause.follow(pause.map(|pause| (what(pause), pause.duration)));
        Some(())
    };
    let _ = tokio::time::timeout(ANSWER_WAIT_MAX, copying).await;
}

/// The pause of the first slot's group, if this node leads that group.
pub fn pause_as_leader(local: &LocalNode) -> Option<Option<ClientPause>> {
    let Route::Local(group) = local.control.routes.route(first_key_slot()) else { return None };
    group.leads().then(|| group.state().client_pause())
}

fn first_key_slot() -> KeySlot {
    KeySlot::new(0).expect("0 is a key slot")
}
