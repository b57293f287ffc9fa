//! The settings for Lua scripts.

use std::num::NonZeroUsize;
use std::time::Duration;

use clap::Args;
use kv_resp::RespServer;

use crate::span::Span;

#[derive(Args, Clone, Debug, Default)]
pub(crate) struct ScriptSettings {
    /// Threads for Lua scripts. Slow scripts get as many more
    /// [default: the number of usable CPUs, from 2 to 16]
    #[arg(long, env = "KONTIKI_SCRIPT_THREADS", value_name = "N")]
    script_threads: Option<NonZeroUsize>,
    /// CPU time after which a Lua script is aborted, and its writes are discarded [default: 300s]
    #[arg(long, env = "KONTIKI_SCRIPT_TIME_LIMIT", value_name = "DURATION", value_parser = time_limit)]
    script_time_limit: Option<Duration>,
}

impl ScriptSettings {
    pub(crate) fn apply(&self, server: &RespServer) {
        server.configure_scripts(self.script_threads, self.script_time_limit);
    }
}

fn time_limit(text: &str) -> Result<Duration, String> {
    let Span(limit) = text.parse().map_err(|error| format!("{error}; for example, write 60s"))?;
    (limit.as_millis() > 0).then_some(limit).ok_or_else(|| "write at least 1ms".to_owned())
}
