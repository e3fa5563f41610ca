//! Lines that `filch top` and `filch watch` show.

use filch_api::{ActiveJobs, Disk, FailureGroup, JobNow, JobState, Member, MemberState, NodeNow};

use super::State;
use super::paint::{Ink, Line, bar};
use super::terminal::Size;
use crate::render::words::{bytes, count, fault, node as name, pause, percent, span, waits_for};

/// Maximum number of running tasks that are listed.
const RUNNING: usize = 12;
/// Maximum number of lines about what needs attention.
const ALERTS: usize = 6;
/// Time in milliseconds for which failures of jobs that are over need attention.
const NEWS: u64 = 24 * 3_600_000;

pub(super) fn screen(state: &State, (wide, high): Size) -> Vec<Line> {
    let mut out = Vec::new();
    if state.away {
        let text = "no answer from the node; this is how it was";
        out.push(Line::default().add(Ink::Bad, " ! ").add(Ink::Plain, text));
    }
    let size = (wide, high.saturating_sub(out.len()));
    out.extend(match state.followed() {
        Some(job) => one(state, job, size),
        None => all(state, size),
    });
    out
}

/// Returns a text like `31/s`.
fn speed(rate: f64) -> String {
    match rate {
        r if r >= 10.0 => format!("{r:.0}/s"),
        r if r >= 0.1 => format!("{r:.1}/s"),
        r => format!("{:.0}/h", r * 3600.0),
    }
}

/// Returns a text like `512 of 1000, 3 failed, 31/s, 16s left`.
pub(crate) fn progress(job: &JobNow) -> String {
    let c = &job.summary.counts;
    let mut text = format!("{} of {}", c.done(), c.total);
    if c.failed > 0 {
        text += &format!(", {} failed", c.failed);
    }
    if job.summary.state.is_over() {
        return format!("{text}, {}", job.summary.state.word());
    }
    if let Some(wait) = job.waits.first() {
        return format!("{text}, waits {}", waits_for(&wait.reason));
    }
    if let Some(rate) = job.rate {
        text += &format!(", {}", speed(rate));
    }
    match job.left_ms {
        Some(left) => text + &format!(", {} left", span(left.div_ceil(1000) * 1000)),
        None => text,
    }
}

fn shares(job: &JobNow) -> [f64; 3] {
    let c = &job.summary.counts;
    [c.succeeded, c.failed, c.running].map(|n| n as f64 / c.total.max(1) as f64)
}

/// Returns a text like `2 jobs running, 39 waiting`.
fn jobs(active: &ActiveJobs) -> String {
    let more = if active.more { "+" } else { "" };
    match (active.running, active.waiting) {
        (0, 0) => "Nothing is running".to_owned(),
        (0, 1) => "1 job waiting".to_owned(),
        (0, n) => format!("{n}{more} jobs waiting"),
        (n, 0) => format!("{} running", count(n, "job")),
        (n, waiting) => format!("{} running, {waiting}{more} waiting", count(n, "job")),
    }
}

fn headline(state: &State) -> [Line; 2] {
    let o = &state.overview;
    let active: Vec<&JobNow> = o.jobs.iter().filter(|j| !j.summary.state.is_over()).collect();
    let all = o.active.running.saturating_add(o.active.waiting);
    let left = active.iter().map(|j| j.left_ms).collect::<Option<Vec<u64>>>();
    let left = left.filter(|left| left.len() as u64 == all);
    let mut title = jobs(&o.active);
    if let Some(left) = left.and_then(|left| left.into_iter().max()) {
        title += &format!(", done in about {}", span(left.div_ceil(1000) * 1000));
    }
    let here: Vec<&NodeNow> = o.nodes.iter().filter(|n| n.member.alive).collect();
    let slots: u64 = here.iter().map(|n| u64::from(n.member.slots)).sum();
    let busy: usize = here.iter().map(|n| state.past.running(n.member.id).len()).sum();
    let mut text = format!(
        "{busy} of {} busy on {}",
        count(slots, "slot"),
        count(here.len() as u64, "machine")
    );
    let missing = o.nodes.iter().filter(|n| is_missing(n)).count();
    if missing > 0 {
        text += &format!(", {missing} missing");
    }
    for m in here.iter().map(|n| &n.member) {
        if let Some(why) = m.load.and_then(|l| l.pause) {
            text += &format!(", {}{}", m.name, pause(why).replace(',', ""));
        }
    }
    [
        Line::default().add(Ink::Bold, format!(" {title}")),
        Line::default().add(Ink::Soft, format!(" {text}")),
    ]
}

