//! Conversion of a scenario file and a seed into the options of a run.

use std::ops::Range;

use filch_types::limits;
use filch_types::time::Span;
use toml::Spanned;

use super::error::Invalid;
use super::file::{Cluster, File, Network, NodeGroup, Protocol};
use super::units::{MAX_NODES, Time, Who};
use super::{faults, jobs};
use crate::fault::Planned;
use crate::options::{Checks, LinkOptions, NodeOptions, Options, Profile};
use crate::rng::Dice;

/// State shared by the parts of a build.
pub(super) struct Builder<'a> {
    pub source: &'a str,
    pub nodes: usize,
    /// Time limit of the run.
    pub limit: u64,
    pub dice: Dice,
}

/// Returns a time in the notation of scenario files.
pub(super) fn written(us: u64) -> String {
    humantime::format_duration(std::time::Duration::from_micros(us)).to_string().replace(' ', "")
}

impl Builder<'_> {
    pub fn no<T>(&self, span: Range<usize>, text: impl Into<String>) -> Result<T, Invalid> {
        Err(Invalid::at(self.source, Some(span), text))
    }
    /// Refuses events after the end of the run, which would have no effect.
    pub fn in_time(&self, at: u64, span: Range<usize>, what: &str) -> Result<(), Invalid> {
        if at < self.limit {
            return Ok(());
        }
        let text =
            format!("{what} after {}, but the run ends after {}", written(at), written(self.limit));
        let hint = format!(
            "set `limit` at the top of the file to more than \"{}\" (the default is \"1h\")",
            written(at)
        );
        Err(Invalid::at(self.source, Some(span), text).hint(hint))
    }
    /// Returns the nodes that are meant. `"any"` is drawn.
    pub fn these(&mut self, who: &Spanned<Who>) -> Result<Vec<usize>, Invalid> {
        match who.get_ref() {
            Who::Any => Ok(vec![self.dice.below(self.nodes as u64) as usize]),
            Who::These(nodes) => match nodes.iter().find(|n| **n >= self.nodes) {
                Some(n) => {
                    let last = self.nodes - 1;
                    self.no(
                        who.span(),
                        format!(
                            "there is no node {n}: the {} nodes have the numbers 0 to {last}",
                            self.nodes
                        ),
                    )
                }
                None => Ok(nodes.clone()),
            },
        }
    }
    pub fn one(&mut self, who: &Spanned<Who>) -> Result<usize, Invalid> {
        match self.these(who)?[..] {
            [one] => Ok(one),
            _ => self.no(who.span(), "expected one node"),
        }
    }
    pub fn within<T: PartialOrd + Copy + std::fmt::Display>(
        &self,
        value: &Option<Spanned<T>>,
        lo: T,
        hi: T,
        default: T,
    ) -> Result<T, Invalid> {
        let Some(value) = value else { return Ok(default) };
        self.inside(value, lo, hi)
    }
    pub fn inside<T: PartialOrd + Copy + std::fmt::Display>(
        &self,
        value: &Spanned<T>,
        lo: T,
        hi: T,
    ) -> Result<T, Invalid> {
        let v = *value.get_ref();
        if v >= lo && v <= hi {
            Ok(v)
        } else {
            self.no(value.span(), format!("{v} is not between {lo} and {hi}"))
        }
    }
}

