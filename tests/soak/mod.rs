//! Keeps clusters full within real memory limits. No process may be killed, a cache may refuse no small write, and no
//! entry may exceed its memory bound.
//!
//! `drift` is the soak itself, and `cases` has short loads of one kind each. Both run a `site` of limited nodes under a
//! `load`. A seed repeats the requests and the order of the `events`, but not the operating system's timing.
//! The events of `removals` delete and trim in bulk.
//!
//! | Variable | Sets |
//! |---|---|
//! | `KVORUM_SOAK_SEED` | The seed |
//! | `KVORUM_SOAK_BINARY` | Another binary than this build's |
//! | `KVORUM_SOAK_FLAGS` | Further flags of the nodes |
//! | `KVORUM_SOAK_HALF_CORE=true` | Half a core for each process |
//! | `KVORUM_SOAK_STORAGE`, `KVORUM_SOAK_GROUPS`, `KVORUM_SOAK_LIMIT_MIB` | The cluster of `drift` |
//! | `KVORUM_SOAK_STANDBY=true` | A standby that copies the full cluster of `drift`, and must end with equal data |
//! | `KVORUM_SOAK_SPREAD=true` | `--spread` in `drift`: the load is at home, and huge split transactions are an event |
//! | `KVORUM_SOAK_SPILL=true` | The nodes of `drift`, and their standby, may spill as much as their memory limit |

mod cases;
mod drift;
mod events;
mod load;
mod recorder;
mod removals;
mod site;
mod spilling;