/// Returns whether a node went away without being shut down.
fn is_missing(node: &NodeNow) -> bool {
    node.member.state() == MemberState::Missing
}

/// Returns a line about failures of a job, or of one of its steps.
fn failure(of: &str, f: &FailureGroup) -> Line {
    let nodes: Vec<String> = f.nodes.iter().map(name).collect();
    let on = if nodes.is_empty() { String::new() } else { format!(" on {}", nodes.join(", ")) };
    let title = format!("{} of {of} failed", count(f.tasks, "task"));
    Line::default()
        .add(Ink::Bad, " ! ")
        .add(Ink::Bold, title)
        .add(Ink::Plain, format!("{on}: {} ", f.why))
        .add(Ink::Soft, &f.text)
}

/// Returns what a machine is short of, if it is.
fn lack(m: &Member) -> Option<String> {
    let l = m.load.as_ref().filter(|_| m.alive)?;
    let free = |free, all| format!("{} of {} are free", bytes(free), bytes(all));
    match m.disk {
        Disk::Full => Some(format!("disk full, {}", free(l.disk_free, l.disk))),
        Disk::NearlyFull => Some(format!("disk nearly full, {}", free(l.disk_free, l.disk))),
        Disk::Enough if l.memory_used > l.memory / 20 * 19 => {
            let left = l.memory.saturating_sub(l.memory_used);
            Some(format!("memory nearly full, {}", free(left, l.memory)))
        }
        Disk::Enough => None,
    }
}

/// Returns the first reason for which output files of a job are not written.
fn unwritten(job: &JobNow) -> Option<String> {
    Some(format!("not written: {}", job.unwritten.as_ref()?.problems.first()?))
}

/// Returns what needs attention: first machines that are missing or ill, then jobs that do not get on,
/// then failures that nobody has run again.
fn alerts(state: &State) -> Vec<Line> {
    let warn = |text: String| Line::default().add(Ink::Warn, " ! ").add(Ink::Plain, text);
    let (jobs, nodes) = (&state.overview.jobs, &state.overview.nodes);
    let gone: Vec<&str> =
        nodes.iter().filter(|n| is_missing(n)).map(|n| n.member.name.as_str()).collect();
    let mut out = match gone.len() {
        0..=2 => gone.iter().map(|name| warn(format!("{name} is missing"))).collect(),
        n => vec![warn(format!("{n} machines are missing: {}", gone.join(", ")))],
    };
    for m in nodes.iter().map(|n| &n.member) {
        out.extend(lack(m).map(|lack| warn(format!("{}: {lack}", m.name))));
    }
    for m in nodes.iter().map(|n| &n.member) {
        for u in &m.excluded {
            let job = u.job.short();
            out.push(warn(format!("{} gets no tasks of {job} for now: {}", m.name, u.why)));
        }
    }
    for j in jobs {
        out.extend(j.fault.iter().map(|t| warn(format!("{}: {}", j.summary.name, fault(t)))));
    }
    let is_news = |j: &&JobNow| {
        let age = state.overview.at_ms.saturating_sub(j.summary.created_ms);
        !j.retried && (!j.summary.state.is_over() || age < NEWS)
    };
    for j in jobs.iter().filter(is_news) {
        out.extend(unwritten(j).map(|why| warn(format!("{}: {why}", j.summary.name))));
        out.extend(j.failures.iter().take(2).map(|f| failure(&j.summary.name, f)));
    }
    if out.len() > ALERTS {
        let more = format!("   and {} more", out.len() + 1 - ALERTS);
        out.truncate(ALERTS - 1);
        out.push(Line::default().add(Ink::Soft, more));
    }
    out
}

