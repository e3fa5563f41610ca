//! Requests about who belongs to the cluster.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use data_encoding::HEXLOWER;
use filch_api::{
    Admissions, AdmitAnswer, AdmitRequest, Admitted, Code, ExpelRequest, Expelled, NodeRef, routes,
};
use filch_core::Input;
use filch_net::{Certificate, Command, Refused, Rights, Standing};
use filch_types::NodeId;
use filch_types::jobs::{Kept, MAX_LISTED, Wanted};
use filch_types::manifest::NamedData;

use super::find::find;
use super::problem::{Fail, fail};
use super::{App, SharedApp, input};
use crate::clock::Clock;
use crate::store::data_dir;

/// Time between two attempts to write the certificates.
const AGAIN: Duration = Duration::from_secs(5);
/// Time for which a removal waits to hear what only that machine keeps, and the most that it names of that.
const ASKING: Duration = Duration::from_secs(10);
const NAMED: usize = 10;

/// Writes the certificates into the data directory. Says so in the log if that fails.
async fn keep(app: &SharedApp) -> Result<(), String> {
    let app = app.clone();
    let save = move || {
        let write = |all: &[u8]| data_dir::keep_members(&app.config.data_dir, &app.key, all);
        app.net.members().save(write).map_err(|e| e.to_string())
    };
    let kept = tokio::task::spawn_blocking(save).await.unwrap_or_else(|e| Err(e.to_string()));
    kept.inspect_err(|e| tracing::warn!(%e, "who belongs to the cluster cannot be written down"))
}

/// Writes the certificates, and if that fails, again and again and once more when the node ends: after a restart, a node that was removed would be a member here.
pub async fn keep_at_last(app: SharedApp) {
    let mut one = None;
    loop {
        let is_last = app.ending.is_cancelled();
        if keep(&app).await.is_ok() {
            return;
        }
        one = one.or_else(|| app.keeping_members.try_lock().ok());
        if one.is_none() || is_last {
            return;
        }
        let _ = tokio::time::timeout(AGAIN, app.ending.cancelled()).await;
    }
}

fn refused(e: Refused) -> Fail {
    let hint = match e {
        Refused::Open => {
            "to shut somebody out, cancel their jobs, make a new key with `filch keygen` and start all other nodes with it"
        }
        Refused::NoRight => "ask on a machine that `filch members` lists as one that may",
        Refused::Removed => "update filch there, or remove its data directory, and let it in again",
        Refused::TooMany => "start a new cluster",
    };
    fail(Code::Refused, e).hint(hint)
}

/// Returns the names that nodes have now, as `filch nodes` shows them. Certificates have those of the day when they were made.
async fn current_names(app: &App) -> Result<HashMap<NodeId, String>, Fail> {
    Ok(app.missing.members(app).await?.into_iter().map(|p| (p.id, p.name)).collect())
}

fn is_member(app: &App, node: NodeId) -> bool {
    app.net.members().rights(node).is_some_and(|rights| rights.include(Rights::MEMBER))
}

/// Tells the core which nodes were members and are none any more.
pub fn tell_core(app: &App) {
    let all = app.net.members().all().into_iter().flatten();
    let all = all.filter(|c| c.rights == Rights::NONE).map(|c| c.node).collect();
    app.inbox.push(Input::PutOut { all, removed: app.net.members().removed() });
}

/// `GET /v1/members`.
pub async fn list(State(app): State<SharedApp>) -> Result<Json<Admissions>, Fail> {
    let Some(all) = app.net.members().all() else {
        return Ok(Json(Admissions { open: true, ..Admissions::default() }));
    };
    let mut names: HashMap<NodeId, String> = all.iter().map(|c| (c.node, c.name.clone())).collect();
    names.extend(current_names(&app).await?);
    let now = Clock.wall_ms();
    let there: HashMap<NodeId, bool> =
        app.missing.members(&app).await?.into_iter().map(|p| (p.id, p.alive)).collect();
    let seen = |id: &NodeId| match there.get(id) {
        _ if *id == app.net.id() => Some(now),
        Some(true) => Some(now),
        _ => app.missing.since(id).map(|at| app.passed.wall_ms(at)),
    };
    let removals = all.iter().filter(|c| c.is_removed).count() as u64;
    let inside = all.into_iter().filter(|c| is_member(&app, c.node));
    let mut members: Vec<Admitted> = inside
        .map(|c| Admitted {
            id: c.node,
            since_ms: c.since_ms,
            by: NodeRef { id: c.by, name: names.get(&c.by).cloned().unwrap_or_default() },
            invites: c.rights.include(Rights::INVITE),
            seen_ms: seen(&c.node),
            name: names.get(&c.node).cloned().unwrap_or(c.name),
        })
        .collect();
    members.sort_by(|a, b| (a.since_ms, &a.name).cmp(&(b.since_ms, &b.name)));
    let called = |id| NodeRef { id, name: names.get(&id).cloned().unwrap_or_default() };
    let dissenters = app.net.members().dissenters().into_iter().map(called).collect();
    Ok(Json(Admissions { open: false, removals, members, dissenters }))
}

