//! Phrases that several commands use.

use std::time::Duration;

pub(crate) use filch_api::count;
use filch_api::{
    Awaited, Counts, Delay, ExcludedNode, JobState, NodeFault, NodeRef, Removed, Stranger, Twins,
    Unreached, WaitsFor,
};
use filch_types::Resources;
use filch_types::resources::{Short, Unmet};
use filch_types::usage::Pause;

/// Returns the name of a node for people.
pub(crate) fn node(node: &NodeRef) -> String {
    if node.name.is_empty() { node.id.short() } else { escaped(&node.name, hides).collect() }
}

/// Returns the names of nodes as a list, each once: a machine that was set up again is a new node of the old name.
pub(crate) fn names(nodes: &[NodeRef]) -> String {
    let names: std::collections::BTreeSet<String> = nodes.iter().map(node).collect();
    Vec::from_iter(names).join(", ")
}

/// Returns a text like `3 copies (a, b, c); survives the loss of any 2`.
pub(crate) fn copies(holders: &[NodeRef]) -> String {
    let names: Vec<String> = holders.iter().map(node).collect();
    let names = names.join(", ");
    match holders.len() {
        0 => "its copies are still being made".to_owned(),
        1 => format!("1 copy, on {names} only"),
        2 => format!("2 copies ({names}); survives the loss of either"),
        n => format!("{n} copies ({names}); survives the loss of any {}", n - 1),
    }
}

/// Returns a text like `each result needs 2 copies; none yet on b (its disk is full)`.
pub(crate) fn delay(delay: &Delay) -> String {
    if !delay.uncompared.is_empty() {
        let names: Vec<_> =
            delay.uncompared.iter().map(|n| tame(&node(n), 30).to_string()).collect();
        return format!(
            "the database here was damaged, and other results may be final on {}; waiting for that up to a day (`timing.absence`), or until `filch remove` puts it out",
            names.join(", ")
        );
    }
    let missing =
        delay.missing.iter().map(|m| format!("{} ({})", tame(&node(&m.node), 30), m.why.phrase()));
    format!(
        "each result needs {}; none yet on {}",
        copies_of(delay.copies),
        missing.collect::<Vec<_>>().join(", ")
    )
}

/// Returns a text like `task 3 came back from attic (try 2 of 5): the disk is full`.
pub(crate) fn fault(t: &NodeFault) -> String {
    let (node, why) = (tame(&node(&t.node), 30), tame(&t.why, 500));
    match (t.task, t.limit) {
        (Some(task), Some(limit)) => {
            format!("task {task} came back from {node} (try {} of {limit}): {why}", t.tries)
        }
        _ => format!("tasks wait on {node}: {why}"),
    }
}

/// Returns a text like `for a free slot (2 jobs ahead)`.
pub(crate) fn waits_for(reason: &WaitsFor) -> String {
    match reason {
        WaitsFor::Slot { ahead: 0 } => "for a free slot".into(),
        WaitsFor::Slot { ahead } => format!("for a free slot ({} ahead)", count(*ahead, "job")),
        WaitsFor::Step { name, done, total } => {
            let share = done.saturating_mul(100) / total.max(&1);
            format!("for \"{}\" ({share} % done)", tame(name, 60))
        }
        WaitsFor::Job { job } => format!("for job {} to succeed", job.short()),
        WaitsFor::Limit { at_once } => {
            format!("for others to end, as at most {at_once} run at once (-j)")
        }
        WaitsFor::Offer { capability } => match capability.split_once(':') {
            Some((_, name)) => format!("for a node with the function `{}`", tame(name, 60)),
            None => "for a node that runs commands".into(),
        },
        WaitsFor::Room { needs: all, nodes } => {
            let needs = needs(all).collect::<Vec<_>>().join(" and ");
            format!("for room on {}: each needs {needs}", one_of(nodes))
        }
        WaitsFor::Node { why } => format!("for a node that can run them: {}", unmet(why)),
        WaitsFor::Delay { ms } => {
            format!("for their turn, as --delay leaves {} between two", span((*ms).into()))
        }
        WaitsFor::OtherNode => "for a free slot of another node".into(),
        WaitsFor::Disk => "for room on a disk".into(),
        WaitsFor::Input => "for an input that no node has".into(),
        WaitsFor::Steward => {
            "for a node to take over from the one that handed them out, which takes some seconds"
                .into()
        }
    }
}