fn all(state: &State, (wide, high): Size) -> Vec<Line> {
    let mut out: Vec<Line> = headline(state).into();
    out.push(Line::default());
    let alerts = alerts(state);
    if !alerts.is_empty() {
        out.extend(alerts);
        out.push(Line::default());
    }
    let (jobs, nodes) = (&state.overview.jobs, &state.overview.nodes);
    // Half of the room is for jobs, unless there are few machines.
    let room = high.saturating_sub(out.len() + 5);
    let for_jobs = jobs.len().min((room / 2).max(room.saturating_sub(nodes.len())));
    let first = state.chosen.saturating_sub(for_jobs.saturating_sub(1));
    for (n, j) in jobs.iter().enumerate().skip(first).take(for_jobs) {
        let (mark, ink) = if n == state.chosen { ("›", Ink::Bold) } else { (" ", Ink::Plain) };
        // A narrow terminal has room for the numbers, but not for the id.
        let narrow = wide < 70;
        let name = if narrow { 12 } else { 20 };
        let mut line = Line::default().add(Ink::Bold, mark).cell(ink, &j.summary.name, name);
        if !narrow {
            line = line.cell(Ink::Soft, j.summary.job.short(), 10);
        }
        let ink = match j.summary.state {
            JobState::Failed => Ink::Bad,
            JobState::Succeeded => Ink::Good,
            _ => Ink::Plain,
        };
        let line = bar(line, n, shares(j), (wide / 4).clamp(8, 40));
        out.push(line.add(ink, format!(" {}", progress(j))));
    }
    if jobs.is_empty() {
        out.push(Line::default().add(Ink::Soft, " No job yet"));
    }
    out.push(Line::default());
    let titles = ["", "SLOTS", "CPU", "MEMORY", "DISK"];
    out.push(columns(wide, titles, [Ink::Soft; 5]).add(Ink::Soft, "LAST 2 MINUTES"));
    let room = high.saturating_sub(out.len() + 2);
    out.extend(nodes.iter().take(room).map(|n| machine(state, n, wide)));
    out.push(Line::default());
    out.push(Line::default().add(Ink::Soft, " ↑ ↓ choose a job   Enter follow it   q quit"));
    out
}

/// Returns the first columns of the table of machines.
fn columns<T: AsRef<str>>(wide: usize, cells: [T; 5], inks: [Ink; 5]) -> Line {
    let widths = [if wide < 100 { 14 } else { 20 }, 14, 4, 6, 4];
    let line = Line::default().add(Ink::Plain, " ");
    let cells = cells.iter().zip(inks).zip(widths);
    cells.fold(line, |line, ((text, ink), wide)| line.cell(ink, text, wide))
}

fn machine(state: &State, n: &NodeNow, wide: usize) -> Line {
    let m = &n.member;
    let none = String::new;
    if !m.alive {
        let ink = if is_missing(n) { Ink::Bad } else { Ink::Soft };
        let cells = [m.name.clone(), m.state().word().to_owned(), none(), none(), none()];
        return columns(wide, cells, [Ink::Plain, ink, ink, ink, ink]);
    }
    let busy = format!("{} of {} busy", state.past.running(m.id).len(), m.slots);
    let [cpu, memory, disk] = match &m.load {
        Some(l) => [
            percent(l.cpu.into(), 1000),
            percent(l.memory_used, l.memory),
            percent(l.disk.saturating_sub(l.disk_free), l.disk),
        ],
        None => [none(), none(), none()],
    };
    let full = if m.disk == Disk::Enough { Ink::Soft } else { Ink::Warn };
    let inks = [Ink::Plain, Ink::Soft, Ink::Soft, Ink::Soft, full];
    let queued = if m.queued > 0 { format!(" {} queued", m.queued) } else { none() };
    // The rest of the line has room for ` 9999 queued`.
    let rest = wide.saturating_sub(60).min(wide / 3).clamp(8, 60);
    let past = state.past.columns(m.id, m.slots, state.overview.at_ms, rest);
    columns(wide, [m.name.clone(), busy, cpu, memory, disk], inks)
        .add(Ink::Job(0), past)
        .add(Ink::Soft, queued)
}

