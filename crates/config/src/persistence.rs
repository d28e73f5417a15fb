//! What Redis's persistence directives mean for `storage` and `appendfsync`.
//!
//! § Settings under which Redis would keep its keys map to `storage disk`. A cluster in memory refuses a node with that
//! setting, so a request for persistence is never dropped in silence.

use std::collections::BTreeSet;

use super::options::Config;
use super::translate::Translation;
use super::units::{Appendfsync, Storage};

pub(super) struct Persistence {
    appendonly: Option<bool>,
    has_redis_file: bool,
    /// Both of Redis's kinds of persistence are turned off.
    is_off: bool,
}

impl Persistence {
    /// Reads the directives, and takes out an `appendfsync` that does not count.
    ///
    /// § `appendonly no` alone changes nothing, and as in Redis, the `appendfsync` of a redis.conf counts only with
    /// `appendonly yes`. The stock file says `no` and `everysec`, and its user has not chosen to lose writes.
    pub fn take(from_file: &mut Translation, typed: &mut Translation) -> Self {
        let appendonly = typed.appendonly.or(from_file.appendonly);
        let has_redis_file = from_file.has_redis_file || typed.has_redis_file;
        let save = from_file.parameters.iter().chain(&typed.parameters).rfind(|(name, _)| name == "save");
        let is_off = appendonly == Some(false) && save.is_some_and(|(_, points)| points.0.trim().is_empty());
        for source in [from_file, typed] {
            if is_off {
                source.without_effect.remove("save");
            } else if appendonly == Some(false) {
                source.without_effect.insert("appendonly".to_owned());
            }
            if source.set_in_files.contains("appendfsync")
                && appendonly != Some(true)
                && source.unset("appendfsync").is_some_and(|mode| !mode.eq_ignore_ascii_case("always"))
            {
                source.without_effect.insert("appendfsync".to_owned());
            }
        }
        Self { appendonly, has_redis_file, is_off }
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
