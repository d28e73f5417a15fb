//! Transactions, scripts, functions, pub/sub, notifications and client-side caching through the asynchronous cluster
//! connection, which alone has them all. `tests/clients/failover.py` describes the input and output.

use std::io::stdin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use redis::caching::CacheConfig;
use redis::cluster::ClusterClientBuilder;
use redis::cluster_async::ClusterConnection;
use redis::{
    AsyncCommands, ErrorKind, ProtocolVersion, PushInfo, PushKind, RedisError, RedisResult, Script, ServerErrorKind,
    cmd, from_redis_value_ref, pipe,
};
use tokio::sync::mpsc::{Receiver, channel};

use super::bank::Bank;

pub const PREFIX: &str = "{failover}rs:";
const DEADLINE: Duration = Duration::from_secs(60);
/// A message that has not come by then counts as lost, which pub/sub allows, and the attempt is repeated.
const MESSAGE_WAIT: Duration = Duration::from_secs(3);
/// Far more than arrive between two looks at them.
const PUSH_COUNT_MAX: usize = 1 << 20;

/// Whether a failover may cause this error.
pub fn is_outage(error: &RedisError) -> bool {
    use ServerErrorKind::{ClusterDown, Moved, TryAgain};
    match error.clone().into_server_errors() {
        // An aborted transaction has one for each command that was not queued.
        Some(errors) => errors.iter().all(|(_, error)| matches!(error.kind(), Some(ClusterDown | Moved | TryAgain))),
        None => matches!(error.kind(), ErrorKind::Io | ErrorKind::ClusterConnectionNotFound),
    }
}

/// Corrects the library's map by a MOVED, so that the next commands share one connection.
pub async fn find_leader(connection: &mut ClusterConnection) -> RedisResult<()> {
    connection.strlen(PREFIX).await
}

