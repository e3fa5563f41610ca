//! Text output for people.

use filch_api::{
    Delivery, Disk, Event, EventKind, JobDetail, JobState, JobSummary, Member, MemberState,
    NodeInfo, NodeRef, Prunable, TaskRow, Used,
};
use filch_client::Values;
use filch_types::JobId;
use filch_types::manifest::{FUNCTION, Launch, Step};
use filch_types::template::{Part, Template};

use super::table::table;
use super::words::{self, age, amount, bytes, copies, count, node as name, percent, span, tame};
use crate::follow;

fn row<const N: usize>(cells: [&str; N]) -> Vec<String> {
    cells.iter().map(|c| (*c).to_owned()).collect()
}

/// Returns the text of a number; `-` if it is 0, which stands for unknown.
fn some(n: u64, text: impl Fn(u64) -> String) -> String {
    if n == 0 { "-".into() } else { text(n) }
}

/// Returns lines of `key  value`.
fn facts(pairs: &[(&str, String)]) -> String {
    let wide = pairs.iter().map(|(key, _)| key.len()).max().unwrap_or(0);
    let line = |(key, value): &(&str, String)| {
        format!("\x1b[1m{key:wide$}\x1b[0m  {}\n", words::visible(value))
    };
    pairs.iter().map(line).collect()
}

pub(crate) fn node(n: &NodeInfo) -> String {
    let mut pairs = vec![
        ("name", tame(&n.name, 80)),
        ("id", n.id.to_string()),
        ("version", n.version.clone()),
        ("process", format!("{}, up for {}", n.pid, span(n.uptime_ms / 1000 * 1000))),
        (
            "slots",
            format!(
                "{}, {} running{}",
                n.slots,
                n.running,
                if n.draining { ", shutting down" } else { "" }
            ),
        ),
        ("peers", n.peers.to_string()),
        (
            "store",
            format!(
                "{} in {}, {} free",
                bytes(n.store_bytes),
                count(n.store_blobs, "blob"),
                bytes(n.disk_free)
            ),
        ),
        ("data", n.data_dir.clone()),
        ("socket", n.socket.clone()),
        ("runs", n.capabilities.join(" ").replace(FUNCTION, "function:")),
    ];
    if n.addresses.is_empty() {
        pairs.push((
            "address",
            "none: only this machine can reach the node (`filch up --lan`)".into(),
        ));
    }
    pairs.extend(n.addresses.iter().map(|a| ("address", a.clone())));
    facts(&pairs)
}

pub(crate) fn nodes(nodes: &[Member]) -> String {
    let headings = ["NAME", "ID", "STATE", "SLOTS", "QUEUED"];
    let load = ["CPU", "MEMORY", "DISK", "NETWORK", "ROUND TRIP"];
    // Columns that would be empty are left out.
    let gpus = nodes.iter().any(|n| n.has.gpu_percent > 0);
    let labelled = nodes.iter().any(|n| labels(n).next().is_some());
    let mut heading = [row(headings), row(load)].concat();
    heading.extend(gpus.then(|| "GPUS".to_owned()));
    heading.extend(labelled.then(|| "LABELS".to_owned()));
    let mut rows = vec![heading];
    for n in nodes {
        let state = match n.state() {
            MemberState::Alive if n.this => "this node",
            state => state.word(),
        };
        let full = if n.alive && n.disk == Disk::Full { ", disk full" } else { "" };
        let pause = n.load.and_then(|l| l.pause).filter(|_| n.alive).map_or("", words::pause);
        let rtt =
            if n.rtt_us == 0 { "-".into() } else { format!("{:.1} ms", n.rtt_us as f64 / 1000.0) };
        let (slots, queued) = (n.slots.to_string(), n.queued.to_string());
        let mut cells = row([
            &tame(&n.name, 30),
            &n.id.short(),
            &format!("{state}{full}{pause}"),
            &slots,
            &queued,
        ]);
        cells.extend(match n.load.as_ref().filter(|_| n.alive) {
            None => row(["-"; 4]),
            Some(l) => vec![
                format!("{} of {}", percent(l.cpu.into(), 1000), l.cpus),
                free(l.memory.saturating_sub(l.memory_used), l.memory.min(n.has.memory)),
                percent(l.disk.saturating_sub(l.disk_free), l.disk),
                format!("{}/s", bytes(l.received.saturating_add(l.sent))),
            ],
        });
        cells.push(rtt);
        cells.extend(gpus.then(|| {
            match (n.has.gpu_percent / 100, n.load.map_or(0, |l| l.gpu_memory)) {
                (0, _) => "-".to_owned(),
                (count, 0) => count.to_string(),
                (count, memory) => format!("{count} x {}", words::gigabytes(memory)),
            }
        }));
        let all = labels(n).map(|label| tame(label, 30)).collect::<Vec<_>>().join(", ");
        cells.extend(labelled.then(|| if all.is_empty() { "-".to_owned() } else { all }));
        rows.push(cells);
    }
    table(&rows)
}