/// Returns a text like `desktop, attic or 3 others`.
fn one_of(nodes: &[NodeRef]) -> String {
    let mut names: Vec<String> = nodes.iter().take(NAMED).map(|n| tame(&node(n), 30)).collect();
    names.extend(nodes.len().checked_sub(NAMED + 1).map(|n| count(n as u64 + 1, "other")));
    match names.pop() {
        None => "a node".to_owned(),
        Some(last) if names.is_empty() => last,
        Some(last) => format!("{} or {last}", names.join(", ")),
    }
}

/// Returns what is said of a node that takes no tasks.
pub(crate) fn pause(why: Pause) -> &'static str {
    match why {
        Pause::Asked => ", paused",
        Pause::InUse => ", in use",
        Pause::Battery => ", on battery",
    }
}

/// Returns a text like `the nearest one has 51 GB of memory of the 64 GB that a task needs`.
pub(crate) fn unmet(why: &Unmet) -> String {
    match why {
        Unmet::Labels(labels) => format!("none has the labels or name `{}`", tame(labels, 100)),
        Unmet::Paused => "all that could are paused or in use".to_owned(),
        Unmet::Short(Short { resource: name, needs, there: 0 }) => {
            format!("a task needs {}, and the nearest has none", resource(name, *needs))
        }
        Unmet::Short(Short { resource: name, needs, there }) => {
            let (needs, there) = (resource(name, *needs), resource(name, *there));
            let whose = if name == "memory" { " for tasks" } else { "" };
            format!("a task needs {needs}, and the nearest has {there}{whose}")
        }
    }
}

/// Returns what a task needs, if it says so.
pub(crate) fn needs(r: &Resources) -> impl Iterator<Item = String> {
    let named = r.named.iter().map(|(name, n)| (name.as_str(), u64::from(*n)));
    let known =
        [("cpus", r.cpus.into()), ("memory", r.memory), ("gpu_percent", r.gpu_percent.into())];
    let all = known.into_iter().chain(named).filter(|(_, n)| *n > 0);
    let free = (r.memory_free > 0)
        .then(|| format!("{} free at its start", resource("memory", r.memory_free)));
    let busy = (r.busy > 0).then(|| format!("at most {} % of the processors busy", r.busy / 10));
    all.map(|(name, n)| resource(name, n)).chain(free).chain(busy)
}

/// Returns a text like `4 processors`, `8.0 GB of memory` or `2 of licence`.
pub(crate) fn resource(name: &str, amount: u64) -> String {
    match name {
        "cpus" => count(amount, "processor"),
        "memory" => format!("{} of memory", gigabytes(amount)),
        "gpu_percent" if amount <= 100 => {
            format!("{} GPU", if amount == 100 { "a" } else { "a part of a" })
        }
        "gpu_percent" => format!("{} GPUs", amount / 100),
        name => format!("{amount} of {}", tame(name, 60)),
    }
}

/// Returns a size as machines are sold, like `64 GB`: in powers of 1024.
pub(crate) fn gigabytes(bytes: u64) -> String {
    let gb = bytes as f64 / f64::from(1 << 30);
    if gb < 9.95 { format!("{gb:.1} GB") } else { format!("{gb:.0} GB") }
}

/// Returns a text like `attic: python: command not found on this node; is tried again in 12s`.
pub(crate) fn excluded(u: &ExcludedNode) -> String {
    let again =
        u.again_ms.map(|ms| format!("; is tried again in {}", span(ms.div_ceil(1000) * 1000)));
    format!("{}: {}{}", tame(&node(&u.node), 30), tame(&u.why, 200), again.unwrap_or_default())
}

fn copies_of(n: u8) -> String {
    if n == 1 { "1 copy".into() } else { format!("{n} copies") }
}

/// Maximum number of nodes that are named. Of further ones only the number is printed.
const NAMED: usize = 4;

