//! Where a peer may be found: at its registered address, and at the places that hints suggest.
//!
//! A restarted pod keeps its name but gets a new IP address, and DNS caches go on answering with the old one. So the
//! IP addresses at which a peer has proved its identity are dialled beside its name.
//!
//! § Such an address is only a hint. The certificate is still checked against the registered name, the handshake still
//! decides who has answered, and clients are never sent there.

use std::fmt;
use std::net::IpAddr;

#[derive(Debug, Clone, Default)]
pub struct Whereabouts {
    /// The host and peer port in the topology. Port 0 means that the port is unknown.
    pub registered: Option<(String, u16)>,
    /// The address that the peer claims for itself. It is unverified, so `registered` is dialled as well.
    pub claimed: Option<(String, u16)>,
    /// The other end of this node's last connection with the peer.
    pub proved: Option<IpAddr>,
    /// The other end of another server's connection with the peer.
    pub reported: Option<IpAddr>,
}

/// A field of [`Whereabouts`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    Registered,
    Claimed,
    Proved,
    Reported,
}

/// A place to dial.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    pub host: String,
    /// Used instead of resolving `host`.
    pub ip: Option<IpAddr>,
    pub port: u16,
}

impl Source {
    pub const ALL: [Self; 4] = [Self::Registered, Self::Claimed, Self::Proved, Self::Reported];
}

impl Whereabouts {
    /// `None` if the source knows no place, or only repeats an earlier source.
    pub fn target(&self, source: Source) -> Option<Target> {
        let registered = self.registered.as_ref().filter(|(_, port)| *port != 0);
        let named = registered.filter(|(host, _)| host.parse::<IpAddr>().is_err());
        let ((host, port), ip) = match source {
            Source::Registered => (registered?, None),
            Source::Claimed => (self.claimed.as_ref().filter(|claimed| Some(*claimed) != registered)?, None),
            Source::Proved => (named?, Some(self.proved?)),
            Source::Reported => (named?, Some(self.reported.filter(|ip| Some(*ip) != self.proved)?)),
        };
        Some(Target { host: host.clone(), ip, port: *port })
    }

    /// Sets the registered address. A change drops the hints, which belong to the old one.
    pub fn register(&mut self, address: (String, u16)) {
        if self.registered.as_ref().is_some_and(|before| *before != address) {
            *self = Self::default();
        }
        self.registered = Some(address);
    }

    /// The address for log messages, since operators do not know nodes by their ids.
    pub fn shown(&self) -> String {
        let target = self.target(Source::Registered).or_else(|| self.target(Source::Claimed));
        target.map_or_else(|| "unknown".to_owned(), |target| target.to_string())
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)?;
        self.ip.iter().try_for_each(|ip| write!(f, " at {ip}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hints_are_dialled_under_the_registered_name_and_end_with_it() {
        let targets = |known: &Whereabouts| -> Vec<String> {
            Source::ALL.into_iter().filter_map(|source| Some(known.target(source)?.to_string())).collect()
        };
        let [one, two] = [1, 2].map(|number| Some(IpAddr::from([10, 0, 0, number])));
        let mut known = Whereabouts { proved: one, reported: two, ..Whereabouts::default() };
        known.register(("pod".to_owned(), 7));
        assert_eq!(targets(&known), ["pod:7", "pod:7 at 10.0.0.1", "pod:7 at 10.0.0.2"]);
        (known.reported, known.claimed) = (one, known.registered.clone());
        assert_eq!(targets(&known), ["pod:7", "pod:7 at 10.0.0.1"]);
        known.register(("other".to_owned(), 7));
        assert_eq!(targets(&known), ["other:7"]);
        known.register(("10.0.0.9".to_owned(), 7));
        known.proved = one;
        assert_eq!(targets(&known), ["10.0.0.9:7"], "an IP address cannot be stale in DNS");
    }
}
