//! The items of the inner crates that earlier releases made public, under the paths that they had.
//!
//! A program that runs a node needs only `config`. The other modules are kept for programs that were written against
//! earlier releases. They are hidden, so the methods that their types have gained since promise nothing.
//!
//! § Every item that a release documented still compiles under its path. When an item is renamed or moved, re-export it
//! here under its old name. `.ci/public-api` checks that. Our own code imports an item from the crate that defines it.

#[doc(hidden)]
pub mod acl {
    pub use kvorum_command::acl::{
        DEFAULT_USER, FileError, Permissions, RuleError, Selector, User, UserFile, category_named, check_name, hex,
        user_line,
    };
}

#[doc(hidden)]
pub mod clock {
    pub use kvorum_runtime::clock::{
        Boottime, ClockAlarm, GroupClock, LastStamp, STAMP_LEAD_MS_MAX, Timestamp, alarm_unless_near,
    };
}

#[doc(hidden)]
pub mod cluster {
    pub use kvorum_topology::{
        Absence, Absent, Action, Address, Ballot, ClusterConfig, ClusterId, ClusterKey, ClusterShard, ClusterStatus,
        ClusterView, ConfigChange, ConfigSource, ConfigValues, DiskSpace, Draining, Epoch, Event, FIRST_LEVEL,
        FileRecord, FormingNode, Founder, FoundingPlan, GroupCount, GroupCountStatus, GroupId, GroupInfo, GroupStatus,
        Hints, HintsError, IndexChange, Intent, KeyRollout, KeyState, LIBRARIES_BYTES_MAX, LIBRARY_COUNT_MAX,
        LeaderHint, Leaderless, Libraries, LibraryChange, LibraryEdit, LibraryRefusal, META_VOTER_COUNT_MAX,
        META_VOTER_COUNT_SAFE, MetaError, MetaOp, MetaOutcome, MetaRole, Move, MoveEnd, MoveId, MoveProgress,
        MoveState, MoveStatus, NODE_COUNT_MAX, News, NodeId, NodeInfo, NodeMemory, NodeState, NodeStatus, Order,
        PeerTraffic, PlanError, PlanRefusal, PlanSeed, PlanWarning, Probe, ProxyStatus, Purpose, REPLICA_COUNT_MAX,
        Repeat, ReplicaId, ReplicaStatus, Route, RouteTable, SLOTS_NAMED, Settings, SettingsMismatch, SlotRange,
        StoredFunction, StoredLibrary, StoredUser, StoredUsers, Topology, TopologyError, USERS_BYTES_MAX, UserChange,
        UserEdits, UserOutcome, UserRules, WaitReason, WantedSettings, apply_meta,
    };

    pub const CONFIG_LEVEL: u16 = kvorum_runtime::feature::Feature::ClusterConfig.level();
    pub const KEY_LEVEL: u16 = kvorum_runtime::feature::Feature::ClusterKey.level();
}

#[doc(hidden)]
pub mod command {
    pub use kvorum_command::{
        AclCommand, AclError, Apply, ApplyFn, BackupError, Category, ChannelKind, ClientCommand, ClusterChange,
        ClusterCommand, ClusterMigration, ClusterSlots, CommandCommand, ConfigCommand, Db, Denial, DenialReason,
        EvalError, FilterError, Flag, FunctionCommand, FunctionError, GLOB_STEPS_MAX, GeoError, Group, HashError,
        HyperLogLogError, IndexError, IntegerText, Job, Job as LcsJob, KeyFlag, KeyRange, LabelCommand, LatencyCommand,
        ListError, MemoryCommand, NodeCommand, OpCode, OpRuns, Outline, PlanFn, PubsubCommand, PubsubError, ReadFn,
        ReadOutcome, Row, Run, ScriptCommand, ScriptSource, SearchCommand, SetError, SlowlogCommand, SortError,
        SortedSetError, StreamError, StringError, SubscriptionKind, Target, TrackingError, TransactionCommand,
        TransactionError, ViewFn, Wait, WireError, check_reach, check_reply_size, command_reply, database_argument,
        dump_libraries, eviction_code, glob_matches, glob_matches_ignoring_case, growth_bytes, help_reply,
        integer_argument, key_positions, key_slot_of, key_slots_of, keys_of, needed_bytes, open_libraries,
        parse_integer, plan_eviction, plan_expire_due, replaced_bytes, sort_lookup_option,
    };
    pub use kvorum_keyspace::rdb::DumpError;

