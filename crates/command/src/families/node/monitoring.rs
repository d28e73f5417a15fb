//! MONITOR, SLOWLOG, LATENCY and HOTKEYS.

use crate::spec::LatencyCommand::{Doctor, Graph, Histogram, History, Latest, Reset};
use crate::spec::{HotKeysCommand, SlowlogCommand, commands};

commands! { []
    "monitor" 1 [Admin Noscript Loading Stale] node(Monitor);

    "slowlog"       -2 [];
    "slowlog|get"   -2 [Admin Loading Stale] tips(ToAllNodes Varies) node(Slowlog(SlowlogCommand::Get));
    "slowlog|len"    2 [Admin Loading Stale] tips(ToAllNodes Sum Varies) node(Slowlog(SlowlogCommand::Len));
    "slowlog|reset"  2 [Admin Loading Stale] tips(ToAllNodes AllOk) node(Slowlog(SlowlogCommand::Reset));
    "slowlog|help"   2 [Loading Stale] node(Help);

    "latency"           -2 [];
    "latency|latest"     2 [Admin Noscript Loading Stale] tips(Varies ToAllNodes SpecialMerge) node(Latency(Latest));
    "latency|history"    3 [Admin Noscript Loading Stale] tips(Varies ToAllNodes SpecialMerge) node(Latency(History));
    "latency|reset"     -2 [Admin Noscript Loading Stale] tips(ToAllNodes Sum) node(Latency(Reset));
    "latency|doctor"     2 [Admin Noscript Loading Stale] tips(Varies ToAllNodes SpecialMerge) node(Latency(Doctor));
    "latency|graph"      3 [Admin Noscript Loading Stale] tips(Varies ToAllNodes SpecialMerge) node(Latency(Graph));
    "latency|histogram" -2 [Admin Noscript Loading Stale] tips(Varies ToAllNodes SpecialMerge) node(Latency(Histogram));
    "latency|help"       2 [Loading Stale] node(Help);

    "hotkeys"       -2 [];
    "hotkeys|start" -2 [Admin Noscript] tips(SpecialRoute) node(HotKeys(HotKeysCommand::Start));
    "hotkeys|stop"   2 [Admin Noscript] tips(SpecialRoute) node(HotKeys(HotKeysCommand::Stop));
    "hotkeys|get"    2 [Admin Noscript] tips(Varies SpecialRoute SpecialMerge) node(HotKeys(HotKeysCommand::Get));
    "hotkeys|reset"  2 [Admin Noscript] tips(SpecialRoute) node(HotKeys(HotKeysCommand::Reset));
    "hotkeys|help"   2 [Loading Stale] node(Help);
}
