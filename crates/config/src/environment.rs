//! Environment variables: which ones are settings, and which values count as unset.
//!
//! Container tools set variables that the operator never meant. Compose passes an undefined variable as an empty one.
//! Kubernetes and Docker links describe a service named `kvorum-http` with `KVORUM_HTTP_PORT=tcp://10.0.0.1:80`.

const VARIABLE_PREFIX: &str = "KVORUM_";
const SERVICE_LINK_SCHEMES: [&str; 3] = ["tcp://", "udp://", "sctp://"];

/// Looks a variable up.
pub type Environment<'a> = dyn Fn(&str) -> Option<String> + 'a;

/// The value that the environment gives to a setting. Empty values and service links count as unset.
pub fn setting_in(environment: &Environment<'_>, setting: &str) -> Option<String> {
    let variable = variable_of(setting);
    let value = environment(&variable)?;
    // Only ports are affected: a password may start with anything.
    let is_link = variable.ends_with("_PORT") && SERVICE_LINK_SCHEMES.iter().any(|scheme| value.starts_with(scheme));
    (!value.is_empty() && !is_link).then_some(value)
}

/// `KVORUM_DATA_DIR` for `data-dir`.
pub(super) fn variable_of(setting: &str) -> String {
    format!("{VARIABLE_PREFIX}{}", setting.replace('-', "_").to_ascii_uppercase())
}

/// `data-dir` for `KVORUM_DATA_DIR`, whether or not such a setting exists.
pub(super) fn setting_of(variable: &str) -> Option<String> {
    Some(variable.strip_prefix(VARIABLE_PREFIX)?.to_ascii_lowercase().replace('_', "-"))
}

/// True for the variables of Kvorum's own tests and benchmarks, and for those that Kubernetes sets in every pod next to
/// a service named `kvorum` or `kvorum-something`.
pub(super) fn is_of_others(setting: &str) -> bool {
    ["test-", "bench-", "transcripts-", "port-"].iter().any(|start| setting.starts_with(start))
        || setting.ends_with("-port")
        || ["service-host", "service-port", "-port-"].iter().any(|part| setting.contains(part))
}
