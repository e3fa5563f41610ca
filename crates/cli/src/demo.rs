//! `filch demo`: three nodes on this machine share a job over real files, one of them is killed
//! half-way, and every result is compared with that of the same command without filch.

use std::collections::BTreeMap;
use std::fs::{File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use filch_client::{Client, ClientError, JobBuilder, JobHandle, Rows, Update};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use walkdir::{DirEntry, WalkDir};

use crate::commands::keygen;
use crate::context::Context;
use crate::error::Error;
use crate::render::{table::table, words};

/// Names of the nodes. The first one takes the job.
const NAMES: [&str; 3] = ["alder", "birch", "cedar"];
/// Number of tasks that each node runs at once.
const SLOTS: u16 = 2;
/// Number of tasks. With fewer files, several tasks get the same one.
const TASKS: usize = 120;
/// Maximum size of a file.
const MAX_FILE: u64 = 256 * 1024;
/// Maximum number of files that are looked at, so that a demo of `/` ends, too.
const MAX_SEEN: usize = 20_000;
/// Time limit of the whole demo.
const LIMIT: Duration = Duration::from_secs(300);
/// Time that nodes get to end by themselves.
const STOP: Duration = Duration::from_secs(5);
/// What a task does: prints the hash and the most frequent words of a file. The pause makes the job
/// long enough to lose a node in the middle.
const SCRIPT: &str = r#"export LC_ALL=C; sleep "$2"; sha256sum <"$1"
tr -cs A-Za-z '\n' <"$1" | sort | uniq -c | sort -k1,1nr -k2 | head -n 5"#;
/// Seconds of the pause.
const PAUSE: &str = "0.25";

/// Run a job over your files on three nodes and kill one of them
///
/// Starts three nodes on this machine, which count the words in the files of a directory,
/// kills one node half-way with kill -9, and compares all results with a run without filch. Takes
/// some ten seconds. The files are only read, and nothing remains.
///
/// The nodes listen only on loopback addresses, so other machines cannot reach them.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Exit codes: 0 all results are correct, 1 some are wrong or missing, 2 usage, 3 interrupted,
            4 infrastructure")]
pub(crate) struct DemoArgs {
    /// Directory with the files to use, except hidden ones and caches [default: the current
    /// directory]
    #[arg(value_name = "DIR", value_parser = crate::usage::plain_path)]
    dir: Option<PathBuf>,
}

/// Runs the demo. Returns 0 only if all results are correct.
pub(crate) async fn run(args: DemoArgs, cx: &mut Context) -> Result<u8, Error> {
    let dir = args.dir.unwrap_or_else(|| PathBuf::from("."));
    tokio::select! {
        played = tokio::time::timeout(LIMIT, play(&dir, cx)) => played.unwrap_or_else(|_| {
            Err(Error::failed("the demo did not end within five minutes", "try again when the machine is less busy"))
        }),
        () = interrupted() => {
            cx.say("interrupted; the nodes were ended");
            Ok(3)
        }
    }
}

/// Waits for Ctrl-C or SIGTERM, which would else leave the copies of the files behind.
async fn interrupted() {
    let mut term = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate()).ok();
    tokio::select! {
        _ = tokio::signal::ctrl_c() => {}
        Some(()) = async { term.as_mut()?.recv().await } => {}
    }
}

/// A node of the demo: a private one, which ends with this process. It is killed when this value is
/// dropped.
struct DemoNode {
    name: &'static str,
    process: Child,
    client: Client,
    /// Number of results by this node.
    results: u64,
}