    pub mod op {
        pub use kvorum_command::op::{
            ARGUMENT_BYTES_MAX, Apply, BODY_BYTES_MAX, DamagedBody, DecodeError, EntryFacts, HEADER_BYTES,
            KEY_BYTES_MAX, Op, OpCode, OpReader, OpWriter, apply, apply_or_wait, decode, encode, extra_bytes_max,
            first_keys, key_slots_of,
        };
    }

    pub mod rdb_file {
        pub use kvorum_keyspace::rdb::file::{
            Checksum, FileError, FileReader, IndexNames, KEY_COUNT_FIELD, KeyWriter, Record, StoredKey, Version,
            check_any_bytes, dumped_key, file_head, is_own_file, own_fields, payload_of, version_needed,
        };
    }

    pub mod table {
        pub use kvorum_command::table::{lookup, lookup_full, resolve, rows, rows_and_subcommands, subcommand};
    }
}

pub mod config {
    pub use kvorum_config::{
        Appendfsync, BufferLimit, ByteSize, Config, ConfigError, ConfigFile, ConfigTable, Environment, EvictionPolicy,
        HostPort, KeyspaceEvents, LoadedConfig, LogFormat, LogLevel, MemoryLimit, PubsubDefault, ReadMode, Secret,
        Storage, Supervised, Syntax, TCP_BACKLOG, TimeSpan, TlsAuthClients, TlsProtocols, Tunables, YesNo, load,
        setting_in, unknown_variables,
    };
}

#[doc(hidden)]
pub mod keyspace {
    pub use kvorum_keyspace::{
        AccessHint, AnyValue, Applied, Bucket, BucketExport, Change, Collection, CollectionType, Counters,
        DATABASE_COUNT, DefragmentCursor, Delta, Dice, DueKey, Elements, Encoded, Encoding, Entry, Event, EventClass,
        Eviction, Image, ImageKey, ImportError, Isolation, JOURNAL_BYTES_MAX, KeyAddress, KeyCounts, Keyspace,
        Listening, LockedBuckets, Lookup, MarkSettings, Marking, MemberHasher, NotOwned, PIECE_BYTES, Patch, Picker,
        Policy, Position, Ranking, ReadBuckets, Relocation, SHARE_BYTES_MIN, ScanCursor, Scratch, SharedValue,
        SlotState, SnapshotCapture, SubTable, Time, Tree, Turnover, Value, ValueType, Victim, WARMED_AT_ONCE,
        WrongType,
    };
    pub use kvorum_runtime::hash_secret::HashSecret;

    pub mod types {

        pub mod hash {
            pub use kvorum_keyspace::types::hash::{FIELD_EXPIRY_MAX, Field, Hash};
        }

        pub mod list {
            pub use kvorum_keyspace::types::list::{End, Item, List};
        }

        pub mod members {
            pub use kvorum_keyspace::types::members::{Place, get, hash_of, is_same, scan, split};
        }

        pub mod set {
            pub use kvorum_keyspace::types::set::{Member, Set};
        }

        pub mod stream {
            pub use kvorum_keyspace::types::stream::{
                Consumer, ConsumerGroup, ConsumerNumber, Extent, Figures, Pending, Stream, StreamEntry, StreamId,
            };
        }

        pub mod zset {
            pub use kvorum_keyspace::types::zset::{Scored, SortedSet};
        }
    }
}

#[doc(hidden)]
pub mod metrics {
    pub use kvorum_runtime::metrics::{
        CommandCounts, CommandStats, ErrorStats, GroupMetrics, LatencyCounts, LatencyHistogram, LogMetrics,
        NodeMetrics, PubsubMetrics, Rendered, WriteStage, install,
    };
}

#[doc(hidden)]
pub mod protocol {
    pub use kvorum_protocol::{
        ArgRange, Args, AwaitedWord, Cursor, FRAME_BYTES_MAX, FRAME_DEPTH_MAX, Frame, FrameError, IntegerText,
        LINE_BYTES_MAX, OwnedArgs, Protocol, ProtocolError, REPLY_BYTES_MAX, ReadLimits, Replies, Reply, RequestReader,
        Requests, STRING_BYTES_MAX, byte_char, decode_frame, double_text, encode_command, parse_integer,
    };
}

