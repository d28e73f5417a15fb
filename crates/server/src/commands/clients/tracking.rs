//! CLIENT TRACKING, CACHING, TRACKINGINFO and GETREDIR.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use kvorum_command::{TrackingError, WireError, parse_integer};
use kvorum_protocol::Args;

use crate::clients::{ClientFilter, Registration};
use crate::commands::context::CommandContext;
use crate::pubsub::{Messaging, Redirect, TrackingMode, TrackingOptions};
use crate::session::SessionTracking;

/// The most prefixes of one client, and the longest prefix.
const PREFIX_COUNT_MAX: usize = 1024;
const PREFIX_BYTES_MAX: usize = 1024;
/// What a prefix takes in the tracker, beside its bytes.
const PREFIX_ENTRY_BYTES: usize = 320;

/// The options of CLIENT TRACKING, as they were given.
#[derive(Default)]
struct Request<'a> {
    redirect: Option<u64>,
    prefixes: Vec<&'a [u8]>,
    is_broadcast: bool,
    is_opt_in: bool,
    is_opt_out: bool,
    skips_own_writes: bool,
}

pub async fn tracking(args: &Args<'_>, context: &mut CommandContext<'_>) -> Result<(), WireError> {
    let shared = context.shared;
    let session = &mut *context.session;
    let request = Request::parse(args)?;
    let redirect = match request.redirect {
        Some(id) => Some((id, find_target(id, &shared.messaging()).await?)),
        None => None,
    };
    if args[2].eq_ignore_ascii_case(b"off") {
        session.stop_tracking(&shared.tracker);
    } else if args[2].eq_ignore_ascii_case(b"on") {
        let options = TrackingOptions { redirect, ..request.added_to(shared.tracker.options(&session.client))? };
        let count = options.prefixes.len();
        let name_bytes = options.prefixes.iter().map(Bytes::len).sum();
        let prefixes = Registration { count, name_bytes, entry_bytes: PREFIX_ENTRY_BYTES, ..Registration::default() };
        let _reservation = session.client.account.admit_registration(prefixes).await?;
        // § The peers must be reporting changes before the client starts tracking. If a leader's reports begin later,
        // the client drops all keys at that point.
        let _starting = shared.relay.start_tracker();
        shared.relay.tell_peers(&shared.local).await;
        let TrackingOptions { mode, skips_own_writes, .. } = options;
        session.tracking = Some(SessionTracking { mode, skips_own_writes, has_exception: false });
        shared.tracker.start(&session.client, options);
        shared.local.control.replicas.groups().iter().for_each(|group| group.observe_at_once());
    } else {
        return Err(WireError::Syntax);
    }
    context.reply.ok();
    Ok(())
}

pub fn caching(word: &[u8], context: &mut CommandContext<'_>) -> Result<(), WireError> {
    let tracking = context.session.tracking.as_mut().ok_or(WireError::CachingWithoutTracking)?;
    match (&word.to_ascii_lowercase()[..], tracking.mode) {
        (b"yes", TrackingMode::OptIn) | (b"no", TrackingMode::OptOut) => tracking.has_exception = true,
        (b"yes", _) => return Err(TrackingError::CachingYesWithoutOptIn.into()),
        (b"no", _) => return Err(TrackingError::CachingNoWithoutOptOut.into()),
        _ => return Err(WireError::Syntax),
    }
    context.reply.ok();
    Ok(())
}

pub fn trackinginfo(context: &mut CommandContext<'_>) {
    let session = &*context.session;
    let reply = &mut *context.reply;
    let options = context.shared.tracker.options(&session.client);
    let mode = session.tracking.map(|tracking| tracking.mode);
    let flags = [
        (mode.is_none(), "off"),
        (mode.is_some(), "on"),
        (mode == Some(TrackingMode::Broadcast), "bcast"),
        (mode == Some(TrackingMode::OptIn), "optin"),
        (mode == Some(TrackingMode::OptIn) && session.has_caching_exception(), "caching-yes"),
        (mode == Some(TrackingMode::OptOut), "optout"),
        (mode == Some(TrackingMode::OptOut) && session.has_caching_exception(), "caching-no"),
        (session.tracking.is_some_and(|tracking| tracking.skips_own_writes), "noloop"),
        (session.client.switches.broken_redirect.load(Ordering::Relaxed), "broken_redirect"),
    ];
    let flags: Vec<&str> = flags.into_iter().filter_map(|(is_set, flag)| is_set.then_some(flag)).collect();
    let prefixes = options.map(|options| options.prefixes).unwrap_or_default();
    reply.map(3);
    reply.bulk(b"flags");
    reply.set(flags.len());
    flags.iter().for_each(|flag| reply.bulk(flag.as_bytes()));
    reply.bulk(b"redirect");
    reply.integer(session.client.switches.shown_redirect());
    reply.bulk(b"prefixes");
    reply.array(prefixes.len());
    prefixes.iter().for_each(|prefix| reply.bulk(prefix));
}

