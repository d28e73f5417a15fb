//! The error replies of CLIENT TRACKING and CLIENT CACHING.

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TrackingError {
    #[error("ERR A client can only redirect to a single other client")]
    SeveralRedirects,
    #[error("ERR The client ID you want redirect to does not exist")]
    NoSuchRedirect,
    #[error("ERR PREFIX option requires BCAST mode to be enabled")]
    PrefixWithoutBroadcast,
    #[error("ERR OPTIN and OPTOUT are not compatible with BCAST")]
    OptWithBroadcast,
    #[error("ERR You can't specify both OPTIN mode and OPTOUT mode")]
    OptInWithOptOut,
    #[error(
        "ERR You can't switch BCAST mode on/off before disabling tracking for this client, and then re-enabling it \
         with a different mode."
    )]
    SwitchOfBroadcast,
    #[error(
        "ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, and then re-enabling it \
         with a different mode."
    )]
    SwitchOfOpt,
    /// `origin` is "an existing" or "another provided".
    #[error(
        "ERR Prefix '{prefix}' overlaps with {origin} prefix '{other}'. Prefixes for a single client must not overlap."
    )]
    Overlap { prefix: String, origin: &'static str, other: String },
    #[error("ERR a client can track at most {count_max} prefixes of at most {bytes_max} bytes each")]
    PrefixLimit { count_max: usize, bytes_max: usize },
    #[error("ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.")]
    CachingYesWithoutOptIn,
    #[error("ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.")]
    CachingNoWithoutOptOut,
}