impl DemoNode {
    /// Starts a node that keeps its files below `home`, and waits until it answers.
    async fn start(name: &'static str, home: &Path, bootstrap: &[String]) -> Result<Self, Error> {
        let log = home.join(name);
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args(["up", "--ephemeral", "--config", "/dev/null", "--name", name])
            .args(["--listen", "/ip4/127.0.0.1/tcp/0", "--slots", &SLOTS.to_string()])
            .args(bootstrap.iter().flat_map(|address| ["--bootstrap", address]))
            .arg("--cluster-key")
            .arg(home.join("cluster.key"))
            .env("TMPDIR", home)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::create(&log)?)
            // Ctrl-C reaches only the demo, which then ends its nodes.
            .process_group(0)
            .kill_on_drop(true);
        let mut process = command.spawn()?;
        let mut socket = String::new();
        if let Some(out) = process.stdout.take() {
            BufReader::new(out).read_line(&mut socket).await?;
        }
        if socket.is_empty() {
            let said = std::fs::read_to_string(&log).unwrap_or_default();
            return Err(Error::Failed {
                message: format!("the node {name} did not start: {}", said.trim()),
                hint: None,
            });
        }
        Ok(Self { name, process, client: Client::new(socket.trim_end()), results: 0 })
    }
}

async fn play(dir: &Path, cx: &Context) -> Result<u8, Error> {
    let home = tempfile::Builder::new()
        .prefix("filch-demo-")
        .permissions(Permissions::from_mode(0o700))
        .tempdir()?;
    let files = copy_some(dir, home.path())?;
    let key = filch_node::ClusterKey::generate()?.to_text();
    keygen::write(&home.path().join("cluster.key"), &key)?;
    let (mut nodes, mut bootstrap) = (Vec::new(), Vec::new());
    for name in NAMES {
        let node = DemoNode::start(name, home.path(), &bootstrap).await?;
        bootstrap.extend(node.client.node().await?.addresses);
        nodes.push(node);
    }
    let client = nodes[0].client.clone();
    while client.nodes().await?.nodes.iter().filter(|n| n.alive).count() < nodes.len() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    cx.say(format_args!("{} have met, with {SLOTS} slots each", NAMES.join(", ")));
    let dir = dir.canonicalize().unwrap_or_else(|_| dir.to_owned());
    cx.say(format_args!(
        "each of {TASKS} tasks prints the most frequent words of one of {} files from {}",
        files.len(),
        dir.display()
    ));

    let job = job(&files)?.submit(&client).await?;
    let holders = words::copies(&job.accepted().await?);
    cx.say(format_args!("job {} accepted: {holders}", job.id().short()));
    let (results, killed) = follow(&job, &mut nodes, cx).await?;
    let mut wrong = 0;
    for (n, file) in files.iter().enumerate() {
        let want = plain(file).await?;
        let tasks = (n..TASKS).step_by(files.len());
        wrong += tasks.filter(|task| results.get(task) != Some(&want)).count();
    }
    tell(&nodes, killed, wrong, cx).await?;
    for node in &mut nodes {
        // A private node ends when this pipe is closed.
        drop(node.process.stdin.take());
        let _ = tokio::time::timeout(STOP, node.process.wait()).await;
    }
    Ok(u8::from(wrong > 0))
}

/// Copies files into `home`, because somebody may go on editing them: all that are neither hidden,
/// in a cache nor large, or an even sample.
fn copy_some(dir: &Path, home: &Path) -> Result<Vec<PathBuf>, Error> {
    let is_wanted = |entry: &DirEntry| {
        let is_hidden = entry.file_name().as_encoded_bytes().starts_with(b".");
        // Build directories are marked as caches, cargo's among them.
        !is_hidden && !entry.path().join("CACHEDIR.TAG").exists()
    };
    let all = WalkDir::new(dir).min_depth(1).into_iter().filter_entry(is_wanted).flatten();
    let small = all.filter(|e| e.metadata().is_ok_and(|m| m.is_file() && m.len() <= MAX_FILE));
    let mut found: Vec<PathBuf> = small.take(MAX_SEEN).map(DirEntry::into_path).collect();
    found.sort();
    let count = found.len().min(TASKS);
    let sample = (0..count).filter_map(|n| found.get(n * found.len() / count)).enumerate();
    let copy = |(n, path): (usize, &PathBuf)| {
        let copy = home.join(format!("{n}.txt"));
        std::fs::copy(path, &copy).ok().map(|_| copy)
    };
    let copies: Vec<PathBuf> = sample.filter_map(copy).collect();
    if copies.is_empty() {
        return Err(Error::usage(
            format!("{} has no readable files of at most 256 KiB", dir.display()),
            "give a directory with some text files: filch demo DIR",
        ));
    }
    Ok(copies)
}

