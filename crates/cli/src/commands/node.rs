//! Runs a node in this process: its first lines and its exit code.

use super::as_root;
use filch_node::Config;

use super::ephemeral::Home;
use crate::context::say;
use crate::error::Error;

/// Runs the node until it is shut down. Says when it is ready if it is `told` to; the log does so,
/// too.
pub(super) fn up(config: Config, told: bool, home: Option<&Home>) -> Result<u8, Error> {
    let is_private = config.is_private;
    let ready = |ready: &filch_node::Ready| {
        if !is_private && as_root::is_root(std::process::id()) {
            tracing::warn!("{}; {}", as_root::WHAT, as_root::MEND);
        }
        if let Some(Err(e)) = home.map(Home::serve) {
            tracing::error!(error = %e, "the program that started this node cannot be told where it listens");
        }
        if told {
            say(ready);
            if ready.addresses.is_empty() {
                say("only this machine can reach this node; use `filch up --lan` to find others");
            }
            for address in &ready.addresses {
                say(format_args!("other nodes can join with --bootstrap {address}"));
            }
        }
    };
    match filch_node::up(config, ready) {
        Ok(()) => Ok(0),
        Err(error) => Err(error.into()),
    }
}

/// Runs the hidden subcommand that starts tasks. Never returns.
pub(super) fn spawner() -> ! {
    filch_node::spawner_main()
}