fn one(state: &State, job: &JobNow, (wide, _): Size) -> Vec<Line> {
    let s = &job.summary;
    let title =
        Line::default().add(Ink::Bold, format!(" {} ", s.name)).add(Ink::Soft, s.job.short());
    let line =
        bar(Line::default().add(Ink::Plain, " "), 0, shares(job), wide.saturating_sub(2).min(80));
    let mut out = vec![title, line, Line::default().add(Ink::Plain, format!(" {}", progress(job)))];
    let warn = |text: String| Line::default().add(Ink::Warn, " ! ").add(Ink::Plain, text);
    out.extend(job.fault.iter().map(fault).chain(unwritten(job)).map(warn));
    out.push(Line::default());
    for f in &job.failures {
        out.push(failure(state.step(f.task).unwrap_or(&s.name), f));
        out.push(
            Line::default().add(Ink::Soft, format!("   filch logs {} {}", s.job.short(), f.task)),
        );
    }
    let o = &state.overview;
    let mut running: Vec<_> = o
        .nodes
        .iter()
        .flat_map(|n| state.past.running(n.member.id).iter().map(move |r| (n, r)))
        .filter(|(_, r)| r.job == s.job)
        .collect();
    running.sort_by_key(|(_, r)| r.from);
    for (n, r) in running.iter().take(RUNNING) {
        let took = span(o.at_ms.saturating_sub(r.from) / 1000 * 1000);
        let step = state.step(r.task).map_or(String::new(), |step| format!(" ({step})"));
        let task = format!("task {}{step}", r.task);
        let line = Line::default().add(Ink::Plain, " ").cell(Ink::Plain, task, 28);
        out.push(line.cell(Ink::Soft, &n.member.name, 20).add(Ink::Soft, took));
    }
    if running.len() > RUNNING {
        let more = format!(" and {} more", count((running.len() - RUNNING) as u64, "task"));
        out.push(Line::default().add(Ink::Soft, more));
    }
    out.push(Line::default());
    out.push(Line::default().add(Ink::Soft, " Esc back   q quit; the job goes on"));
    out
}

#[cfg(test)]
mod tests {
    use filch_api::{JobSummary, Overview};
    use serde_json::json;

    use super::*;
    use crate::screen::now;

    fn node(name: &str, alive: bool, disk: &str) -> serde_json::Value {
        let id = format!("{:0<64}", name.len());
        let load = json!({
            "cpu": 120, "memory_used": 4u64 << 30, "memory": 10u64 << 30, "disk_free": 1 << 20, "disk": 100 << 20,
            "disk_read": 0, "disk_written": 0, "received": 0, "sent": 0, "metrics": null,
        });
        json!({
            "id": id, "name": name, "this": false, "alive": alive, "draining": false, "slots": 4,
            "queued": 0, "load": load, "disk": disk, "rtt_us": 0, "machine": "0".repeat(32), "store": "0".repeat(32),
        })
    }

    fn job(failed: u64) -> JobNow {
        let id = format!("{failed:0<64}");
        let summary: JobSummary = serde_json::from_value(json!({
            "job": id, "name": format!("job-{failed}"), "state": "failed", "owner": {"id": id, "name": ""},
            "created_ms": 0, "priority": 0, "role": "owner", "copies": 1, "want_copies": 1,
            "counts": {"total": 9, "succeeded": 0, "failed": failed, "running": 0, "waiting": 0, "cancelled": 0, "final": 0},
        }))
        .unwrap();
        let why = FailureGroup {
            why: "exit 1".into(),
            text: String::new(),
            tail: String::new(),
            tasks: failed,
            task: 0,
            nodes: vec![],
        };
        JobNow { failures: vec![why], ..now(summary) }
    }

    fn state(overview: Overview) -> State {
        State { overview, past: Default::default(), chosen: 0, job: None, spec: None, away: false }
    }

    #[test]
    fn ill_machines_come_before_failures() {
        let mut overview: Overview = serde_json::from_value(json!({
            "at_ms": 0, "node": {"id": "0".repeat(64), "name": ""}, "jobs": [], "more": true, "lanes": [],
            "nodes": [node("attic", false, "enough"), node("laptop", true, "full")],
            "active": {"running": 1, "waiting": 40, "more": false},
        }))
        .unwrap();
        overview.jobs = (1..9).map(job).collect();
        overview.jobs[0].retried = true;
        let lines: Vec<String> =
            all(&state(overview), (80, 40)).iter().map(|line| line.plain()).collect();
        assert_eq!(lines[0], " 1 job running, 40 waiting");
        assert_eq!(lines[3], " ! attic is missing");
        assert!(lines[4].starts_with(" ! laptop: disk full, 1.0 MiB of 100.0 MiB are free"));
        assert!(lines[5].starts_with(" ! 2 tasks of job-2 failed"), "job-1 was retried: {lines:?}");
        assert_eq!(lines[8], "   and 4 more");
        let laptop = lines.iter().find(|l| l.starts_with(" laptop")).unwrap();
        assert_eq!(laptop.split_whitespace().skip(5).collect::<Vec<_>>(), ["12%", "40%", "99%"]);
    }
}
