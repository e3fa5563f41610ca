//! Checks if any node can run a job: whether an available node has its function, or takes tasks at
//! all.

use std::collections::BTreeSet;
use std::time::Duration;

use filch_api::{JobDetail, JobState, Member, MemberList};
use filch_client::{ClientError, Update};
use filch_types::JobId;
use filch_types::manifest::Step;
use filch_types::resources::{Candidate, unmet};
use tokio::time::Instant;

use crate::context::Context;
use crate::error::Error;
use crate::render::words::{self, tame};

/// Time after which a job without a running task is checked.
pub(crate) const LOOK: Duration = Duration::from_secs(1);

/// Time after the loss of a node at which it is checked again. A removed node hears of that when it connects anew.
const LOOK_AGAIN: Duration = Duration::from_secs(10);

/// Offer of a node that runs programs.
const COMMAND: &str = "command";

/// Fails if no node has the function: a user who waits at a terminal has probably mistyped it.
/// `filch submit` only prints a warning, because a node with the function may join later.
pub(crate) async fn check(
    cx: &Context,
    function: Option<&str>,
    attended: bool,
) -> Result<(), Error> {
    let Some(name) = function else { return Ok(()) };
    let offered = Offered::by(&cx.client.nodes().await?.nodes);
    let Some(why) = offered.and_then(|o| o.lacks(name)) else { return Ok(()) };
    if attended {
        let hint =
            "nothing was sent; `filch submit` takes a job for a function that a node brings later";
        return Err(Error::usage(why, hint));
    }
    cx.say(format_args!("filch: {why}; the job waits for a node that has it"));
    Ok(())
}

/// Returns when a job is checked again because of this update.
pub(crate) fn next_look(update: &Update) -> Option<Instant> {
    matches!(update, Update::Nodes { gone, .. } if !gone.is_empty())
        .then(|| Instant::now() + LOOK_AGAIN)
}

/// Returns the reason if no node can run the job; `None` if that is unknown.
pub(crate) async fn look(cx: &Context, job: JobId) -> Option<String> {
    let detail = cx.client.job(&job.to_string()).await.ok()?;
    wanting(cx, &detail).await.ok()?
}

/// Returns the reason if the tasks of a job need something of their nodes that no node has.
pub(crate) async fn look_at_needs(cx: &Context, job: JobId) -> Option<String> {
    let detail = cx.client.job(&job.to_string()).await.ok()?;
    let choosy = detail.spec.iter().flat_map(|spec| &spec.steps).any(Step::is_choosy);
    if choosy { wanting(cx, &detail).await.ok()? } else { None }
}

/// Returns a text about a job of which no task has started because no node can run it, or which waits because this node was removed.
pub(crate) async fn wanting(cx: &Context, job: &JobDetail) -> Result<Option<String>, ClientError> {
    // Named data are there whether or not their task runs.
    if job.summary.state != JobState::Active || job.summary.data.is_some() {
        return Ok(None);
    }
    let MemberList { nodes, strangers, .. } = cx.client.nodes().await?;
    let takes_tasks = |n: &Member| n.alive && n.load.is_none_or(|load| load.pause.is_none());
    if strangers.iter().any(|member| member.outside) && !nodes.iter().any(takes_tasks) {
        return Ok(words::strangers(&strangers));
    }
    let needs = waiting_for(job);
    if needs.is_empty() {
        return Ok(None);
    }
    let capable = nodes.iter().filter(|n| n.alive && n.slots > 0);
    let capable: Vec<_> = capable
        .map(|n| Candidate { capabilities: &n.capabilities, has: &n.has, load: n.load })
        .collect();
    let steps = job.spec.iter().flat_map(|spec| &spec.steps);
    let why = steps.into_iter().find_map(|g| unmet(&g.resources, &g.nodes, &capable));
    if let Some(why) = why {
        let job = job.summary.job.short();
        let why = words::unmet(&why);
        return Ok(Some(format!(
            "job {job} waits for a node that can run it: {why}; `filch cancel {job}` ends it"
        )));
    }
    let Some(offered) = Offered::by(&nodes) else { return Ok(None) };
    let missing = needs.into_iter().find(|need| !offered.0.contains(need));
    Ok(missing.map(|need| {
        let why = match need.split_once(':') {
            Some((_, name)) => offered.without(name),
            None if need == COMMAND => "no node here takes tasks (their `slots` are 0)".to_owned(),
            None => format!("no node here has `{}`", tame(&need, 200)),
        };
        let job = job.summary.job.short();
        format!("{why}; job {job} waits for a node that does, `filch cancel {job}` ends it")
    }))
}