/// Repeats `attempt` while it returns false or meets an outage. Any other error is final.
pub async fn eventually(what: &str, mut attempt: impl AsyncFnMut() -> RedisResult<bool>) {
    let started = Instant::now();
    loop {
        match attempt().await {
            Ok(true) => return,
            Err(error) if !is_outage(&error) => panic!("{what}: {error}"),
            last => assert!(started.elapsed() < DEADLINE, "{what}: still {last:?}"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

pub async fn connect(builder: ClusterClientBuilder) -> ClusterConnection {
    builder.build().expect("a client").get_async_connection().await.expect("connects")
}

fn new_name() -> String {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    format!("{PREFIX}{}:", COUNT.fetch_add(1, Ordering::Relaxed))
}

/// Connections that live through all stages.
struct Checks {
    plain: ClusterConnection,
    caching: ClusterConnection,
    subscriber: ClusterConnection,
    pushes: Receiver<PushInfo>,
}

impl Checks {
    async fn run_stage(&mut self, stage: &str) {
        self.cache(stage).await;
        eventually("WATCH", async || self.watch().await).await;
        eventually("a new script", async || self.new_script().await).await;
        eventually("channels", async || self.channels().await).await;
        eventually("a shard channel", async || self.shard_channel().await).await;
        eventually("notifications", async || self.notifications().await).await;
    }

    async fn cache(&mut self, stage: &str) {
        let key = format!("{PREFIX}cached");
        for value in [format!("{stage} 1"), format!("{stage} 2")] {
            eventually("SET", async || self.plain.set(&key, &value).await.map(|()| true)).await;
            eventually("a hit with the new value", async || {
                let hits = |connection: &ClusterConnection| connection.get_cache_statistics().expect("a cache").hit;
                let before = hits(&self.caching);
                let found: String = self.caching.get(&key).await?;
                // An invalidation may trail a write's reply, but the killed node's connection closed long before.
                assert!(found == value || value != "down 1", "VIOLATION: {found:?} is cached after the failover");
                Ok(found == value && hits(&self.caching) > before)
            })
            .await;
        }
    }

    /// After a MOVED the library opens two connections to the new leader, and the second replaces the first. A watch
    /// belongs to its connection, so the attempt is repeated if EXEC has gone over another one.
    async fn watch(&mut self) -> RedisResult<bool> {
        let key = new_name();
        let identity = |info: &str| info.split(" fd=").next().map(str::to_owned);
        find_leader(&mut self.plain).await?;
        let ((), watcher): ((), String) =
            pipe().cmd("WATCH").arg(&key).cmd("CLIENT").arg("INFO").query_async(&mut self.plain).await?;
        // Not on the subscriber: the library renews several subscriptions in one command but expects one confirmation,
        // and takes the others for the replies to its next requests.
        assert_eq!(self.caching.set::<_, _, String>(&key, "theirs").await?, "OK");
        let reply: Option<((), String)> =
            pipe().atomic().set(&key, "ours").cmd("CLIENT").arg("INFO").query_async(&mut self.plain).await?;
        if let Some(((), writer)) = reply {
            assert_ne!(identity(&writer), identity(&watcher), "EXEC ran although a watched key had changed");
            return Ok(false);
        }
        assert_eq!(self.plain.get::<_, String>(&key).await?, "theirs");
        Ok(true)
    }

    /// `Script` answers NOSCRIPT with SCRIPT LOAD on every node of its map, replicas included.
    async fn new_script(&mut self) -> RedisResult<bool> {
        let name = new_name();
        let script = Script::new(&format!("return {{'{name}', cjson.decode(ARGV[1]).n}}"));
        let unloaded = cmd("EVALSHA").arg(script.get_hash()).arg(1).arg(&name).exec_async(&mut self.plain).await;
        match unloaded.expect_err("the script was never loaded") {
            error if error.kind() == ErrorKind::Server(ServerErrorKind::NoScript) => (),
            error => return Err(error),
        }
        let reply: (String, u64) = script.key(&name).arg(r#"{"n": 7}"#).invoke_async(&mut self.plain).await?;
        assert_eq!(reply, (name, 7));
        Ok(true)
    }

    async fn channels(&mut self) -> RedisResult<bool> {
        let channel = new_name();
        self.subscriber.subscribe(&channel).await?;
        self.subscriber.psubscribe(format!("{channel}*")).await?;
        let () = self.plain.publish(&channel, "text").await?;
        Ok(self.receives(PushKind::Message, &channel, "text").await
            && self.receives(PushKind::PMessage, &channel, "text").await)
    }

    async fn shard_channel(&mut self) -> RedisResult<bool> {
        let channel = new_name();
        self.subscriber.ssubscribe(&channel).await?;
        let () = self.plain.spublish(&channel, "text").await?;
        Ok(self.receives(PushKind::SMessage, &channel, "text").await)
    }

    /// The channel has the key's hash tag, so the library subscribes at the key's leader.
    async fn notifications(&mut self) -> RedisResult<bool> {
        let key = new_name();
        let channel = format!("__keyspace@0__:{key}");
        find_leader(&mut self.subscriber).await?;
        self.subscriber.subscribe(&channel).await?;
        find_leader(&mut self.plain).await?;
        pipe().atomic().rpush(&key, "a").pexpire(&key, 50).exec_async(&mut self.plain).await?;
        for event in ["rpush", "expire", "expired"] {
            if !self.receives(PushKind::Message, &channel, event).await {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether a message of this kind comes on the channel. If it does, it must be `expected`.
    async fn receives(&mut self, kind: PushKind, channel: &str, expected: &str) -> bool {
        while let Ok(Some(push)) = tokio::time::timeout(MESSAGE_WAIT, self.pushes.recv()).await {
            let words: Vec<String> = push.data.iter().filter_map(|word| from_redis_value_ref(word).ok()).collect();
            if let [.., found_channel, text] = &words[..]
                && (&push.kind, found_channel.as_str()) == (&kind, channel)
            {
                assert_eq!(text, expected, "on {channel}");
                return true;
            }
        }
        false
    }
}

pub async fn run(nodes: &[String]) {
    let builder = || ClusterClientBuilder::new(nodes.to_vec());
    let resp3 = || builder().use_protocol(ProtocolVersion::RESP3);
    let (sender, pushes) = channel(PUSH_COUNT_MAX);
    // Without a time limit of the client's own, only an invalidation removes a value.
    let cache = CacheConfig::new().set_default_client_ttl(Duration::from_secs(3600));
    let mut checks = Checks {
        plain: connect(builder()).await,
        caching: connect(resp3().cache_config(cache)).await,
        subscriber: connect(resp3().push_sender(move |push| sender.try_send(push))).await,
        pushes,
    };
    let mut notify = cmd("CONFIG");
    notify.arg(&["SET", "notify-keyspace-events", "KA"]).exec_async(&mut checks.plain).await.expect("CONFIG SET");
    let mut bank = Bank::open(builder).await;
    while let Some(stage) = tokio::task::spawn_blocking(|| stdin().lines().next()).await.expect("reads") {
        let stage = stage.expect("a line");
        checks.run_stage(&stage).await;
        bank.wait_for_more().await;
        if stage == "back" {
            bank.close().await;
        }
        println!("{} transfers", bank.counts().len());
    }
}
