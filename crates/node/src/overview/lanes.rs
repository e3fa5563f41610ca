//! Activity of the slots of all nodes in the last two minutes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use filch_api::{Lane, NodeNow, SlotTask, Stretch};
use filch_types::activity::Activity;
use filch_types::look::Question;
use filch_types::{JobId, NodeId};
use parking_lot::Mutex;

use crate::clock::Clock;
use crate::http::SharedApp;
use crate::tasks::live_output::{self, Line};

/// How long stretches are kept.
const KEPT_MS: u64 = 120_000;
/// Difference between two readings of a clock that shows that one of the clocks was set.
const SET_MS: u64 = 5_000;
/// Time limit for the answer of another node.
const PATIENCE: Duration = Duration::from_millis(700);
/// Maximum number of stretches that a viewer gets at a time, the latest ones.
const MOST: usize = 20_000;

/// Stretches of all nodes, with the number of the picture in which they were new.
#[derive(Default)]
pub struct Lanes {
    nodes: BTreeMap<NodeId, Past>,
}

#[derive(Default)]
struct Past {
    running: Vec<SlotTask>,
    /// By slot and start.
    ended: BTreeMap<(u16, u64), (u64, Stretch)>,
}

impl Lanes {
    /// Returns what runs, and what is newer than a picture.
    pub fn since(&self, picture: u64) -> Vec<Lane> {
        let all = self.nodes.values().flat_map(|past| past.ended.values());
        let new = all.filter(|(number, _)| *number > picture).count();
        let least = MOST / self.nodes.len().max(1);
        let lane = |(node, past): (&NodeId, &Past)| {
            let ended = past.ended.values().filter(|(number, _)| *number > picture);
            let mut ended: Vec<Stretch> = ended.map(|(_, stretch)| *stretch).collect();
            if new > MOST && ended.len() > least {
                ended.sort_unstable_by_key(|s| std::cmp::Reverse(s.to));
                ended.truncate(least);
            }
            Lane { node: *node, running: past.running.clone(), ended }
        };
        self.nodes.iter().map(lane).collect()
    }

    /// Returns the jobs of which tasks run, or ran after a time. Between two short tasks nothing runs.
    pub fn busy(&self, since: u64) -> BTreeSet<JobId> {
        let running = self.nodes.values().flat_map(|past| &past.running).map(|r| r.job);
        let ended = self.nodes.values().flat_map(|past| past.ended.values());
        running.chain(ended.filter(|(_, s)| s.to > since).map(|(_, s)| s.job)).collect()
    }

    fn add(&mut self, node: NodeId, activity: &Activity, zero: u64, picture: u64) {
        let past = self.nodes.entry(node).or_default();
        let at = |ms: u64| zero.saturating_add(ms);
        let running = activity.running.iter();
        past.running = running.map(|r| SlotTask { from: at(r.from), ..*r }).collect();
        for s in &activity.ended {
            let stretch = Stretch { from: at(s.from), to: at(s.to), ..*s };
            let key = (stretch.slot, stretch.from);
            if past.ended.get(&key).is_none_or(|(_, known)| *known != stretch) {
                past.ended.insert(key, (picture, stretch));
            }
        }
    }

    fn tidy(&mut self, nodes: &[NodeNow]) {
        let now = Clock.wall_ms();
        let kept = now.saturating_sub(KEPT_MS)..=now.saturating_add(SET_MS);
        self.nodes.retain(|id, _| nodes.iter().any(|n| n.member.id == *id));
        for node in nodes.iter().filter(|n| !n.member.alive) {
            if let Some(past) = self.nodes.get_mut(&node.member.id) {
                past.running.clear();
            }
        }
        self.nodes
            .values_mut()
            .for_each(|past| past.ended.retain(|_, (_, s)| kept.contains(&s.to)));
    }
}

/// Connections to the other nodes.
#[derive(Default)]
pub struct PeerLinks(BTreeMap<NodeId, KnownLanes>);

#[derive(Default)]
struct KnownLanes {
    line: Option<Line>,
    /// Time of the node's clock up to which everything is known here.
    since: u64,
    /// Time here at which the node's clock began.
    zero: Option<u64>,
}

impl PeerLinks {
    /// Asks all nodes that live what their slots do.
    pub async fn ask(
        &mut self,
        app: &SharedApp,
        nodes: &[NodeNow],
        lanes: &Mutex<Lanes>,
        picture: u64,
    ) {
        let living = |id: &NodeId| nodes.iter().any(|n| n.member.alive && n.member.id == *id);
        self.0.retain(|id, _| living(id));
        for n in nodes.iter().filter(|n| n.member.alive) {
            self.0.entry(n.member.id).or_default();
        }
        let me = app.net.id();
        let asked = self.0.iter_mut().map(|(id, known)| async move {
            if *id == me {
                return Some((*id, app.exec.activity(known.since), known));
            }
            let answer = tokio::time::timeout(PATIENCE, known.ask(app, *id)).await;
            match answer.ok().flatten() {
                Some(activity) => Some((*id, activity, known)),
                None => {
                    // The answer may still come, and would be taken for the next one.
                    known.line = None;
                    None
                }
            }
        });
        let answers = futures::future::join_all(asked).await;
        let now = Clock.wall_ms();
        let mut lanes = lanes.lock();
        for (id, activity, known) in answers.into_iter().flatten() {
            let began = now.saturating_sub(activity.now_ms);
            let zero = known.zero.filter(|zero| zero.abs_diff(began) < SET_MS).unwrap_or(began);
            known.zero = Some(zero);
            known.since = activity.now_ms;
            lanes.add(id, &activity, zero, picture);
        }
        lanes.tidy(nodes);
    }
}

impl KnownLanes {
    async fn ask(&mut self, app: &SharedApp, id: NodeId) -> Option<Activity> {
        if self.line.is_none() {
            self.line = app.live.line(id).await;
        }
        live_output::exchange(self.line.as_mut()?, &Question::Activity(self.since)).await.ok()?
    }
}