/// Returns what the tasks of a job need from a node, if none of them has started.
fn waiting_for(job: &JobDetail) -> Vec<String> {
    let counts = &job.summary.counts;
    if counts.waiting < counts.total {
        return Vec::new();
    }
    let steps = job.spec.iter().flat_map(|spec| &spec.steps);
    steps.map(|g| g.program.capability()).collect()
}

/// Everything that available nodes can run: `command`, `handler:NAME`, `divisible:NAME`.
struct Offered(BTreeSet<String>);

impl Offered {
    /// Returns `None` if a node takes tasks but does not report what it can run.
    fn by(nodes: &[Member]) -> Option<Self> {
        let silent = |n: &Member| n.alive && n.slots > 0 && n.capabilities.is_empty();
        (!nodes.iter().any(silent)).then(|| Self::of(nodes))
    }

    fn of(nodes: &[Member]) -> Self {
        Self(
            nodes
                .iter()
                .filter(|n| n.alive && n.slots > 0)
                .flat_map(|n| n.capabilities.iter().cloned())
                .collect(),
        )
    }

    fn functions(&self) -> BTreeSet<&str> {
        self.0.iter().filter_map(|o| o.split_once(':')).map(|(_, name)| name).collect()
    }

    /// Returns a text if no node has this function.
    fn lacks(&self, name: &str) -> Option<String> {
        (!self.functions().contains(name)).then(|| self.without(name))
    }

    fn without(&self, name: &str) -> String {
        let known = self.functions();
        let near = known.iter().map(|k| (strsim::damerau_levenshtein(name, k), *k)).min();
        let near =
            near.filter(|(typos, _)| *typos > 0 && *typos <= name.chars().count().div_ceil(3));
        let near =
            near.map_or(String::new(), |(_, k)| format!(" (did you mean `{}`?)", tame(k, 200)));
        let known = known.into_iter().collect::<Vec<_>>().join(" ");
        let known = if known.is_empty() { "none".into() } else { tame(&known, 300) };
        format!("no node here has a function `{}`{near}; functions here: {known}", tame(name, 200))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn detail(counts: &str, program: &str) -> JobDetail {
        let node = format!(r#"{{"id":"{}","name":"a"}}"#, "ab".repeat(32));
        let job = "cd".repeat(32);
        serde_json::from_str(&format!(
            r#"{{"summary":{{"job":"{job}","name":"n","state":"active","owner":{node},"created_ms":0,"priority":0,"role":"owner",
            "counts":{counts},"copies":1,"want_copies":1}},
            "spec":{{"name":"n","steps":[{{"name":"main","tasks":"once","program":{program}}}]}},
            "steward":{node},"replicas":[],"holders":[],"running_here":0}}"#
        ))
        .unwrap()
    }
    fn counts(waiting: u64, running: u64) -> String {
        format!(
            r#"{{"total":2,"waiting":{waiting},"running":{running},"succeeded":0,"failed":0,"cancelled":0,"final":0}}"#
        )
    }

    #[test]
    fn only_jobs_that_nobody_started() {
        let function = r#"{"function":{"name":"nope"}}"#;
        assert_eq!(waiting_for(&detail(&counts(2, 0), function)), ["handler:nope"]);
        assert!(waiting_for(&detail(&counts(1, 1), function)).is_empty());
        assert_eq!(
            waiting_for(&detail(&counts(2, 0), r#"{"command":{"argv":["x"]}}"#)),
            ["command"]
        );
    }

    fn member(alive: bool, slots: u16, capabilities: &[&str]) -> Member {
        let id = "ab".repeat(32);
        serde_json::from_value(serde_json::json!({
            "id": id, "name": "a", "this": false, "alive": alive, "draining": false, "slots": slots, "capabilities": capabilities, "queued": 0,
            "rtt_us": 0, "machine": "ab".repeat(16), "store": "ab".repeat(16)
        }))
        .unwrap()
    }

    #[test]
    fn functions_of_all_nodes_that_take_tasks() {
        let nodes = [
            member(true, 2, &["command", "handler:noop", "divisible:uts"]),
            member(true, 1, &["command", "handler:resize"]),
            member(false, 1, &["handler:gone"]),
            member(true, 0, &["handler:keeper"]),
        ];
        let offered = Offered::by(&nodes).unwrap();
        assert_eq!((offered.lacks("resize"), offered.lacks("uts")), (None, None));
        let all = "functions here: noop resize uts";
        assert_eq!(
            offered.lacks("rezise"),
            Some(format!("no node here has a function `rezise` (did you mean `resize`?); {all}"))
        );
        assert_eq!(
            offered.lacks("gone"),
            Some(format!("no node here has a function `gone`; {all}"))
        );
        assert!(Offered::of(&[]).lacks("x").unwrap().ends_with("here: none"));
    }
}
