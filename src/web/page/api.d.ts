// The parts of the JSON reports (../reports.rs, ../top_keys.rs) that the page uses, for the type checker.

export interface Cluster {
  health: Health;
  version: string;
  epoch: number;
  asked: string;
  paused: boolean;
  nodes: Member[];
  proxies: { id: string; address: string; connected: boolean }[];
  conditions: { node: string; disk_free_bytes: number | null }[];
  groups: Group[];
  moves: Move[];
  zone_warnings: string[];
  pair_summary: string | null;
  cluster_search: Search;
  slots_to_come: number;
  memory: Record<`${string}_bytes`, number>;
  spill: Record<string, number>;
  spread?: Spread;
  evict_only?: EvictOnly;
}

export interface EvictOnly {
  entries: string[];
  policy: string;
  unmatched_entries: string[];
  nodes: {
    node: string;
    evictable_keys: number;
    evictable_bytes: number;
    protected_keys: number;
    protected_bytes: number;
    is_recounting: boolean;
  }[];
}

export interface Spread {
  prefixes: string[];
  home_group: number;
  home_keys: number | null;
  home_bytes: number | null;
  spread_keys: number | null;
  spread_bytes: number | null;
  refusals: number;
}

export interface Health {
  state: 'healthy' | 'degraded' | 'unavailable';
  severity: 'warning' | 'critical' | null;
  summary: string;
  troubles: { text: string; advice: string | null }[];
}

export interface Search {
  indexes: number;
  documents: number;
  bytes: number;
  backlog_keys: number;
  backlog_key_slots: number;
  paused: number;
  queries: number;
  query_micros: number;
}

export interface Member {
  id: string;
  address: string;
  zone: string | null;
  history_seconds: number | null;
  state: 'up' | 'down' | 'full' | 'joining' | 'leaving' | 'lost' | 'returned';
  memory: { used_bytes: number; max_bytes: number } | null;
}

export interface Group {
  id: number;
  leader: string | null;
  replicas: Replica[];
  slot_count: number;
  keys: number | null;
  move_trouble: string | null;
}

export interface Replica {
  node: string;
  voter: boolean;
  leaving: boolean;
  lag_entries: number | null;
  stalled_seconds: number | null;
  lost_entries: boolean;
}

export interface Move {
  slot: number;
  from: number;
  to: number;
  state: 'waiting' | 'done' | 'repeating' | 'cancelled';
}

export interface SlotMap {
  epoch: number;
  slots: { slot: number; group: number; key_slots: [number, number] }[];
}

export interface Traffic {
  nodes: {
    id: string;
    version: string;
    uptime_seconds: number;
    clients: number;
    requests_per_second: number | null;
    sync_p50_us: number | null;
  }[];
  samples: Sample[];
}

export interface Sample {
  time_ms: number;
  requests_per_second: number;
  p50_us: number | null;
  p99_us: number | null;
  commit_p50_us: number | null;
  commit_p99_us: number | null;
  wait_p50_us: number | null;
  wait_p99_us: number | null;
  hit_ratio: number | null;
  evictions_per_second: number;
  used_bytes: number;
  is_complete: boolean;
}

export interface Events {
  events: { time_ms: number; what: string; why: string }[];
}

export interface Key {
  key: string;
  key_bytes_omitted: number;
}

export interface HottestKeys {
  keys: (Key & { requests_per_second: number; net_bytes_per_second: number })[];
  nodes_not_covered: string[];
}

export interface Coverage {
  keys_scanned: number;
  keys_skipped: number;
  groups_not_covered: number[];
}

export interface LargestKeys extends Coverage {
  keys: (Key & { database: number; type: string; memory_bytes: number })[];
}

export interface Prefixes extends Coverage {
  prefixes: {
    prefix: string;
    keys: number;
    memory_bytes: number;
    hits_per_second: number;
    misses_per_second: number;
    evictions_per_second: number;
    expiries_per_second: number;
  }[];
}

export interface SlowCommands {
  commands: {
    time_ms: number;
    duration_us: number;
    arguments: string[];
    client_address: string;
    client_name: string;
    node: string;
  }[];
  nodes_not_covered: string[];
}

export interface RefusedKeys {
  count: number;
  last: { time_ms: number; error: string } | null;
}