/// Returns a message about nodes that have another cluster key, or that refuse this one, if there are any.
pub(crate) fn strangers(all: &[Stranger]) -> Option<String> {
    if let Some(member) = all.iter().find(|s| s.outside) {
        let (node, place) = (member.id.short(), tame(&host(member), 80));
        return Some(format!(
            "{node} ({place}) refuses this node, which was removed from the cluster or never let in; `filch add` or `filch invite` on a member \
             lets it in"
        ));
    }
    let named = all.iter().take(NAMED).map(|s| {
        let place = if s.came { "came from" } else { "at" };
        format!("{} ({place} {}, {} ago)", s.id.short(), tame(&host(s), 80), age(s.at_ms))
    });
    let mut names = named.collect::<Vec<_>>().join(", ");
    if names.is_empty() {
        return None;
    }
    if all.len() > NAMED {
        names.push_str(&format!(" and {} more", all.len() - NAMED));
    }
    Some(format!(
        "this node and {names} have different cluster keys, so they keep each other out; if they belong together, let one in with \
         `filch add` or `filch invite`, or if your cluster shares a key, start it with that: `filch up --cluster-key FILE`"
    ))
}

/// Returns a message about nodes that run twice, if there are any.
pub(crate) fn twins(all: &[Twins]) -> Option<String> {
    let one = |t: &Twins| tame(&t.names.join(" and "), 80);
    let named = all.iter().take(NAMED).map(one).collect::<Vec<_>>().join(", ");
    (!all.is_empty()).then(|| {
        format!(
            "{named} run with one identity, because a data directory was copied, and disturb each other; end one of them, and start it with an \
             empty one: `filch down && filch up --data-dir NEW`"
        )
    })
}

/// Returns a message about addresses at which nobody was reached, if there are any.
pub(crate) fn unreached(all: &[Unreached]) -> Option<String> {
    let one = |u: &Unreached| format!("{} ({})", tame(&u.address, 80), tame(&u.why, 200));
    let named = all.iter().take(NAMED).map(one).collect::<Vec<_>>().join(", ");
    let more = all.len().saturating_sub(NAMED);
    match more {
        _ if all.is_empty() => None,
        0 => Some(format!("nobody was reached at {named}")),
        _ => Some(format!("nobody was reached at {named} and {more} more")),
    }
}

/// Returns host and port, as `192.168.1.7:7000`; without the port if nobody listens on it. Returns
/// an address of another kind unchanged.
fn host(s: &Stranger) -> String {
    let mut parts = s.address.split('/').skip(1);
    match (parts.next(), parts.next(), parts.next(), parts.next()) {
        (Some("ip4" | "ip6"), Some(host), ..) if s.came => host.to_owned(),
        (Some("ip4"), Some(host), Some(_), Some(port)) => format!("{host}:{port}"),
        _ => s.address.clone(),
    }
}

/// Time for which the removal of old jobs is reported.
const NEWS_MS: u64 = 7 * 86_400_000;

/// Returns a message about jobs that a node has removed by itself, if the last removal was not long
/// ago.
pub(crate) fn removed(removed: &Removed) -> Option<String> {
    let news = since(removed.last_ms).is_some_and(|ms| ms < NEWS_MS);
    (removed.jobs > 0 && news).then(|| {
        format!(
            "{} removed so far, the last one {} ago: finished jobs go when the disk is full, or after the time of `keep` in the configuration (30 days without it)",
            count(removed.jobs, "old job"),
            age(removed.last_ms)
        )
    })
}

/// Returns the reason why a job was cancelled, like `job 1a2b3c4d5e, which comes first, failed`.
pub(crate) fn in_vain(after: &[Awaited]) -> Option<String> {
    let end = |a: &Awaited| Some((a.job, a.end.filter(|end| *end != JobState::Succeeded)?));
    let (job, end) = after.iter().find_map(end)?;
    let how = if end == JobState::Failed { "" } else { "was " };
    Some(format!("job {}, which comes first, {how}{}", job.short(), end.word()))
}

/// Returns a text like `39 succeeded, 2 failed, 4 running, 55 waiting`. The numbers add up to all
/// tasks.
pub(crate) fn counts(c: &Counts) -> String {
    let all = [
        (c.succeeded, "succeeded"),
        (c.failed, "failed"),
        (c.running, "running"),
        (c.waiting, "waiting"),
        (c.cancelled, "cancelled"),
    ];
    let some = all.iter().filter(|(n, _)| *n > 0).map(|(n, state)| format!("{n} {state}"));
    some.collect::<Vec<_>>().join(", ")
}