/// Describes the job, as any program does.
fn job(files: &[PathBuf]) -> Result<JobBuilder, ClientError> {
    let mut rows = Rows::default();
    for file in files.iter().cycle().take(TASKS) {
        rows.push(&[file.to_string_lossy()])?;
    }
    let command = ["sh", "-c", SCRIPT, "_", "{in}", PAUSE];
    Ok(JobBuilder::command(command).name("demo").rows(rows).input_as("{}", "file"))
}

/// Returns what a task prints, from a run without filch and without the pause.
async fn plain(file: &Path) -> Result<Vec<u8>, Error> {
    let mut command = Command::new("sh");
    Ok(command.args(["-c", SCRIPT, "_"]).arg(file).arg("0").output().await?.stdout)
}

/// Follows the job to its end, and kills the node with the most results half-way, except the one
/// that took the job. Returns what each task printed, and the index of the killed node.
async fn follow(
    job: &JobHandle,
    nodes: &mut [DemoNode],
    cx: &Context,
) -> Result<(BTreeMap<usize, Vec<u8>>, Option<usize>), Error> {
    let (mut results, mut killed) = (BTreeMap::new(), None);
    let mut updates = job.follow().await?;
    while let Some(update) = updates.next().await? {
        match update {
            Update::Result(result) => {
                let output = job.output(&result).await?;
                let tasks = result.task..result.task + result.count;
                results.extend(tasks.map(|task| (task as usize, output.clone())));
                if let Some(by) = result.node
                    && let Some(node) = nodes.iter_mut().find(|n| n.name == by.name)
                {
                    node.results += u64::from(result.count);
                }
            }
            Update::Nodes { gone, tasks, back } => cx.say(words::nodes(&gone, tasks, &back)),
            Update::End { .. } => break,
            _ => {}
        }
        if killed.is_none()
            && results.len() >= TASKS / 2
            && let Some((n, node)) =
                nodes.iter_mut().enumerate().skip(1).max_by_key(|(_, n)| n.results)
        {
            node.process.start_kill()?;
            killed = Some(n);
            cx.say(format_args!(
                "{} of {TASKS} results are in: {} is killed",
                results.len(),
                node.name
            ));
        }
    }
    Ok((results, killed))
}

/// Prints what each node did, and whether the results are correct.
async fn tell(
    nodes: &[DemoNode],
    killed: Option<usize>,
    wrong: usize,
    cx: &Context,
) -> Result<(), Error> {
    let mut rows = vec![["NODE", "RESULTS", ""].map(str::to_owned).to_vec()];
    let mut objects = Vec::new();
    for (n, node) in nodes.iter().enumerate() {
        let alive = killed != Some(n);
        let stolen = if alive { Some(node.client.node().await?.counters.stolen) } else { None };
        objects.push(json!({"name": node.name, "results": node.results, "stolen": stolen}));
        let fate = if alive { "" } else { "killed half-way" };
        rows.push(vec![node.name.to_owned(), node.results.to_string(), fate.to_owned()]);
    }
    let killed = killed.map(|n| NAMES[n]);
    let answer = json!({"tasks": TASKS, "wrong": wrong, "killed": killed, "nodes": objects});
    cx.print(&answer, |_| match wrong {
        0 => format!(
            "\n{}\nAll {TASKS} results equal those of the same command without filch.\n",
            table(&rows)
        ),
        _ => format!("\n{}\n{wrong} of {TASKS} results are MISSING OR WRONG.\n", table(&rows)),
    })
}
