//! What Redis's persistence directives mean for `storage` and `appendfsync`.
//!
//! § Settings under which Redis would keep its keys map to `storage disk`. A cluster in memory refuses a node with that
//! setting, so a request for persistence is never dropped in silence.
//!
//! § The `appendfsync everysec` of a redis.conf never counts. It stands in Redis's stock file, so its user has not
//! chosen to lose writes, least of all by adding `appendonly yes`. `appendfsync no` is always a choice, and counts
//! where Redis would obey it: with `appendonly yes`.

use std::collections::BTreeSet;

use super::options::Config;
use super::translate::Translation;
use super::units::{Appendfsync, Storage};

const EVERYSEC_IGNORED: &str = "`appendfsync everysec` does not count in a redis.conf, so appendfsync is always; to risk \
                                the last second's writes in a power failure, give --appendfsync everysec or set \
                                KVORUM_APPENDFSYNC=everysec";

pub(super) struct Persistence {
    appendonly: Option<bool>,
    has_redis_file: bool,
    /// Both of Redis's kinds of persistence are turned off.
    is_off: bool,
    has_everysec_line: bool,
}

impl Persistence {
    /// Reads the directives, and takes out an `appendfsync` that does not count.
    ///
    /// § `appendonly no` alone changes nothing, because the stock file says so too.
    pub fn take(from_file: &mut Translation, typed: &mut Translation) -> Self {
        let appendonly = typed.appendonly.or(from_file.appendonly);
        let has_redis_file = from_file.has_redis_file || typed.has_redis_file;
        let save = from_file.parameters.iter().chain(&typed.parameters).rfind(|(name, _)| name == "save");
        let is_off = appendonly == Some(false) && save.is_some_and(|(_, points)| points.0.trim().is_empty());
        let has_everysec_line = from_file.has_everysec_line || typed.has_everysec_line;
        // The line of a file that a flag includes still overrides the lines before it.
        if typed.has_everysec_line {
            from_file.unset_line("appendfsync");
        }
        for source in [from_file, typed] {
            if is_off {
                source.without_effect.remove("save");
            } else if appendonly == Some(false) {
                source.without_effect.insert("appendonly".to_owned());
            }
            if appendonly != Some(true)
                && source.unset_line("appendfsync").is_some_and(|mode| !mode.eq_ignore_ascii_case("always"))
            {
                source.without_effect.insert("appendfsync".to_owned());
            }
        }
        Self { appendonly, has_redis_file, is_off, has_everysec_line }
    }

    /// What the start says of an `everysec` line, unless another value was given or no key is logged.
    pub fn warning(&self, given: &BTreeSet<String>) -> Option<String> {
        (self.has_everysec_line && !self.is_off && !given.contains("appendfsync")).then(|| EVERYSEC_IGNORED.to_owned())
    }

    /// Sets the storage that the directives ask for. `given` names the settings that any source gave.
    pub fn settle(&self, config: &mut Config, given: &BTreeSet<String>) -> Result<(), String> {
        config.turns_persistence_off = self.is_off;
        config.appendonly = self.appendonly.or(self.has_redis_file.then_some(false));
        // Redis has save points unless they are turned off.
        let saves_by_default = config.parameter("save").is_none() && (self.has_redis_file || self.appendonly.is_some());
        match (config.storage, self.request(config, given)) {
            (Some(Storage::Memory), Some(request)) => {
                return Err(format!("{request} asks for persistence, which storage memory lacks; remove one of them"));
            }
            (None, request) if request.is_some() || saves_by_default => config.storage = Some(Storage::Disk),
            (_, _) => (),
        }
        Ok(())
    }

    /// A directive that explicitly asks for the keys to survive a restart.
    fn request(&self, config: &Config, given: &BTreeSet<String>) -> Option<&'static str> {
        let saves_at = |signal| {
            config.parameter(signal).is_some_and(|words| words.split(' ').any(|word| word.eq_ignore_ascii_case("save")))
        };
        let syncs = given.contains("appendfsync") && config.appendfsync != Appendfsync::No;
        let requests = [
            ("appendonly yes", self.appendonly == Some(true)),
            ("save", config.parameter("save").is_some_and(|points| !points.is_empty())),
            ("appendfsync", syncs && self.appendonly != Some(false)),
            ("shutdown-on-sigterm save", saves_at("shutdown-on-sigterm")),
            ("shutdown-on-sigint save", saves_at("shutdown-on-sigint")),
        ];
        requests.into_iter().find_map(|(directive, is_given)| is_given.then_some(directive))
    }
}