/// Returns a text like `node attic is gone: its 4 tasks run elsewhere; node shed is back`.
pub(crate) fn nodes(gone: &[NodeRef], tasks: u64, back: &[NodeRef]) -> String {
    let who = |nodes: &[NodeRef]| {
        let names: Vec<String> = nodes.iter().take(NAMED).map(|n| tame(&node(n), 30)).collect();
        let names = names.join(", ");
        match nodes.len() {
            1 => format!("node {names} is"),
            n if n <= NAMED => format!("{n} nodes ({names}) are"),
            n => format!("{n} nodes ({names}, …) are"),
        }
    };
    let whose = if gone.len() == 1 { "its" } else { "their" };
    let run = match tasks {
        // Only the steward knows what they had.
        0 => "tasks, if any, run".to_owned(),
        1 => "1 task runs".to_owned(),
        n => format!("{n} tasks run"),
    };
    let left = (!gone.is_empty()).then(|| format!("{} gone: {whose} {run} elsewhere", who(gone)));
    let came = (!back.is_empty()).then(|| format!("{} back", who(back)));
    left.into_iter().chain(came).collect::<Vec<_>>().join("; ")
}

/// Returns a duration, in seconds or, below ten seconds, in milliseconds.
pub(crate) fn span(ms: u64) -> String {
    let rounded = if ms < 10_000 { ms } else { ms / 1000 * 1000 };
    humantime::format_duration(Duration::from_millis(rounded)).to_string().replace(' ', "")
}

/// Returns an amount of time with one unit, like `73 ms`, `1.2 s` or `5.0 h`.
pub(crate) fn amount(us: u64) -> String {
    let s = us as f64 / 1e6;
    match s {
        _ if us < 1_000_000 => format!("{} ms", us.div_ceil(1000)),
        _ if s < 100.0 => format!("{s:.1} s"),
        _ if s < 6000.0 => format!("{:.1} min", s / 60.0),
        _ => format!("{:.1} h", s / 3600.0),
    }
}

/// Returns a part of a whole, like `42%`; `-` if the whole is unknown.
pub(crate) fn percent(part: u64, whole: u64) -> String {
    if whole == 0 { "-".into() } else { format!("{:.0}%", part as f64 * 100.0 / whole as f64) }
}

/// Returns a number of bytes with a unit, in powers of 1024.
pub(crate) fn bytes(n: u64) -> String {
    bytesize::ByteSize(n).display().iec().to_string()
}

/// Returns the approximate time since then; `-` if that is in the future.
pub(crate) fn age(created_ms: u64) -> String {
    match since(created_ms) {
        None => "-".into(),
        Some(ms) => match ms / 1000 {
            s if s < 60 => format!("{s}s"),
            s if s < 3600 => format!("{}m", s / 60),
            s if s < 86_400 => format!("{}h{:02}m", s / 3600, s % 3600 / 60),
            s => format!("{}d", s / 86_400),
        },
    }
}

/// Returns the milliseconds since then; `None` if that is in the future.
fn since(then_ms: u64) -> Option<u64> {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let now = now.map_or(0, |d| u64::try_from(d.as_millis()).unwrap_or(u64::MAX));
    now.checked_sub(then_ms)
}