/// `POST /v1/members`.
pub async fn admit(State(app): State<SharedApp>, body: Body) -> Result<Json<AdmitAnswer>, Fail> {
    let request: AdmitRequest = input::json(body).await?;
    let (members, now) = (app.net.members(), Clock.wall_ms());
    let wanted = if request.invites { Rights::INVITE } else { Rights::MEMBER };
    let known = members.rights(request.id).filter(|rights| *rights != Rights::NONE);
    let removed = members.removed();
    let is_known = |id: &&NodeId| removed.contains(id) || is_member(&app, **id);
    let nearest = [&request.id].into_iter().chain(&request.hosts).find(is_known);
    let is_removed = nearest.is_some_and(|id| removed.contains(id));
    let anew = request.anew.filter(|id| is_removed && members.rights(*id).is_none());
    // The rights of a member stay as they are. It gets a certificate all the same, for others may not believe those that it has.
    match members.decide(anew.unwrap_or(request.id), &request.name, known.unwrap_or(wanted), now) {
        Ok(news) => {
            // After a restart, it would be a member that nobody lists, and that cannot be removed.
            if let Some(why) = decided(&app, news).await? {
                let why = format_args!(
                    "it gets no key, for the new member cannot be written down: {why}"
                );
                return Err(
                    fail(Code::Refused, why).hint("make room or mend the disk, and try again")
                );
            }
        }
        Err(_) if known.is_some() => {}
        Err(e) => return Err(refused(e)),
    }
    let certificates = members.to_bytes().map(|bytes| HEXLOWER.encode(&bytes));
    Ok(Json(AdmitAnswer { certificates, new: known.is_none(), anew: anew.is_some() }))
}

