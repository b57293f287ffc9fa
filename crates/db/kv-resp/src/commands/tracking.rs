//! Client-side caching: `CLIENT TRACKING` and the subcommands that go with it.

use bytes::Bytes;
use kv_commands::arguments::{from, integer, is, text};
use resp::{Encoder, Request};

use crate::error::CommandError;
use crate::limits::{TRACKED_PREFIX_BYTES_MAX, TRACKED_PREFIXES_MAX};
use crate::pushes::{Job, Tracking, TrackingMode};
use crate::session::{Flow, Handlers, Session};

type Done = Result<Flow, CommandError>;

const NO_TARGET: CommandError =
    CommandError::fixed("ERR The client ID you want redirect to does not exist");

/// The options of one `CLIENT TRACKING`, before they are checked against each other.
#[derive(Default)]
struct Options {
    tracking: Tracking,
    modes: Vec<TrackingMode>,
}

impl Options {
    fn parse(session: &Session<'_>, request: &Request<'_>) -> Result<Self, CommandError> {
        let (mut options, mut words) = (Self::default(), from(request, 3));
        while let Some(word) = words.next() {
            match word.to_ascii_lowercase().as_slice() {
                b"bcast" => options.modes.push(TrackingMode::Broadcast),
                b"optin" => options.modes.push(TrackingMode::OptIn),
                b"optout" => options.modes.push(TrackingMode::OptOut),
                b"noloop" => options.tracking.no_loop = true,
                b"prefix" => {
                    let prefix = words.next().ok_or(CommandError::SYNTAX)?;
                    let prefixes = &mut options.tracking.prefixes;
                    prefixes.push(Bytes::copy_from_slice(prefix));
                }
                b"redirect" => {
                    let id = words.next().ok_or(CommandError::SYNTAX)?;
                    if options.tracking.redirect.is_some() {
                        return Err(CommandError::fixed(
                            "ERR A client can only redirect to a single other client",
                        ));
                    }
                    let id = u64::try_from(integer(id)?).map_err(|_| NO_TARGET)?;
                    // Another user's connection must not be sent frames that it did not ask for.
                    let target = session.frontend.clients.get(id).ok_or(NO_TARGET)?;
                    if target.user_name() != session.client.user_name() {
                        return Err(NO_TARGET);
                    }
                    options.tracking.redirect = Some(id);
                }
                _ => return Err(CommandError::SYNTAX),
            }
        }
        Ok(options)
    }

    /// The client's tracking after the request, given the one before.
    fn check(self, before: Option<&Tracking>) -> Result<Tracking, CommandError> {
        use TrackingMode::{Broadcast, OptIn, OptOut};
        let [broadcast, opt_in, opt_out] =
            [Broadcast, OptIn, OptOut].map(|mode| self.modes.contains(&mode));
        let (mut tracking, was) = (self.tracking, before.map(|it| it.mode));
        let conflict = if !broadcast && !tracking.prefixes.is_empty() {
            "ERR PREFIX option requires BCAST mode to be enabled"
        } else if was.is_some_and(|was| (was == Broadcast) != broadcast) {
            "ERR You can't switch BCAST mode on/off before disabling tracking for this client, \
             and then re-enabling it with a different mode."
        } else if broadcast && (opt_in || opt_out) {
            "ERR OPTIN and OPTOUT are not compatible with BCAST"
        } else if opt_in && opt_out {
            "ERR You can't specify both OPTIN mode and OPTOUT mode"
        } else if (opt_in && was == Some(OptOut)) || (opt_out && was == Some(OptIn)) {
            "ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, \
             and then re-enabling it with a different mode."
        } else {
            let earlier = before.map_or(&[][..], |it| &it.prefixes);
            check_prefixes(&tracking.prefixes, earlier)?;
            if broadcast && tracking.prefixes.is_empty() {
                tracking.prefixes.push(Bytes::new());
            }
            tracking.prefixes.extend_from_slice(earlier);
            tracking.prefixes.sort_unstable();
            tracking.prefixes.dedup();
            tracking.mode = self.modes.first().copied().unwrap_or_default();
            return Ok(tracking);
        };
        Err(CommandError::fixed(conflict))
    }
}

