//! What the node says about itself: INFO, ROLE and LOLWUT. `text.rs` writes INFO's sections, and `figures.rs` gathers
//! what they say.

use std::collections::BTreeSet;

use kvorum_command::{WireError, parse_integer};
use kvorum_protocol::Args;
use kvorum_runtime::collections::CollectTree;

use crate::commands::across;
use crate::commands::context::CommandContext;
use crate::commands::info::figures::{Figures, Section};
use crate::commands::info::{activity, text};
use crate::per_group::awaited_keys_elsewhere;

/// The sections that the words ask for, each once; as in Redis, a word that names none is passed over.
fn wanted<'a>(words: impl ExactSizeIterator<Item = &'a [u8]>) -> BTreeSet<Section> {
    let defaults = || Section::ALL.into_iter().filter(|section| section.is_default());
    if words.len() == 0 {
        return defaults().collect_tree();
    }
    let mut wanted = BTreeSet::new();
    for word in words {
        let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
        if is("all") || is("everything") {
            return Section::ALL.into_iter().collect_tree();
        } else if is("default") {
            wanted.extend(defaults());
        } else {
            wanted.extend(Section::ALL.into_iter().find(|section| is(section.title())));
        }
    }
    wanted
}

pub async fn info(args: &Args<'_>, context: &mut CommandContext<'_>) {
    let sections = wanted(args.behind(1).iter());
    let mut figures = gather_for_client(&sections, context);
    if !context.shared.config.cluster_enabled && sections.contains(&Section::Keyspace) {
        figures.cluster_keys = Some(across::key_counts_for_info(&context.shared.executor(), context.session).await);
    }
    if context.shared.config.is_proxy && sections.contains(&Section::Memory) {
        let reports = &context.shared.local.control.reports;
        if let Some((server, memory)) = Box::pin(reports.fullest_server()).await {
            figures.fullest_server = Some(memory);
            figures.cache = Box::pin(reports.cache_use_at(server)).await.unwrap_or_default();
        }
    }
    if context.shared.config.is_proxy && sections.contains(&Section::Stats) {
        let stats = &mut figures.stats;
        [stats.keyspace_hits, stats.keyspace_misses, stats.evicted_keys, stats.expired_keys] =
            Box::pin(activity::of_cluster(context.shared)).await;
    }
    // Persistence shows as `loading` that the source's snapshot is missing.
    if sections.contains(&Section::Replication) || sections.contains(&Section::Persistence) {
        figures.following = context.shared.local.control.settings.follow_status().await;
    }
    if sections.contains(&Section::Replication) && figures.following.is_some() {
        let pair = Box::pin(context.shared.local.control.settings.pair_status()).await;
        figures.standby_lag_ms = pair.and_then(|pair| pair.link).map(|link| link.lag_ms);
    }
    // A node whose own clients do not wait spares itself the question.
    if !context.shared.config.cluster_enabled && sections.contains(&Section::Clients) && figures.clients.blocked > 0 {
        let (all, needed) = awaited_keys_elsewhere(&context.shared.executor(), context.session).await;
        figures.clients.awaited_keys += all;
        figures.clients.needed_keys += needed;
    }
    context.reply.verbatim("txt", text::render(&sections, &figures).as_bytes());
}

/// INFO inside a script, which cannot wait for other nodes.
pub fn info_at_once(args: &Args<'_>, context: &mut CommandContext<'_>) {
    let sections = wanted(args.behind(1).iter());
    let mut figures = gather_for_client(&sections, context);
    figures.cluster_keys =
        (!context.shared.config.cluster_enabled).then(|| across::local_key_counts(&context.shared.local));
    context.reply.verbatim("txt", text::render(&sections, &figures).as_bytes());
}

/// § Job queues read `maxmemory_policy` to learn whether their keys are safe. In a database that `evict-only` lists
/// they are not, so a connection there reads the cache's policy.
fn gather_for_client(sections: &BTreeSet<Section>, context: &CommandContext<'_>) -> Figures {
    let mut figures = Figures::gather(sections, context.shared);
    if context.shared.parameters.tunables().evict_only.has_database(context.session.database) {
        figures.maxmemory_policy.clone_from(&figures.evict_only_policy);
    }
    figures
}

/// Agrees with INFO replication: every node is a master, since it can lead one group and follow in another. The
/// exception is a cluster that follows a Redis.
pub async fn role(context: &mut CommandContext<'_>) {
    if let Some(following) = context.shared.local.control.settings.follow_status().await {
        context.reply.array(5);
        context.reply.bulk(b"slave");
        context.reply.bulk(following.host.as_bytes());
        context.reply.integer(following.port.into());
        context.reply.bulk(following.link.state.name().as_bytes());
        return context.reply.integer(i64::try_from(following.offset).unwrap_or(i64::MAX));
    }
    let offset = Figures::gather(&BTreeSet::new(), context.shared).replication_offset();
    context.reply.array(3);
    context.reply.bulk(b"master");
    context.reply.integer(i64::try_from(offset).unwrap_or(i64::MAX));
    context.reply.array(0);
}

/// The arguments choose a picture in Redis. Here there is only the version line, in which clients look for
/// `Redis ver.`.
pub fn lolwut(args: &Args<'_>, context: &mut CommandContext<'_>) {
    if args.len() > 2 && args[1].eq_ignore_ascii_case(b"version") && parse_integer(&args[2]).is_none() {
        return WireError::NotAnInteger.reply(context.reply);
    }
    let version = context.shared.local.redis_version();
    let text = format!("Kvorum {}, compatible with Redis ver. {version}\n", env!("CARGO_PKG_VERSION"));
    context.reply.verbatim("txt", text.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn titles(words: &[&str]) -> Vec<&'static str> {
        let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
        wanted(words.into_iter()).into_iter().map(Section::title).collect()
    }

    #[test]
    fn sections_come_once_and_in_order() {
        assert_eq!(titles(&["keyspace", "SERVER", "Keyspace", "nothing"]), ["Server", "Keyspace"]);
        assert_eq!(titles(&["nothing"]), [""; 0]);
    }

    #[test]
    fn a_plain_info_leaves_out_what_is_long() {
        let plain = titles(&[]);
        assert_eq!(plain, titles(&["default"]));
        assert!(!plain.contains(&"Commandstats") && !plain.contains(&"Latencystats"));
        assert_eq!(titles(&["default", "commandstats"]).len(), plain.len() + 1);
        assert_eq!(titles(&["everything"]).len(), Section::ALL.len());
        assert_eq!(titles(&["cpu", "ALL"]).len(), Section::ALL.len());
    }
}