/// `POST /v1/members/remove`.
pub async fn remove(State(app): State<SharedApp>, body: Body) -> Result<Json<Expelled>, Fail> {
    let request: ExpelRequest = input::json(body).await?;
    let members = app.net.members();
    let all = members.all().ok_or_else(|| refused(Refused::Open))?;
    let by_id = request.node.len() >= routes::MIN_PREFIX;
    let (mut names, mut meant) = (current_names(&app).await?, all.clone());
    names.insert(app.net.id(), app.config.name.clone());
    let called = |c: &Standing| {
        let name = names.get(&c.node).unwrap_or(&c.name).clone();
        NodeRef { id: c.node, name }
    };
    // A member may call itself by the id of another one.
    if let Some(at) = meant.iter().position(|c| c.node.to_string() == request.node) {
        meant = vec![meant.swap_remove(at)];
    }
    // Who has stolen a machine can give it another name, and its old one to another machine.
    let was_called = |c: &&Standing| c.name == request.node && is_member(&app, c.node);
    let let_in: Vec<NodeRef> = meant.iter().filter(was_called).map(called).collect();
    if let_in.iter().any(|member| member.name != request.node) {
        let all = let_in.iter().map(|m| format!("{} calls itself `{}` now", m.id.short(), m.name));
        let why = format_args!(
            "of those let in as `{}`, {}",
            request.node,
            all.collect::<Vec<_>>().join(", ")
        );
        let hint =
            "give the id; `filch members` shows who let each one in, and with --json all ids";
        return Err(fail(Code::Refused, why).hint(hint));
    }
    meant.retain(|c| {
        called(c).name == request.node || by_id && c.node.to_string().starts_with(&request.node)
    });
    let inside: Vec<String> =
        meant.iter().filter(|c| is_member(&app, c.node)).map(|c| c.node.to_string()).collect();
    if inside.len() > 1 {
        let why = format_args!("`{}` are {} members", request.node, inside.len());
        return Err(fail(Code::Refused, why).hint(format!("say which: {}", inside.join(" or "))));
    }
    // A machine that has come back has the name of its earlier node.
    meant.retain(|c| inside.is_empty() || c.rights != Rights::NONE);
    if meant.iter().any(|c| c.node == app.net.id()) {
        let why = format_args!("`{}` is this machine", request.node);
        return Err(fail(Code::Refused, why).hint("remove it on another member"));
    }
    let _turn = app.removing.lock().await;
    let mut done = Expelled { nodes: Vec::new(), let_in: Vec::new(), unasked: false };
    if let Some(going) = meant.iter().find(|c| !request.force && is_member(&app, c.node)) {
        match tokio::time::timeout(ASKING, last_copies(&app, going.node)).await {
            Ok(Some(jobs)) if jobs.is_empty() => {}
            Ok(Some(jobs)) => return Err(would_lose(&jobs)),
            Ok(None) => done.unasked = true,
            Err(_) => {
                let why = "it is still a member, for it is not known yet what only it keeps";
                return Err(fail(Code::Refused, why).hint("try again; --force puts it out now"));
            }
        }
    }
    for member in meant {
        // Also if it is out already: some may not know that, or not believe the other member who has removed it.
        let news = members.decide(member.node, &member.name, Rights::NONE, Clock.wall_ms());
        let news = news.map_err(refused)?;
        let stay: HashSet<NodeId> = members.guests(member.node).into_iter().collect();
        done.nodes.push(called(&member));
        done.let_in.extend(all.iter().filter(|c| stay.contains(&c.node)).map(called));
        if let Some(why) = decided(&app, news).await? {
            let why = format_args!("it is out, but this machine cannot write that down: {why}");
            let hint = "the node goes on trying: make room or mend its disk, and repeat this command before the node ends";
            return Err(fail(Code::Refused, why).hint(hint));
        }
    }
    Ok(Json(done))
}

/// Returns named data and finished jobs that a node has, and no other member that is there. `None` if it is not there itself.
async fn last_copies(app: &App, node: NodeId) -> Option<Vec<Kept>> {
    let is_there = move |n: &filch_core::Node| n.peers().iter().any(|p| p.id == node && p.alive);
    app.driver.read(is_there).await.ok().filter(|there| *there)?;
    let mut all = Vec::new();
    for data in [true, false] {
        let mut wanted = Wanted { data, ..Wanted::list(None, None, MAX_LISTED as u16) };
        while all.len() <= NAMED {
            let found = find(app, wanted).await.ok().filter(|found| !found.away.contains(&node));
            let Some(found) = found else { return Some(all).filter(|all| !all.is_empty()) };
            all.extend(
                found
                    .jobs
                    .into_iter()
                    .filter(|job| found.only_at.contains(&(job.summary.job, node))),
            );
            wanted.after = found.next;
            if found.next.is_none() {
                break;
            }
        }
    }
    Some(all)
}

/// Returns the refusal of a removal that would take these last copies along.
fn would_lose(jobs: &[Kept]) -> Fail {
    let name = |job: &Kept| match job.data.as_ref().filter(|data| NamedData::is_name(&data.name)) {
        Some(data) => format!("data {}@{}", data.name, data.version),
        None => format!("job {}", job.summary.job.short()),
    };
    let names = Vec::from_iter(jobs.iter().take(NAMED).map(name)).join(", ");
    let more = if jobs.len() > NAMED { ", and more" } else { "" };
    fail(
        Code::Refused,
        format_args!("it is still a member, for no other one that is there has {names}{more}"),
    )
    .hint("wait for copies that are being made, or fetch what you need; --force puts it out now")
}

/// Tells the others of a decision, and keeps it. It holds also if it cannot be written now: then that error is returned as the value.
async fn decided(app: &SharedApp, news: Vec<Certificate>) -> Result<Option<String>, Fail> {
    let told = app.net.command(Command::Certified(news));
    tell_core(app);
    let unwritten = keep(app).await.err();
    if unwritten.is_some() {
        tokio::spawn(keep_at_last(app.clone()));
    }
    told.map_err(|_| fail(Code::Refused, "the node is busy").hint("try again in a moment"))?;
    Ok(unwritten)
}