/// Returns true for characters that could hide something on a terminal: control characters, and those that turn the direction of a text.
fn hides(c: char) -> bool {
    c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Returns a text for a terminal, on which nothing is hidden: such characters are escaped, as in `a\rb`. Line feeds and tabs stay.
pub(crate) fn visible(text: &str) -> String {
    escaped(text, |c| hides(c) && c != '\n' && c != '\t').collect()
}

/// Does the same for a text that must not begin a line of its own, such as the name of a file from another node.
pub(crate) fn one_line(text: &str) -> String {
    escaped(text, hides).collect()
}

/// Does the same for a line of JSON, with the escapes of that.
pub(crate) fn visible_json(line: String) -> String {
    if !line.contains(hides) {
        return line;
    }
    line.chars().fold(String::new(), |mut all, c| {
        match hides(c) {
            true => all.push_str(&format!("\\u{:04x}", u32::from(c))),
            false => all.push(c),
        }
        all
    })
}

fn escaped(text: &str, which: fn(char) -> bool) -> impl Iterator<Item = char> {
    text.chars().flat_map(move |c| {
        let escape = which(c).then(|| c.escape_default());
        let plain = escape.is_none().then_some(c);
        escape.into_iter().flatten().chain(plain)
    })
}

/// Returns a text from other nodes for one line of a terminal: with control characters escaped and
/// not too long.
pub(crate) fn tame(text: &str, longest: usize) -> String {
    let mut out: String = escaped(text, hides).take(longest + 1).collect();
    if out.chars().count() > longest {
        out.pop();
        out.push('…');
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use filch_types::NodeId;

    #[test]
    fn phrases() {
        let n = |name: &str| NodeRef { id: NodeId([7; 32]), name: name.into() };
        assert_eq!(
            copies(&[n("a"), n("b"), n("c")]),
            "3 copies (a, b, c); survives the loss of any 2"
        );
        assert_eq!(copies(&[n("")]), "1 copy, on 0707070707 only");
        assert_eq!((count(1, "task"), count(0, "task")), ("1 task".into(), "0 tasks".into()));
        assert_eq!(
            (span(1234), span(61_999), span(0)),
            ("1s234ms".into(), "1m1s".into(), "0s".into())
        );
        assert_eq!([73_400, 99_900_000, 7_200_000_000].map(amount), ["74 ms", "99.9 s", "2.0 h"]);
        assert_eq!((percent(1, 3), percent(0, 0)), ("33%".into(), "-".into()));
        let some = Counts { total: 9, succeeded: 4, running: 2, waiting: 3, ..Counts::default() };
        assert_eq!(counts(&some), "4 succeeded, 2 running, 3 waiting");
        assert_eq!(
            nodes(&[n("attic")], 4, &[n("shed")]),
            "node attic is gone: its 4 tasks run elsewhere; node shed is back"
        );
        let six: Vec<NodeRef> = ["a", "b", "c", "d", "e", "f"].map(n).into();
        assert_eq!(
            nodes(&six, 1, &[]),
            "6 nodes (a, b, c, d, …) are gone: their 1 task runs elsewhere"
        );
        let missing =
            vec![filch_api::MissingCopy { node: n("b"), why: filch_api::Missing::DiskFull }];
        let text = delay(&Delay { copies: 2, missing, uncompared: Vec::new() });
        assert_eq!(text, "each result needs 2 copies; none yet on b (its disk is full)");
        let why = "python: command not found on this node".to_owned();
        let lacks = ExcludedNode { node: n("attic"), why, again_ms: Some(11_200) };
        assert_eq!(
            excluded(&lacks),
            "attic: python: command not found on this node; is tried again in 12s"
        );
        let stranger = |came, address: &str| Stranger {
            id: NodeId([7; 32]),
            address: address.into(),
            came,
            outside: false,
            at_ms: 0,
        };
        assert_eq!(strangers(&[]), None);
        let two =
            [stranger(true, "/ip4/10.0.0.7/tcp/50123"), stranger(false, "/ip4/10.0.0.8/tcp/7000")];
        let text = strangers(&two).unwrap();
        assert!(text.starts_with("this node and 0707070707 (came from 10.0.0.7, "), "{text}");
        assert!(
            text.contains(" ago), 0707070707 (at 10.0.0.8:7000, ")
                && text.contains("--cluster-key FILE"),
            "{text}"
        );
        assert!(strangers(&vec![stranger(true, "/x"); 9]).unwrap().contains(" and 5 more have"));
        let keeps_out = Stranger { outside: true, ..stranger(false, "/ip4/10.0.0.8/tcp/7000") };
        assert!(strangers(&[keeps_out]).unwrap().contains("refuses this node"));
        assert_eq!(tame("a\x1b[31m\n", 20), r"a\u{1b}[31m\n");
        assert_eq!(visible("a\rb\n"), "a\\rb\n");
        assert_eq!(tame("gpj.\u{202e}exe", 20), r"gpj.\u{202e}exe");
        assert_eq!(tame("abcdef", 3), "abc…");
    }
}