/// Returns a text like `5 of 16 GB free`; `-` if that is unknown.
fn free(free: u64, all: u64) -> String {
    let gb = |bytes: u64| (bytes as f64 / f64::from(1 << 30)).round();
    if all == 0 { "-".into() } else { format!("{} of {} GB free", gb(free.min(all)), gb(all)) }
}

/// Returns the labels that say something special of a node: not its name, its system, its architecture and its versions of Python.
fn labels(n: &Member) -> impl Iterator<Item = &String> {
    let usual = |label: &str| {
        [n.name.as_str(), "command", "linux", "x86_64", "aarch64"].contains(&label)
            || label.starts_with("python")
            || label.contains(':')
    };
    n.capabilities.iter().filter(move |label| !usual(label))
}

pub(crate) fn jobs(jobs: &[JobSummary]) -> String {
    jobs_by(jobs, &|job| job.short())
}

/// Returns the same table with ids in this form.
pub(crate) fn jobs_by(jobs: &[JobSummary], id: &dyn Fn(JobId) -> String) -> String {
    let headings = ["JOB", "NAME", "STATE", "TASKS", "SUCCEEDED", "FAILED", "RUNNING", "WAITING"];
    let mut rows = vec![row(headings)];
    // Shown only where needed for the counts to add up.
    let cancelled = jobs.iter().any(|j| j.counts.cancelled > 0);
    rows[0].extend(cancelled.then(|| "CANCELLED".to_owned()));
    rows[0].extend(row(["CPU", "COPIES", "AGE", "OWNER"]));
    for j in jobs {
        let c = &j.counts;
        let mut cells = row([&id(j.job), &tame(&j.name, 30), j.state.word()]);
        let counts = [c.total, c.succeeded, c.failed, c.running, c.waiting];
        cells.extend(counts.iter().map(u64::to_string));
        cells.extend(cancelled.then(|| c.cancelled.to_string()));
        // Unknown while the nodes that keep the job cannot be reached.
        let copies = match j.want_copies {
            0 => "-".to_owned(),
            want => format!("{}/{want}", j.copies),
        };
        cells.extend([amount(j.used.cpu_us), copies, age(j.created_ms), tame(&name(&j.owner), 20)]);
        rows.push(cells);
    }
    table(&rows)
}

/// Returns what the tasks of a job used.
fn used(all: &Used) -> String {
    let (cpu, memory) = (amount(all.cpu_us), bytes(all.memory));
    // Every program reads something. Of short tasks, nobody knows how much.
    let moved = match all.read {
        0 => String::new(),
        read => format!(", {} read, {} written", bytes(read), bytes(all.written)),
    };
    format!("{cpu} of CPU, up to {memory} of memory{moved}")
}