async fn find_target(id: u64, messaging: &Messaging<'_>) -> Result<Redirect, TrackingError> {
    match messaging.clients.select(&ClientFilter { ids: Some([id].into()), ..ClientFilter::default() }).pop() {
        Some(client) => Ok(Redirect::Here(Arc::downgrade(&client))),
        None => messaging
            .relay
            .find_target(id, messaging.local)
            .await
            .map(Redirect::Peer)
            .ok_or(TrackingError::NoSuchRedirect),
    }
}

impl<'a> Request<'a> {
    fn parse(args: &Args<'a>) -> Result<Self, WireError> {
        let mut request = Self::default();
        let mut words = args.iter().skip(3);
        while let Some(word) = words.next() {
            match &word.to_ascii_lowercase()[..] {
                b"bcast" => request.is_broadcast = true,
                b"optin" => request.is_opt_in = true,
                b"optout" => request.is_opt_out = true,
                b"noloop" => request.skips_own_writes = true,
                b"prefix" => request.prefixes.push(words.next().ok_or(WireError::Syntax)?),
                b"redirect" => {
                    let id = words.next().ok_or(WireError::Syntax)?;
                    if request.redirect.is_some() {
                        return Err(TrackingError::SeveralRedirects.into());
                    }
                    request.redirect = Some(parse_integer(id).ok_or(WireError::NotAnInteger)?.cast_unsigned());
                }
                _ => return Err(WireError::Syntax),
            }
        }
        Ok(request)
    }

    /// The options, except REDIRECT, of a client that has had `old` so far. It keeps its prefixes, and nothing else.
    fn added_to(self, old: Option<TrackingOptions>) -> Result<TrackingOptions, TrackingError> {
        let old_mode = old.as_ref().map(|old| old.mode);
        if !self.is_broadcast && !self.prefixes.is_empty() {
            return Err(TrackingError::PrefixWithoutBroadcast);
        } else if old_mode.is_some_and(|mode| (mode == TrackingMode::Broadcast) != self.is_broadcast) {
            return Err(TrackingError::SwitchOfBroadcast);
        }
        let mode = match (self.is_broadcast, self.is_opt_in, self.is_opt_out) {
            (true, false, false) => TrackingMode::Broadcast,
            (true, _, _) => return Err(TrackingError::OptWithBroadcast),
            (false, true, true) => return Err(TrackingError::OptInWithOptOut),
            (false, true, false) if old_mode != Some(TrackingMode::OptOut) => TrackingMode::OptIn,
            (false, false, true) if old_mode != Some(TrackingMode::OptIn) => TrackingMode::OptOut,
            (false, false, false) => TrackingMode::Default,
            (false, _, _) => return Err(TrackingError::SwitchOfOpt),
        };
        let mut prefixes = old.map(|old| old.prefixes).unwrap_or_default();
        check_prefixes(&self.prefixes, &prefixes)?;
        prefixes.extend(self.prefixes.iter().map(|prefix| Bytes::copy_from_slice(prefix)));
        if self.is_broadcast && self.prefixes.is_empty() {
            prefixes.insert(Bytes::new());
        }
        Ok(TrackingOptions { mode, skips_own_writes: self.skips_own_writes, redirect: None, prefixes })
    }
}

fn check_prefixes(new: &[&[u8]], old: &BTreeSet<Bytes>) -> Result<(), TrackingError> {
    if new.len() + old.len() > PREFIX_COUNT_MAX || new.iter().any(|prefix| prefix.len() > PREFIX_BYTES_MAX) {
        return Err(TrackingError::PrefixLimit { count_max: PREFIX_COUNT_MAX, bytes_max: PREFIX_BYTES_MAX });
    }
    for (index, prefix) in new.iter().enumerate() {
        let existing = old.iter().map(|other| (&other[..], "an existing"));
        let mut others = existing.chain(new[index + 1..].iter().map(|other| (*other, "another provided")));
        if let Some((other, origin)) = others.find(|(other, _)| prefix.starts_with(other) || other.starts_with(prefix))
        {
            return Err(TrackingError::Overlap {
                prefix: WireError::echo(prefix),
                origin,
                other: WireError::echo(other),
            });
        }
    }
    Ok(())
}