fn check_prefixes(new: &[Bytes], earlier: &[Bytes]) -> Result<(), CommandError> {
    let bytes: usize = new.iter().chain(earlier).map(Bytes::len).sum();
    if new.len() + earlier.len() > TRACKED_PREFIXES_MAX || bytes > TRACKED_PREFIX_BYTES_MAX {
        return Err(CommandError::fixed(
            "ERR a client can track at most 1,024 prefixes of 1 MiB in all",
        ));
    }
    for (at, prefix) in new.iter().enumerate() {
        let overlaps = |it: &&Bytes| it.starts_with(prefix) || prefix.starts_with(it);
        for (others, which) in [(earlier, "an existing"), (&new[at + 1..], "another provided")] {
            if let Some(other) = others.iter().find(overlaps) {
                return Err(CommandError::new(format!(
                    "ERR Prefix '{}' overlaps with {which} prefix '{}'. Prefixes for a single \
                     client must not overlap.",
                    text(prefix),
                    text(other)
                )));
            }
        }
    }
    Ok(())
}

fn tracking(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let options = Options::parse(session, request)?;
    let (frontend, client) = (session.frontend, session.client);
    let broker = frontend.handle.database().broker();
    if is(&request[2], "OFF") {
        if client.pushes.lock().tracking.take().is_some() {
            broker.stop_tracking(client.id);
        }
        out.ok();
        return Ok(Flow::Continue);
    }
    if !is(&request[2], "ON") {
        return Err(CommandError::SYNTAX);
    }
    let tracking = options.check(client.pushes.lock().tracking.as_ref())?;
    let mailbox = match tracking.redirect {
        Some(id) => frontend.clients.get(id).ok_or(NO_TARGET)?.open_mailbox(),
        None => client.open_mailbox(),
    };
    broker.start_tracking(client.id, mailbox, &tracking.prefixes);
    if tracking.redirect.is_some() {
        broker.redirect_from(client.id, client.open_mailbox());
    }
    client.pushes.lock().tracking = Some(tracking);
    Ok(Job::AwaitTracking.into())
}

fn caching(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let mut pushes = session.client.pushes.lock();
    let tracking = pushes.tracking.as_mut().ok_or(CommandError::fixed(
        "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or \
         OPTOUT mode enabled",
    ))?;
    let (word, name, mode) = match &request[2] {
        word if is(word, "YES") => ("YES", "OPTIN", TrackingMode::OptIn),
        word if is(word, "NO") => ("NO", "OPTOUT", TrackingMode::OptOut),
        _ => return Err(CommandError::SYNTAX),
    };
    if tracking.mode != mode {
        return Err(CommandError::new(format!(
            "ERR CLIENT CACHING {word} is only valid when tracking is enabled in {name} mode."
        )));
    }
    tracking.is_inverted = true;
    out.ok();
    Ok(Flow::Continue)
}

/// The client that gets the invalidations: 0 for the client itself, and -1 without tracking.
pub(super) fn redirect_of(tracking: Option<&Tracking>) -> i64 {
    tracking.map_or(-1, |it| it.redirect.map_or(0, u64::cast_signed))
}

fn getredir(session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    out.integer(redirect_of(session.client.pushes.lock().tracking.as_ref()));
    Ok(Flow::Continue)
}

fn trackinginfo(session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let tracking = session.client.pushes.lock().tracking.clone();
    let mut flags = vec![if tracking.is_some() { "on" } else { "off" }];
    if let Some(tracking) = &tracking {
        flags.extend_from_slice(match (tracking.mode, tracking.is_inverted) {
            (TrackingMode::Reads, _) => &[],
            (TrackingMode::Broadcast, _) => &["bcast"],
            (TrackingMode::OptIn, false) => &["optin"],
            (TrackingMode::OptIn, true) => &["optin", "caching-yes"],
            (TrackingMode::OptOut, false) => &["optout"],
            (TrackingMode::OptOut, true) => &["optout", "caching-no"],
        });
        flags.extend(tracking.no_loop.then_some("noloop"));
        let is_gone = |id| session.frontend.clients.get(id).is_none();
        let is_broken = tracking.redirect.is_some_and(is_gone);
        flags.extend(is_broken.then_some("broken_redirect"));
    }
    out.map(3);
    out.bulk(b"flags");
    out.set(flags.len());
    flags.iter().for_each(|flag| out.bulk(flag.as_bytes()));
    out.bulk(b"redirect");
    out.integer(redirect_of(tracking.as_ref()));
    out.bulk(b"prefixes");
    let prefixes = tracking.map(|it| it.prefixes).unwrap_or_default();
    out.array(prefixes.len());
    prefixes.iter().for_each(|prefix| out.bulk(prefix));
    Ok(Flow::Continue)
}

pub(super) const HANDLERS: Handlers = &[
    ("client|tracking", tracking),
    ("client|caching", caching),
    ("client|getredir", getredir),
    ("client|trackinginfo", trackinginfo),
];