pub(crate) fn job(job: &JobDetail) -> String {
    let s = &job.summary;
    let c = &s.counts;
    let names =
        |nodes: &[NodeRef]| nodes.iter().map(|n| tame(&name(n), 30)).collect::<Vec<_>>().join(", ");
    let tasks = format!("{}: {}; {} final", c.total, words::counts(c), c.finals);
    let halted = follow::halted(job).map(|_| follow::HALTED.to_owned());
    let state = match words::in_vain(&job.after).or(halted) {
        Some(why) => format!("{}: {why}", s.state.word()),
        None => s.state.word().to_owned(),
    };
    let mut pairs = vec![
        ("job", s.job.to_string()),
        ("name", tame(&s.name, 200)),
        ("state", state),
        ("tasks", tasks),
        ("owner", tame(&name(&s.owner), 30)),
        ("age", age(s.created_ms)),
        ("priority", s.priority.to_string()),
        ("copies", format!("{} of {}: {}", s.copies, s.want_copies, names(&job.holders))),
        ("steward", tame(&name(&job.steward), 30)),
    ];
    if s.wall_us > 0 {
        pairs.push(("time", format!("{} in slots", amount(s.wall_us))));
    }
    if s.used.cpu_us > 0 {
        pairs.push(("used", used(&s.used)));
    }
    for a in &job.after {
        let end = a.end.map_or("goes on", JobState::word);
        pairs.push(("after", format!("{} ({end})", a.job.short())));
    }
    let steps = job
        .spec
        .iter()
        .flat_map(|spec| spec.steps.iter().enumerate().map(|(n, step)| (spec.step_name(n), step)));
    for (step, g) in steps {
        pairs.extend(step.map(|name| {
            ("step", format!("{}: {}", tame(name, 60), count(g.tasks.count().into(), "task")))
        }));
        pairs.push(("program", tame(&typed(g), 200)));
        pairs.extend(words::needs(&g.resources).map(|need| ("needs", need)));
        pairs.extend(g.nodes.on.iter().map(|label| ("on", tame(label, 200))));
        pairs.extend(g.nodes.not_on.iter().map(|label| ("not on", tame(label, 200))));
        pairs.extend(options(&g.launch).map(|option| ("option", tame(&option, 200))));
        pairs.extend(g.outputs.iter().map(|o| ("output", tame(&o.to_string(), 200))));
    }
    if let Some(d) = &job.delivery {
        pairs.push((
            "files",
            format!("{} in {}, {} to come", count(d.files, "file"), d.dir, d.pending),
        ));
        pairs.extend(d.problems.iter().map(|p| ("problem", tame(p, 300))));
    }
    pairs.extend(job.excluded.iter().map(|u| ("left out", words::excluded(u))));
    if let Some(delay) = &job.delay {
        pairs.push(("not final", words::delay(delay)));
    }
    if let Some(fault) = &job.fault {
        pairs.push(("fault", words::fault(fault)));
    }
    facts(&pairs)
}

/// Returns the command of a step as it was typed.
fn typed(step: &Step) -> String {
    let text = |part: &Part| match part {
        Part::Text(text) => text.clone(),
        part => Template(vec![part.clone()]).to_string(),
    };
    let line: String = step.program.line().0.iter().map(text).collect();
    if line.is_empty() { "{}".to_owned() } else { line }
}

/// Returns the options of a launch that are not as usual, as `name value`.
fn options(launch: &Launch) -> impl Iterator<Item = String> {
    let fields = |launch: &Launch| match serde_json::to_value(launch) {
        Ok(serde_json::Value::Object(fields)) => fields,
        _ => Default::default(),
    };
    let usual = fields(&Launch::default());
    let own =
        fields(launch).into_iter().filter(move |(name, value)| usual.get(name) != Some(value));
    own.map(|(name, value)| match value {
        serde_json::Value::String(text) => format!("{name} {text}"),
        serde_json::Value::Array(parts) => {
            let parts = parts.iter().filter_map(|part| part.as_str());
            format!("{name} {}", parts.collect::<Vec<_>>().join("/"))
        }
        value => format!("{name} {value}"),
    })
}

/// Returns a page of a table. Only the first one has a heading.
pub(crate) fn tasks(page: &[TaskRow], values: &Values, first: bool) -> String {
    let steps = values.has_steps();
    let mut headings = row(["TASK"]);
    headings.extend(steps.then(|| "STEP".to_owned()));
    headings.extend(row(["STATE", "TRIES", "NODE", "WAITED", "TIME", "CPU", "MEMORY"]));
    headings.extend(row(["VALUES", "CAUSE"]));
    let mut rows = vec![headings];
    for t in page {
        let one = t.count == 1;
        let which = match one {
            true => t.task.to_string(),
            false => format!("{}-{}", t.task, t.task.saturating_add(t.count.saturating_sub(1))),
        };
        // Of several tasks, the table has averages, the largest memory, and the first start.
        let each = |sum: u64| match sum / u64::from(t.count.max(1)) {
            each if one => some(each, amount),
            each => some(each, |each| format!("{} each", amount(each))),
        };
        let from = |ms: u64| match amount(ms.saturating_mul(1000)) {
            text if one => text,
            text => format!("from {text}"),
        };
        let memory = |n: u64| if one { bytes(n) } else { format!("up to {}", bytes(n)) };
        let text = if one { tame(&values.text(t.task), 60) } else { String::new() };
        let mut cells = vec![which];
        cells.extend(steps.then(|| tame(values.step(t.task), 30)));
        cells.extend([
            t.state.word().to_owned(),
            if t.tries == 0 { "-".to_owned() } else { t.tries.to_string() },
            t.node.as_ref().map_or("-".into(), |n| tame(&name(n), 20)),
            t.waited_ms.map_or("-".into(), from),
            each(t.wall_us),
            each(t.used.cpu_us),
            some(t.used.memory, memory),
            text,
            t.cause.as_ref().map_or(String::new(), |c| tame(&c.to_string(), 80)),
        ]);
        rows.push(cells);
    }
    let text = table(&rows);
    match text.split_once('\n') {
        Some((_, rest)) if !first => rest.to_owned(),
        _ => text,
    }
}