#[doc(hidden)]
pub mod raft {
    pub use kvorum_control::bootstrap::{Callee, FormationConfig, FormationError, Formed, Newcomer, form};
    pub use kvorum_control::plane::{
        AwaitedSnapshot, CallMoveError, ConfigureError, ControlPlane as Replication, Coordinator, LedGroup,
        LibraryFailure, MoveAnswer, PART_BYTES, PeerInbox, Question, ReplicaReport, Route, STEP_WAIT_MAX, SlotLoad,
        Start, UserFailure, announce_address, answer_questions, check_name, check_no_copy, check_no_copy_over,
        find_peers, follow_config, join_other, report_memory, report_rollbacks, watch_membership, watch_stalls,
    };
    pub use kvorum_group::{
        Attempt, BlockingRequest, Chunk, ChunkJob, ChunkOutcome, Confirmation, Cycle, Evaluation, Group, Heir, Held,
        MemoryAccounts, MoveOp, NoLeader, OUTCOME_WAIT_MAX, Observation, Observer, Outcome, ProposeError, Reads,
        ReplicaSeed, Staleness, Timers, TrackingNotice as Cue, TransferError, Waiting, Watch, checksum_of,
    };
    pub use kvorum_raft::{
        ASK_BYTES_MAX, AskReply, Batch, CHANNEL_BYTES_MAX, CHUNK_BYTES_MAX, CallError, ChangeError, Channel,
        ChannelSender, Completion, Disk, Entry, Fsync, GroupLog, GroupNetwork, JOIN_ANEW, LeaseGuard, LogError, LogId,
        LogOptions, Member, Membership, MembershipStatus, NodeFile, NodeLog, NodeRecord, PUBLISHED_BYTES_MAX,
        PeerNetwork, PeerState, RaftPort, RealDisk, Receiver, Records, Recovered, Refusal, ReplicaPlace, SnapshotFile,
        SnapshotMeta, SnapshotTurns, Space, StoredMembership, Tcp, Transport, TransportConfig, TypeConfig, Vote, Wire,
        blocking, check_level, known_level, replace_file, watch_space,
    };

    pub mod failpoints {
        pub use kvorum_raft::failpoints::before;
    }

    pub mod halts {
        pub use kvorum_raft::failpoints::before;
    }

    pub mod power_loss {
        pub use kvorum_control::bootstrap::power_loss::{
            LOG_DIRECTORY, Resolution, SET_ASIDE, accept, announce_new_member, finish_set_aside, held, is_suspected,
            mark_rolled_back, report, resolve, set_aside, settled,
        };
    }

    pub mod promise {
        pub use kvorum_raft::restart_vote_delay::{keep, renew, wait_after_restart};
    }
}

#[doc(hidden)]
pub mod random {
    pub use kvorum_runtime::random::{draw, draw_u64, fill};
}

#[doc(hidden)]
pub mod rebalance {
    pub use kvorum_control::rebalance::{
        Plan, PlannedStep, REST_MAX, Situation, drive, drive_moves, next_placement, reset_lost_groups, schedule,
        situation, slot_weights_now, whole_plan,
    };
}

#[doc(hidden)]
pub mod script {
    pub use kvorum_script::{
        Figures, Flags, FunctionInfo, Host, Library, Limits, Origin, Permission, Program, Script, ScriptError, Scripts,
        Stop,
    };
}

#[doc(hidden)]
pub mod server {
    pub use kvorum_server::{
        Client, ClientFilter, ClientNames, Clients, Listener, Meeting, Push, REDIS_VERSION, Shared, Signal, Source,
        Stats, answer_peers, end_moved_subscriptions, notify_clients, relay_messages, run_saves, serve_again,
        serve_peers,
    };
}

#[doc(hidden)]
pub mod slot {
    pub use kvorum_protocol::slot::{KEY_SLOT_COUNT, KEY_SLOTS_PER_SLOT, KeySlot, SLOT_COUNT, Slot, SlotSet, Slots};
}

#[doc(hidden)]
pub mod tls {
    pub use kvorum_config::tls::{BlockingStream, Connector, IdentityFiles, Stream, Tls, TlsError, TlsSocket};
}

#[doc(hidden)]
pub mod workers {
    pub use kvorum_runtime::workers::Workers;
}
