//! Every public Rust path of release 0.1. Later releases keep them all, so this file stops compiling when a facade loses
//! a name. Never remove a name here: when an item is renamed or moved, re-export it under its old path.
//!
//! The compiler does the checking, which is why the file has no `#[test]` function.

#![allow(unused_imports, reason = "the imports are the check")]

use kvorum::admin::{
    Health as _, HttpPages as _, LogControl as _, NodeError as _, RunNode as _, init_logging as _,
    rewrite_config_file as _, run as _, serve_http as _, shutdown_signal as _,
};
use kvorum::clock::{
    Boottime as _, ClockAlarm as _, GroupClock as _, LastStamp as _, STAMP_LEAD_MS_MAX as _, Timestamp as _,
    alarm_unless_near as _,
};
use kvorum::cluster::{
    Absence as _, Absent as _, Action as _, Address as _, Ballot as _, ClusterId as _, ClusterShard as _,
    ClusterStatus as _, ClusterView as _, DiskSpace as _, Draining as _, Epoch as _, Event as _, FIRST_LEVEL as _,
    FormingNode as _, Founder as _, FoundingPlan as _, GroupId as _, GroupInfo as _, GroupStatus as _, Hints as _,
    HintsError as _, Intent as _, LeaderHint as _, Leaderless as _, META_VOTER_COUNT_MAX as _,
    META_VOTER_COUNT_SAFE as _, MetaError as _, MetaOp as _, MetaOutcome as _, MetaRole as _, Move as _, MoveEnd as _,
    MoveId as _, MoveProgress as _, MoveState as _, MoveStatus as _, NODE_COUNT_MAX as _, News as _, NodeId as _,
    NodeInfo as _, NodeState as _, NodeStatus as _, PeerTraffic as _, PlanError as _, PlanRefusal as _, PlanSeed as _,
    PlanWarning as _, Probe as _, Purpose as _, REPLICA_COUNT_MAX as _, ReplicaId as _, ReplicaStatus as _, Route as _,
    RouteTable as _, SLOTS_NAMED as _, Settings as _, SettingsMismatch as _, SlotRange as _, Topology as _,
    TopologyError as _, WaitReason as _, WantedSettings as _, apply_meta as _,
};
use kvorum::command::op::{
    ARGUMENT_BYTES_MAX as _, Apply as _, BODY_BYTES_MAX as _, DamagedBody as _, DecodeError as _, HEADER_BYTES as _,
    KEY_BYTES_MAX as _, Op as _, OpCode as _, OpReader as _, OpWriter as _, apply as _, decode as _, encode as _,
    first_keys as _,
};
use kvorum::command::table::{lookup as _, lookup_full as _, resolve as _, rows as _, subcommand as _};
use kvorum::command::{
    Apply as _, ApplyFn as _, Category as _, ClientCommand as _, ClusterChange as _, ClusterCommand as _,
    ClusterMigration as _, ClusterSlots as _, CommandCommand as _, ConfigCommand as _, Flag as _, GLOB_STEPS_MAX as _,
    Group as _, IntegerText as _, KeyRange as _, LatencyCommand as _, LcsJob as _, MemoryCommand as _,
    NodeCommand as _, OpCode as _, PlanFn as _, ReadFn as _, ReadOutcome as _, Row as _, Run as _, SlowlogCommand as _,
    WireError as _, command_reply as _, glob_matches as _, help_reply as _, integer_argument as _, key_positions as _,
    key_slot_of as _, parse_integer as _, plan_expire_due as _,
};
use kvorum::config::{
    Appendfsync as _, ByteSize as _, Config as _, ConfigError as _, ConfigFile as _, ConfigTable as _,
    Environment as _, EvictionPolicy as _, HostPort as _, LoadedConfig as _, LogFormat as _, LogLevel as _,
    ReadMode as _, Secret as _, TCP_BACKLOG as _, Tunables as _, YesNo as _, load as _, unknown_variables as _,
};
use kvorum::keyspace::{
    Applied as _, Bucket as _, BucketExport as _, Counters as _, Delta as _, Encoded as _, Encoding as _, Entry as _,
    HashSecret as _, ImportError as _, Keyspace as _, Lookup as _, Marking as _, PIECE_BYTES as _, Patch as _,
    Position as _, ScanCursor as _, SharedValue as _, SlotState as _, SubTable as _, Time as _, Value as _,
    ValueType as _, WARMED_AT_ONCE as _,
};
use kvorum::metrics::{
    CommandCounts as _, CommandStats as _, ErrorStats as _, GroupMetrics as _, LatencyCounts as _,
    LatencyHistogram as _, LogMetrics as _, NodeMetrics as _, Rendered as _, install as _,
};
use kvorum::node::{Ground as _, formation_config as _, run as _, start_replication as _};
use kvorum::protocol::{
    ArgRange as _, Args as _, Cursor as _, FRAME_BYTES_MAX as _, FRAME_DEPTH_MAX as _, Frame as _, FrameError as _,
    LINE_BYTES_MAX as _, OwnedArgs as _, Protocol as _, ProtocolError as _, REPLY_BYTES_MAX as _, ReadLimits as _,
    Replies as _, Reply as _, RequestReader as _, Requests as _, byte_char as _, decode_frame as _,
    encode_command as _,
};
use kvorum::raft::halts::before as _;
use kvorum::raft::power_loss::{
    LOG_DIRECTORY as _, Resolution as _, SET_ASIDE as _, accept as _, announce_new_member as _, finish_set_aside as _,
    held as _, report as _, resolve as _, set_aside as _, settled as _,
};
use kvorum::raft::promise::{keep as _, renew as _, wait_after_restart as _};
use kvorum::raft::{
    ASK_BYTES_MAX as _, AskReply as _, Attempt as _, AwaitedSnapshot as _, Batch as _, CHUNK_BYTES_MAX as _,
    CallError as _, CallMoveError as _, ChangeError as _, Chunk as _, ChunkJob as _, ChunkOutcome as _,
    Completion as _, Coordinator as _, Disk as _, Entry as _, FormationConfig as _, FormationError as _, Formed as _,
    Fsync as _, Group as _, GroupLog as _, GroupNetwork as _, Heir as _, Held as _, JOIN_ANEW as _, LeaseGuard as _,
    LedGroup as _, LogError as _, LogId as _, LogOptions as _, Member as _, Membership as _, MembershipStatus as _,
    MoveAnswer as _, MoveOp as _, Newcomer as _, NoLeader as _, NodeFile as _, NodeLog as _, NodeRecord as _,
    OUTCOME_WAIT_MAX as _, Outcome as _, PART_BYTES as _, PeerInbox as _, PeerNetwork as _, PeerState as _,
    ProposeError as _, Question as _, RaftPort as _, Reads as _, RealDisk as _, Receiver as _, Recovered as _,
    Refusal as _, ReplicaPlace as _, ReplicaSeed as _, Replication as _, Route as _, STEP_WAIT_MAX as _, SlotLoad as _,
    SnapshotFile as _, SnapshotMeta as _, SnapshotTurns as _, Space as _, Start as _, StoredMembership as _, Tcp as _,
    Timers as _, TransferError as _, Transport as _, TransportConfig as _, TypeConfig as _, Vote as _, Wire as _,
    announce_address as _, answer_questions as _, blocking as _, check_level as _, check_name as _, check_no_copy as _,
    checksum_of as _, find_peers as _, form as _, join_other as _, replace_file as _, watch_membership as _,
    watch_space as _,
};
use kvorum::random::{draw as _, draw_u64 as _, fill as _};
use kvorum::rebalance::{
    Plan as _, PlannedStep as _, REST_MAX as _, Situation as _, drive as _, drive_moves as _, next_placement as _,
    schedule as _, situation as _, slot_weights_now as _, whole_plan as _,
};
use kvorum::server::{
    Client as _, ClientFilter as _, ClientNames as _, Clients as _, Listener as _, Meeting as _, REDIS_VERSION as _,
    Shared as _, Signal as _, Stats as _, notify_clients as _, serve_again as _,
};
use kvorum::slot::{
    KEY_SLOT_COUNT as _, KEY_SLOTS_PER_SLOT as _, KeySlot as _, SLOT_COUNT as _, Slot as _, Slots as _,
};
use kvorum::workers::Workers as _;