pub(crate) fn prunable(jobs: &[Prunable]) -> String {
    let mut rows = vec![row(["JOB", "NAME", "STATE", "ENDED", "SIZE"])];
    for j in jobs {
        let (ended, size) = (age(j.ended_ms), bytes(j.bytes));
        rows.push(row([&j.job.short(), &tame(&j.name, 30), j.state.word(), &ended, &size]));
    }
    if jobs.is_empty() { String::new() } else { table(&rows) }
}

pub(crate) fn fetched(d: &Delivery) -> String {
    format!("{} ({}) in {}\n", count(d.files, "file"), bytes(d.bytes), words::visible(&d.dir))
}

pub(crate) fn event(e: &Event) -> String {
    let at = std::time::UNIX_EPOCH + std::time::Duration::from_millis(e.at_ms);
    let job = e.job.map_or(String::new(), |j| format!("{} ", j.short()));
    let text = match &e.event {
        EventKind::Quiet | EventKind::Unknown => return String::new(),
        other => tame(&phrase(other), 300),
    };
    format!("{} {job}{text}\n", humantime::format_rfc3339_millis(at))
}

fn phrase(event: &EventKind) -> String {
    match event {
        EventKind::Hello { node } => format!("watching {}", name(node)),
        EventKind::Quiet | EventKind::Unknown => String::new(),
        EventKind::Lagged { missed } => format!("{} missed", count(*missed, "event")),
        EventKind::NodeJoined { node } => format!("{} joined", name(node)),
        EventKind::NodeLost { node } => format!("{} is gone", name(node)),
        EventKind::NodeRefused { who, why } => format!("{who} was refused: {why}"),
        EventKind::Listening { address } => format!("listening on {address}"),
        EventKind::JobKnown { name } => format!("job `{name}` is known"),
        EventKind::Copies { holders, want } => format!("{}, {want} wanted", copies(holders)),
        EventKind::Steward { epoch } => format!("this node hands out the tasks (epoch {epoch})"),
        EventKind::Granted { to, tasks } => {
            format!("{} to {}", count(u64::from(*tasks), "task"), name(to))
        }
        EventKind::Copied { to, task, tasks: 1 } => {
            format!("task {task} takes long: one more attempt at {}", name(to))
        }
        EventKind::Copied { to, task, tasks } => {
            format!("{tasks} tasks from {task} take long: one more attempt at {}", name(to))
        }
        EventKind::TriedElsewhere { node, task, tasks, why } => {
            let which = if *tasks == 1 {
                format!("task {task} fails")
            } else {
                format!("{tasks} tasks from {task} fail")
            };
            format!("{which} on {} and will run elsewhere: {why}", name(node))
        }
        EventKind::Stole { from, tasks } => {
            format!("stole {} from {}", count(u64::from(*tasks), "task"), name(from))
        }
        EventKind::Reclaimed { from, queued, executing } => {
            format!("took back {queued} queued and {executing} executing tasks from {}", name(from))
        }
        EventKind::Results { tasks } => format!("results of {}", count(*tasks, "task")),
        EventKind::Final { tasks } => format!("{} final", count(*tasks, "task")),
        EventKind::Delivered { files, dir } => {
            format!("{} written in {dir}", count(*files, "file"))
        }
        EventKind::DeliveryFailed { path, why } => format!("{path} could not be written: {why}"),
        EventKind::State { state } => format!("the job is {}", state.word()),
        EventKind::ResultsLost { result_batches } => {
            format!(
                "{result_batches} result batches were damaged here and nobody had them: their tasks run again"
            )
        }
        EventKind::Bounced { task, tasks, why } => {
            format!(
                "{} from {task} on could not be run here: {why}",
                count(u64::from(*tasks), "task")
            )
        }
        EventKind::Draining => "this node is shutting down".into(),
    }
}
