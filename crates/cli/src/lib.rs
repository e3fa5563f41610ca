//! The `filch` command line. It uses the client for most commands, and runs a node for `filch up`.
//!
//! Results go to stdout and everything else to stderr. Exit codes: see [`args::EXIT_CODES`].

mod args;
#[cfg(test)]
mod args_tests;
mod commands;
mod context;
mod demo;
mod error;
mod find_node;
mod follow;
mod job_file;
mod options;
mod parallel_options;
mod plan;
#[cfg(test)]
mod reference;
mod render;
mod screen;
mod signals;
mod sim;
mod stdin;
mod submit;
mod usage;

use std::process::ExitCode;

use clap::Parser;

use crate::args::{Cli, Command, Global};
use crate::commands::ephemeral::PrivateNode;
use crate::commands::map::MapArgs;
use crate::context::Context;
use crate::error::Error;

/// Hidden subcommand. A node starts it so that a small process creates the tasks.
pub const SPAWNER: &str = "__spawner";

/// The programs in docs/rust.md, so that `cargo test` compiles them.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/rust.md")]
struct RustGuide;

/// Runs the program: reads the command line, runs a command and reports errors.
pub fn main() -> ExitCode {
    // Must come first: this process forks for every task and must stay small.
    if std::env::args_os().nth(1).is_some_and(|arg| arg == SPAWNER) {
        commands::up::spawner();
    }
    large_pages(false);
    blocking_streams();
    signals::outlive_long_files();
    // Bytes that are not UTF-8 are characters of their own until the system gets them back.
    let text =
        |arg: std::ffi::OsString| filch_types::text::from_path(arg.as_ref()).into_owned().into();
    let args: Vec<std::ffi::OsString> = std::env::args_os().map(text).collect();
    let cli = match Cli::try_parse_from(&args) {
        Ok(cli) => cli,
        Err(e) => return ExitCode::from(usage::report(e, &args)),
    };
    let json = cli.global.json;
    let done = dispatch(cli)
        .and_then(|code| if code == 0 { render::confirm().map(|()| 0) } else { Ok(code) });
    let code = done.unwrap_or_else(|error| error.report(json));
    signals::pass_on_ctrl_c();
    ExitCode::from(code)
}

/// Makes the standard streams wait, as a shell does. Programs with an event loop pass on ones that fail instead.
fn blocking_streams() {
    use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
    use std::os::fd::AsFd;
    for stream in [std::io::stdin().as_fd(), std::io::stdout().as_fd(), std::io::stderr().as_fd()] {
        if let Ok(flags) = fcntl_getfl(stream)
            && flags.contains(OFlags::NONBLOCK)
        {
            let _ = fcntl_setfl(stream, flags - OFlags::NONBLOCK);
        }
    }
}

/// Lets this process, and those that it starts, have memory in pages of 2 MiB. A command is over
/// before they pay: to clear them would take a tenth of its time.
pub(crate) fn large_pages(on: bool) {
    let _ = rustix::thread::disable_transparent_huge_pages(!on);
}

fn dispatch(mut cli: Cli) -> Result<u8, Error> {
    if matches!(cli.command, Command::Up(_) | Command::Sim(_)) {
        large_pages(true);
    }
    // These commands need no running node. `up` has its own runtime.
    match cli.command {
        Command::Up(args) => commands::up::run(args, cli.global),
        Command::Keygen(args) => commands::keygen::run(&args, cli.global.json),
        Command::Completions(args) => commands::completions::run(&args),
        Command::Schema(args) => commands::schema::run(&args),
        Command::Sim(args) => sim::run(args, &cli.global),
        Command::Service(args) => commands::service::run(args, &cli.global),
        Command::Add(args) => commands::machines::add(&args, &cli.global),
        Command::Remove(args) => commands::machines::remove(&args, &cli.global),
        Command::Invite(args) => commands::machines::invite(&args, &cli.global),
        Command::Join(args) => commands::machines::join(&args, &cli.global),
        command => {
            let _node = match &command {
                Command::Run(_) | Command::Map(MapArgs { detach: false, .. }) => {
                    PrivateNode::in_task(&mut cli.global)?
                }
                _ => None,
            };
            let cx = Context::new(cli.global.clone())?;
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_io().enable_time().build()?;
            let code = runtime.block_on(talk(command, cx, &cli.global));
            // A helper thread may still wait for stdin or for the resolution of a name. Nothing is
            // lost without it.
            runtime.shutdown_background();
            code.map_err(|e| find_node::explain(e, &cli.global))
        }
    }
}

async fn talk(command: Command, mut cx: Context, global: &Global) -> Result<u8, Error> {
    let cx = &mut cx;
    tokio::spawn(find_node::warn_if_stopped(cx.client.socket().to_owned()));
    if command.waits() {
        cx.be_patient();
    }
    if matches!(command, Command::Show(_) | Command::Wait(_) | Command::Logs(_) | Command::Watch(_))
    {
        cx.client = cx.client.clone().accepting_relays();
    }
    match command {
        Command::Run(args) => commands::run::run(args, cx).await,
        Command::Map(args) => commands::map::run(args, cx).await,
        Command::Submit(args) => commands::submit::run(args, cx).await,
        Command::Ls(args) => commands::ls::run(args, cx).await,
        Command::Data(args) => commands::data::run(args, cx).await,
        Command::Show(args) => commands::show::run(args, cx).await,
        Command::Explain(args) => commands::explain::run(args, cx).await,
        Command::Wait(args) => commands::wait::run(args, cx).await,
        Command::Logs(args) => commands::logs::run(args, cx).await,
        Command::Cancel(args) => commands::cancel::run(args, cx).await,
        Command::Retry(args) => commands::retry::run(args, cx).await,
        Command::Prune(args) => commands::prune::run(args, cx).await,
        Command::Fetch(args) => commands::fetch::run(args, cx).await,
        Command::Events(args) => commands::events::run(args, cx).await,
        Command::Top(args) => commands::top::run(args, cx).await,
        Command::Watch(args) => commands::watch::run(args, cx).await,
        Command::Web(args) => commands::web::run(args, cx).await,
        Command::Nodes(args) => commands::nodes::run(args, cx).await,
        Command::Members(args) => commands::machines::members(args, cx).await,
        Command::Down(args) => commands::down::run(args, cx).await,
        Command::Pause(args) => commands::pause::pause(args, cx).await,
        Command::Resume(args) => commands::pause::resume(args, cx).await,
        Command::Doctor(_) => commands::doctor::run(cx, global).await,
        Command::Demo(args) => demo::run(args, cx).await,
        // These commands ran before the runtime was made.
        Command::Up(_)
        | Command::Keygen(_)
        | Command::Completions(_)
        | Command::Schema(_)
        | Command::Sim(_)
        | Command::Service(_)
        | Command::Add(_)
        | Command::Remove(_)
        | Command::Invite(_)
        | Command::Join(_) => Ok(0),
    }
}
