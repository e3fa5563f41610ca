//! Picture of the whole cluster, for the page, `filch top` and `filch watch`. It is made only while
//! somebody looks, once for all who do.

mod jobs;
mod lanes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use filch_api::{ActiveJobs, Member, NodeNow, Overview};
use filch_core::Event;
use filch_types::NodeId;
use parking_lot::Mutex;
use tokio::sync::broadcast::Receiver;
use tokio::sync::watch;
use tokio::time::Instant;

use self::jobs::Jobs;
use self::lanes::{Lanes, PeerLinks};
use crate::clock::Clock;
use crate::events::Happening;
use crate::http::{SharedApp, node::members};

/// Time between two pictures while something runs.
const BUSY: Duration = Duration::from_secs(1);
/// Time between two pictures while nothing happens.
const IDLE: Duration = Duration::from_secs(5);
/// Shortest time between two pictures.
const PACE: Duration = Duration::from_millis(200);
/// Time in milliseconds for which a job counts as running after the end of a task.
const RECENT: u64 = 2000;

/// Latest picture, with its number. The stretches of slots are in [`Lanes`].
type Picture = Option<(u64, Arc<Overview>)>;

/// Makes pictures for all who look.
#[derive(Default)]
pub struct Overviews {
    open: Mutex<Option<watch::Sender<Picture>>>,
    lanes: Arc<Mutex<Lanes>>,
}

pub struct Viewer {
    pictures: watch::Receiver<Picture>,
    lanes: Arc<Mutex<Lanes>>,
    /// Number of the last picture that was returned.
    seen: u64,
}

impl Overviews {
    pub fn look(&self, app: &SharedApp) -> Viewer {
        let mut open = self.open.lock();
        let pictures = match &*open {
            Some(to) => to.subscribe(),
            None => {
                let (to, pictures) = watch::channel(None);
                *open = Some(to.clone());
                *self.lanes.lock() = Lanes::default();
                let (app, ending) = (app.clone(), app.ending.clone());
                tokio::spawn(async move { ending.run_until_cancelled(draw(app, to)).await });
                pictures
            }
        };
        Viewer { pictures, lanes: self.lanes.clone(), seen: 0 }
    }

    /// Ends the work if nobody looks any more.
    fn rest(&self, to: &watch::Sender<Picture>) -> bool {
        let mut open = self.open.lock();
        let over = to.receiver_count() == 0;
        if over {
            *open = None;
        }
        over
    }
}

impl Viewer {
    /// Returns the next picture, with the stretches that are new since the last one; `None` when the
    /// node ends.
    pub async fn next(&mut self) -> Option<Overview> {
        loop {
            let latest = self.pictures.borrow_and_update().clone();
            if let Some((number, picture)) = latest.filter(|(number, _)| *number > self.seen) {
                let lanes = self.lanes.lock().since(self.seen);
                self.seen = number;
                return Some(Overview { lanes, ..(*picture).clone() });
            }
            self.pictures.changed().await.ok()?;
        }
    }
}

/// Makes pictures until nobody looks.
async fn draw(app: SharedApp, to: watch::Sender<Picture>) {
    let mut events = app.events.watch();
    let (mut lines, mut jobs) = (PeerLinks::default(), Jobs::default());
    let mut lost: BTreeMap<NodeId, Option<u64>> = BTreeMap::new();
    for number in 1.. {
        let begun = Instant::now();
        let Ok(list) = members(&app).await else { return };
        let nodes = list.nodes.into_iter().map(|n| with_loss(n, &mut lost, number == 1)).collect();
        let mut picture = Overview {
            at_ms: Clock.wall_ms(),
            node: app.names.one(app.net.id()).await,
            nodes,
            jobs: Vec::new(),
            more: false,
            active: ActiveJobs::default(),
            lanes: Vec::new(),
        };
        lines.ask(&app, &picture.nodes, &app.overviews.lanes, number).await;
        let busy = app.overviews.lanes.lock().busy(Clock.wall_ms().saturating_sub(RECENT));
        let shown = jobs.look(&app, &busy).await;
        (picture.jobs, picture.active, picture.more) = (shown.jobs, shown.active, shown.more);
        picture.at_ms = Clock.wall_ms();
        let busy = picture.jobs.iter().any(|j| !j.summary.state.is_over())
            || picture.nodes.iter().any(|n| n.member.alive && n.member.running > 0);
        to.send_replace(Some((number, Arc::new(picture))));
        if app.overviews.rest(&to) {
            return;
        }
        wait(&mut events, &mut jobs, begun, if busy { BUSY } else { IDLE }).await;
    }
}

/// Notes since when a member cannot be reached.
fn with_loss(member: Member, lost: &mut BTreeMap<NodeId, Option<u64>>, first: bool) -> NodeNow {
    if member.alive {
        lost.remove(&member.id);
        return NodeNow { member, lost_ms: None };
    }
    // It is not known when it was lost if that was before anybody looked.
    let since = (!first).then(|| Clock.wall_ms());
    let lost_ms = *lost.entry(member.id).or_insert(since);
    NodeNow { member, lost_ms }
}

/// Waits until the next picture is due: after `pause`, or soon after something changed that people
/// wait for.
async fn wait(
    events: &mut Receiver<(u64, Happening)>,
    jobs: &mut Jobs,
    begun: Instant,
    pause: Duration,
) {
    let (mut until, news) = (begun + pause, jobs.news.clone());
    loop {
        let event = tokio::select! {
            () = tokio::time::sleep_until(until) => break,
            () = news.notified() => None,
            event = events.recv() => Some(event),
        };
        match event {
            None | Some(Ok((_, Happening::Core(Event::Copies(..))))) => {}
            Some(Ok((
                _,
                Happening::Core(
                    Event::JobKnown(_)
                    | Event::State(..)
                    | Event::PeerLost(_)
                    | Event::PeerJoined(_),
                ),
            ))) => jobs.stale(),
            Some(Ok(_)) => continue,
            Some(Err(_)) => {
                tokio::time::sleep_until(until).await;
                return;
            }
        }
        until = until.min((begun + PACE).max(Instant::now()));
    }
    tokio::time::sleep_until(begun + PACE).await;
}
