//! What a run's clients know of the cluster.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientKind {
    /// They follow redirects.
    Cluster,
    /// They stay at their node, which runs with `--cluster-enabled no` and forwards their requests.
    Plain,
}

impl ClientKind {
    /// Judges an error reply: a plain client must never be redirected.
    pub fn check_error(self, error: &str) -> Result<(), String> {
        match self {
            Self::Plain if error.starts_with("MOVED ") => Err(format!("a plain client was redirected: {error}")),
            Self::Plain | Self::Cluster => Ok(()),
        }
    }
}