/// Returns the options of a run of this file.
pub(super) fn options(
    source: &str,
    file: &File,
    seed: u64,
    nodes: Option<usize>,
) -> Result<Options, Invalid> {
    let mut b =
        Builder { source, nodes: 0, limit: file.limit(), dice: Dice::stream(seed, "scenario") };
    let nodes = cluster(&mut b, &file.cluster, nodes)?;
    b.nodes = nodes.len();
    let mut o = Options::calm(seed, 0, 1);
    o.nodes = nodes;
    if let Some(peers) = &file.cluster.peers {
        o.overlay = Some(b.inside(peers, 2, 1_024)?);
        // All scenarios have run with these checks on a thousand nodes (at twice the cost), but not
        // yet on ten thousand.
        o.checks = Checks::Cheap;
    }
    network(&file.network, &mut o.link);
    o.disk.commit_us = file.disk.commit.map_or(o.disk.commit_us, |t| t.0);
    protocol(&b, &file.protocol, &mut o)?;
    for job in &file.jobs {
        jobs::plan(&mut b, job, &mut o.jobs)?;
    }
    if !o.jobs.is_empty() && !o.nodes.iter().any(|n| n.able && n.slots > 0) {
        let place = file.cluster.slots.as_ref().map_or(file.cluster.nodes.span(), Spanned::span);
        return b.no(
            place,
            "no node can run tasks: at least one needs `slots` above 0 and `able = true`",
        );
    }
    o.faults = faults::all(&mut b, file)?;
    o.faults_until = o.faults.iter().map(|p: &Planned| p.at).max().unwrap_or(0);
    let lossy = o.link.loss_ppm > 0
        || o.link.dup_ppm > 0
        || o.link.spike_ppm > 0
        || o.link.unreachable_ppm > 0;
    let harm = lossy || !o.faults.is_empty() || o.jobs.iter().any(|j| j.work.flaky_ppm > 0);
    o.profile = if harm { Profile::Swarm } else { Profile::FaultFree };
    if let Some(times) = &file.expect.slowdown {
        b.inside(times, 1.0, 1e6)?;
    }
    // Other impossible values, without a place in the file.
    o.check().map_err(|text| Invalid::at(source, None, text))?;
    Ok(o)
}

fn cluster(
    b: &mut Builder<'_>,
    c: &Cluster,
    nodes: Option<usize>,
) -> Result<Vec<NodeOptions>, Invalid> {
    let count = match nodes {
        Some(n) => n,
        None => b.inside(&c.nodes, 0, MAX_NODES)?,
    };
    let slots = b.within(&c.slots, 0, 1_024, 1)?;
    let mut all = Options::calm(0, count, slots).nodes;
    for group in &c.groups {
        let more = b.inside(&group.nodes, 1, MAX_NODES)?;
        for _ in 0..more {
            all.push(node(b, group, slots)?);
        }
        if all.len() > MAX_NODES {
            return b.no(group.nodes.span(), format!("more than {MAX_NODES} nodes in all"));
        }
    }
    if all.is_empty() {
        return b.no(c.nodes.span(), "a cluster has at least one node");
    }
    for (n, node) in all.iter_mut().enumerate() {
        node.machine = n as u32;
        // The nodes of a real cluster do not all start within a microsecond.
        if node.start_us == 0 {
            node.start_us = b.dice.below(20_000);
        }
    }
    Ok(all)
}

fn node(b: &mut Builder<'_>, g: &NodeGroup, slots: u16) -> Result<NodeOptions, Invalid> {
    let mut node = Options::calm(0, 1, b.within(&g.slots, 0, 1_024, slots)?).nodes.remove(0);
    node.speed_pct = (b.within(&g.speed, 0.01, 100.0, 1.0)? * 100.0).round() as u32;
    node.able = g.able.unwrap_or(true);
    if let Some(joins) = g.joins {
        node.start_us = b.dice.between(joins.0.0, joins.1.0);
    }
    Ok(node)
}

fn network(n: &Network, link: &mut LinkOptions) {
    let set = |to: &mut u64, from: Option<Time>| *to = from.map_or(*to, |t| t.0);
    let part = |from: Option<super::units::Share>| from.map_or(0, |s| s.0);
    if let Some(latency) = n.latency {
        (link.near_us, link.far_us) = (latency.0.0, latency.1.0);
        link.jitter_us = link.near_us / 10;
    }
    set(&mut link.jitter_us, n.jitter);
    set(&mut link.spike_us, n.spike);
    link.spike_ppm = part(n.spikes);
    link.loss_ppm = part(n.loss);
    link.dup_ppm = part(n.duplicates);
    link.unreachable_ppm = part(n.unreachable);
    link.gossip_loss_ppm = part(n.gossip_loss);
    link.blob_bytes_per_s = n.bandwidth.map_or(link.blob_bytes_per_s, |rate| rate.0);
}

fn protocol(b: &Builder<'_>, p: &Protocol, o: &mut Options) -> Result<(), Invalid> {
    o.result_copies = b.within(&p.result_copies, 1, limits::MAX_REPLICAS as u8, o.result_copies)?;
    if let Some(t) = &p.repair {
        if t.get_ref().0 < 1_000 {
            return b.no(t.span(), "a time limit of less than 1ms");
        }
        o.timing.repair = Span(t.get_ref().0);
    }
    Ok(())
}
