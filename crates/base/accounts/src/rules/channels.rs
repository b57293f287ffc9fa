//! Channel permissions: the rules `&pattern`, `allchannels` and `resetchannels`.

use stdx::glob::glob_match;

use super::{Selector, User};

/// The patterns with which node-redis follows failovers. They match only Sentinel's own events, so
/// the permission for `+switch-master`, to which other clients subscribe, covers them.
const FAILOVER_PATTERNS: [&[u8]; 6] =
    [b"switch-master", b"[-+]sdown", b"[-+]odown", b"+slave", b"+sentinel", b"+slave-reconf-done"];

impl User {
    /// Checks the channels of a command. One selector must allow the command and all of them.
    ///
    /// # Errors
    ///
    /// The index of a channel that is not allowed.
    pub fn check_channels(
        &self,
        command: usize,
        channels: &[&[u8]],
        are_patterns: bool,
    ) -> Result<(), usize> {
        let mut denied = 0;
        let selectors = self.selectors.iter();
        for selector in selectors.filter(|it| it.allows(command, channels.first().copied())) {
            let is_denied = |channel: &&[u8]| !selector.allows_channel(channel, are_patterns);
            match channels.iter().position(is_denied) {
                None => return Ok(()),
                Some(at) => denied = denied.max(at),
            }
        }
        Err(denied)
    }

    /// Whether an existing subscription may continue.
    #[must_use]
    pub fn may_hear(&self, channel: &[u8], is_pattern: bool) -> bool {
        let mut selectors = self.selectors.iter();
        selectors.any(|it| it.allows_channel(channel, is_pattern))
    }
}

impl Selector {
    /// A client's pattern must equal a rule, as in Redis: a glob match would not bound the channels
    /// that it receives. The exception is Sentinel's events: see [`FAILOVER_PATTERNS`].
    fn allows_channel(&self, channel: &[u8], is_pattern: bool) -> bool {
        let is_failover = is_pattern && FAILOVER_PATTERNS.contains(&channel);
        if is_failover && self.allows_channel(b"+switch-master", false) {
            return true;
        }
        let allows = |rule: &Vec<u8>| match is_pattern {
            true => rule == channel,
            false => glob_match(rule, channel),
        };
        self.all_channels || self.channels.iter().any(allows)
    }
}
