//! The settings of the Sentinel port, and the rules between them and the other settings.

use super::options::Config;
use super::units::Secret;

const NAME_BYTES_MAX: usize = 256;

impl Config {
    /// `None` when the Sentinel port is off.
    pub fn sentinel_port(&self) -> Option<u16> {
        (self.sentinel_port != 0).then_some(self.sentinel_port)
    }

    /// The port that the other nodes list for this node.
    pub fn announced_sentinel_port(&self) -> Option<u16> {
        self.sentinel_port().map(|port| self.announce_sentinel_port.unwrap_or(port))
    }

    pub fn sentinel_password(&self) -> Option<&Secret> {
        Some(&self.sentinel_password).filter(|password| !password.0.is_empty())
    }

    pub(super) fn check_sentinel(&self) -> Result<(), String> {
        let Some(port) = self.sentinel_port() else { return Ok(()) };
        let name = &self.sentinel_name;
        // Events separate their words by spaces, and INFO its fields by commas and equals signs.
        let is_word = name.bytes().all(|byte| byte.is_ascii_graphic() && !b",=".contains(&byte));
        let others =
            [("port", Some(self.port)), ("peer-port", Some(self.peer_port())), ("http-port", self.http_port())];
        if self.cluster_enabled {
            Err("sentinel-port: Sentinel clients cannot follow MOVED; set cluster-enabled to no, or use a cluster \
                 client without Sentinel"
                .to_owned())
        } else if self.port == 0 {
            Err("sentinel-port: Sentinel clients need a TCP port for data, but port is 0".to_owned())
        } else if let Some((other, _)) = others.iter().find(|(_, taken)| *taken == Some(port)) {
            Err(format!("sentinel-port: {port} is already {other}"))
        } else if !is_word || !(1..=NAME_BYTES_MAX).contains(&name.len()) {
            Err(format!("sentinel-name: give 1 to {NAME_BYTES_MAX} ASCII characters, without spaces, ',' or '='"))
        } else {
            Ok(())
        }
    }
}
