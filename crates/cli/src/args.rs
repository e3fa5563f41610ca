//! The command line. The options of a command are in its file; those that `run`, `map` and `submit`
//! share are in `options/`, `commands/task_args.rs` and `commands/job_args.rs`.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

use crate::{commands, demo, sim};

/// Text below `filch --help`.
pub const EXIT_CODES: &str = "\
Exit codes:
  run                that of the task; 1 for a failed function or a missing output file;
                     128+n for a signal, 124 for its time limit, 126/127 as in a shell; 2 usage,
                     3 cancelled, 125 filch itself failed, 130 ended by Ctrl-C, 143 by SIGTERM
  map submit wait retry
                     0 all succeeded, 1 some failed, 2 usage, 3 cancelled, 4 infrastructure,
                     124 --timeout of the wait, 130 ended by Ctrl-C, 143 by SIGTERM
  sim                0 as expected, 1 not as expected, 2 usage, 4 infrastructure, 130 ended by Ctrl-C
  other commands     0, 2 usage, 4 infrastructure";

const EXAMPLES: &str = "\
First steps:
  filch up --detach                                  this machine is a one-node cluster
  filch map --array 1-1000 -- sh -c 'echo $FILCH_INDEX'
  filch map -i {} -o 'thumbs/{/.}.webp' -- convert {in} -resize 512 {out} ::: photos/*.jpg
  filch down";

/// Compute cluster without a central server: nodes find each other, share jobs and survive failures
#[derive(Debug, Parser)]
#[command(name = "filch", version, propagate_version = true, after_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// Options of every command.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Options of every command")]
pub(crate) struct Global {
    /// Write results as JSON, one object a line
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// Print only results, errors and warnings
    #[arg(short, long, global = true)]
    pub(crate) quiet: bool,
    /// The node's socket [default: in --data-dir, else $FILCH_SOCKET, else in the data directory]
    #[arg(long, global = true, value_name = "PATH", value_parser = crate::usage::path)]
    pub(crate) socket: Option<PathBuf>,
    /// The node's data directory [default: $FILCH_DATA_DIR, or ~/.local/share/filch]
    #[arg(long, global = true, value_name = "DIR", value_parser = crate::usage::path)]
    pub(crate) data_dir: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    Up(commands::up::UpArgs),
    Down(commands::down::DownArgs),
    Pause(commands::pause::PauseArgs),
    Resume(commands::pause::ResumeArgs),
    Add(commands::machines::AddArgs),
    Remove(commands::machines::RemoveArgs),
    Invite(commands::machines::InviteArgs),
    Join(commands::machines::JoinArgs),
    Members(commands::machines::MembersArgs),
    Nodes(commands::nodes::NodesArgs),
    Run(commands::run::RunArgs),
    Map(commands::map::MapArgs),
    Submit(commands::submit::SubmitArgs),
    Ls(commands::ls::LsArgs),
    Show(commands::show::ShowArgs),
    Explain(commands::explain::ExplainArgs),
    Wait(commands::wait::WaitArgs),
    Logs(commands::logs::LogsArgs),
    Cancel(commands::cancel::CancelArgs),
    Retry(commands::retry::RetryArgs),
    Schema(commands::schema::SchemaArgs),
    Prune(commands::prune::PruneArgs),
    Fetch(commands::fetch::FetchArgs),
    Data(commands::data::DataArgs),
    Top(commands::top::TopArgs),
    Watch(commands::watch::WatchArgs),
    Web(commands::web::WebArgs),
    Events(commands::events::EventsArgs),
    Doctor(commands::doctor::DoctorArgs),
    Service(commands::service::ServiceArgs),
    Sim(sim::SimArgs),
    Demo(demo::DemoArgs),
    Keygen(commands::keygen::KeygenArgs),
    Completions(commands::completions::CompletionsArgs),
}

impl Command {
    /// Returns true for the commands that make or name a job: they wait for the node and for those that
    /// keep the job.
    pub(crate) fn waits(&self) -> bool {
        use Command::{Cancel, Explain, Fetch, Logs, Map, Retry, Run, Show, Submit, Wait, Watch};
        let makes = matches!(self, Run(_) | Map(_) | Submit(_) | Retry(_));
        let asks = matches!(self, Show(_) | Explain(_) | Logs(_) | Fetch(_) | Wait(_) | Watch(_));
        makes
            || asks
            || matches!(self, Cancel(_))
            || matches!(self, Self::Data(data) if data.waits())
    }
}
