//! Resources: what a task needs of its node while it runs, and what a node has.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::usage::Load;

/// Amounts of resources.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields)]
pub struct Resources {
    /// Number of processors. Each takes a slot. A task for which this is 0 needs one.
    pub cpus: u16,
    /// Bytes of memory. 0 if a task does not say what it needs.
    pub memory: u64,
    /// Bytes of memory that must be free when a task starts, which may then take more.
    pub memory_free: u64,
    /// Share of the processors in thousandths that may be busy when a task starts; 0 if that does not matter.
    pub busy: u16,
    /// Hundredths of GPUs: 50 is half of one, 200 are two.
    pub gpu_percent: u32,
    /// Other resources by name, such as licences.
    pub named: BTreeMap<String, u32>,
}

/// A resource of which there is not enough.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct Short {
    /// `cpus`, `memory`, `gpu_percent` or the name of another resource.
    pub resource: String,
    /// Amount that a task needs.
    pub needs: u64,
    /// Amount that there is.
    pub there: u64,
}

/// Nodes on which tasks may run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields)]
pub struct Nodes {
    /// Labels or names of nodes, all of which a node must have; `a,b` stands for either.
    pub on: Vec<String>,
    /// Labels or names that a node must not have.
    pub not_on: Vec<String>,
}

/// Returns whether a node with these capabilities, labels and names has what is wanted: `a,b` stands for either.
pub fn has(capabilities: &[String], wanted: &str) -> bool {
    wanted.split(',').chain([wanted]).any(|one| capabilities.iter().any(|offer| offer == one))
}

impl Nodes {
    /// Returns whether tasks may run on a node with these capabilities, labels and names.
    pub fn allow(&self, capabilities: &[String]) -> bool {
        self.on.iter().all(|on| has(capabilities, on))
            && !self.not_on.iter().any(|not| has(capabilities, not))
    }
}

impl fmt::Display for Nodes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let not = self.not_on.iter().map(|label| format!("not {label}"));
        f.write_str(&self.on.iter().cloned().chain(not).collect::<Vec<_>>().join(", "))
    }
}

/// A node that takes tasks, as far as that matters for their needs.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a> {
    /// Everything by which jobs choose nodes.
    pub capabilities: &'a [String],
    /// Everything that the node has for its tasks.
    pub has: &'a Resources,
    /// Load of its machine, if that is known.
    pub load: Option<Load>,
}

/// Reason why no node can run some tasks now, whatever ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum Unmet {
    /// No node has these labels.
    Labels(String),
    /// Every node has too little of something. This is what the nearest one lacks.
    Short(Short),
    /// All nodes that could are paused, or in use by their owners.
    Paused,
}

/// Returns why none of these nodes can run tasks with such needs, if that is so.
pub fn unmet(needs: &Resources, nodes: &Nodes, all: &[Candidate<'_>]) -> Option<Unmet> {
    let allowed = || all.iter().filter(|c| nodes.allow(c.capabilities));
    if !all.is_empty() && allowed().next().is_none() {
        return Some(Unmet::Labels(nodes.to_string()));
    }
    let mut nearest: Option<(usize, Short)> = None;
    let mut paused = false;
    for node in allowed() {
        // What other programs of a machine use is not there for tasks.
        let others = node.load.map_or(0, |l| l.memory_used.saturating_sub(l.memory_of_tasks));
        let left = Resources { memory: node.has.memory.saturating_sub(others), ..node.has.clone() };
        let short: Vec<Short> = needs.all_short_of(&left).collect();
        let Some(first) = short.first().cloned() else {
            if node.load.is_none_or(|l| l.pause.is_none()) {
                return None;
            }
            paused = true;
            continue;
        };
        let nearer = |(n, s): &(usize, Short)| {
            short.len() < *n || (short.len() == *n && first.there > s.there)
        };
        if nearest.as_ref().is_none_or(nearer) {
            nearest = Some((short.len(), first));
        }
    }
    if paused { Some(Unmet::Paused) } else { nearest.map(|(_, short)| Unmet::Short(short)) }
}

impl Resources {
    /// Returns whether these are the needs of a task that says nothing: one processor.
    pub fn is_plain(&self) -> bool {
        let free = self.memory_free == 0 && self.busy == 0;
        self.cpus <= 1 && self.memory == 0 && free && self.gpu_percent == 0 && self.named.is_empty()
    }

    /// Returns the first resource of which a task with these needs finds too little, the scarcest kind first.
    pub fn short_of(&self, there: &Resources) -> Option<Short> {
        self.all_short_of(there).next()
    }

    /// Returns all of them.
    pub fn all_short_of(&self, there: &Resources) -> impl Iterator<Item = Short> {
        let named = self.named.iter().map(|(name, n)| {
            let has = there.named.get(name).copied().unwrap_or_default();
            (name.as_str(), u64::from(*n), u64::from(has))
        });
        let gpus = ("gpu_percent", self.gpu_percent.into(), there.gpu_percent.into());
        let memory = ("memory", self.memory.max(self.memory_free), there.memory);
        let cpus = ("cpus", self.cpus.max(1).into(), there.cpus.into());
        let all = named.chain([gpus, memory, cpus]);
        all.filter(|(_, needs, has)| needs > has).map(|(name, needs, there)| Short {
            resource: name.to_owned(),
            needs,
            there,
        })
    }

    /// Returns how many tasks with these needs fit into these amounts at once.
    pub fn times_in(&self, there: &Resources) -> u64 {
        let named = self.named.iter().map(|(name, n)| {
            (u64::from(*n), there.named.get(name).copied().unwrap_or_default().into())
        });
        let gpus = (self.gpu_percent.into(), there.gpu_percent.into());
        let cpus = (self.cpus.max(1).into(), there.cpus.into());
        let all = named.chain([gpus, cpus, (self.memory, there.memory)]);
        all.filter(|(needs, _)| *needs > 0).map(|(needs, there)| there / needs).min().unwrap_or(0)
    }

    /// Takes the needs of a task out of these amounts.
    pub fn take(&mut self, needs: &Resources) {
        self.change(needs, |there, n| there.saturating_sub(n));
    }

    /// Gives back what a task had.
    pub fn give_back(&mut self, needs: &Resources) {
        self.change(needs, |there, n| there.saturating_add(n));
    }

    fn change(&mut self, needs: &Resources, how: impl Fn(u64, u64) -> u64) {
        let small =
            |there: u32, n: u32| u32::try_from(how(there.into(), n.into())).unwrap_or(u32::MAX);
        self.cpus =
            u16::try_from(small(self.cpus.into(), needs.cpus.max(1).into())).unwrap_or(u16::MAX);
        self.memory = how(self.memory, needs.memory);
        self.gpu_percent = small(self.gpu_percent, needs.gpu_percent);
        for (name, n) in &needs.named {
            if let Some(there) = self.named.get_mut(name) {
                *there = small(*there, *n);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_and_names_choose_nodes() {
        let capabilities = ["command", "gpu", "ssd", "tower"].map(str::to_owned);
        let nodes = |on: &[&str], not_on: &[&str]| {
            let all = |names: &[&str]| names.iter().map(|n| (*n).to_owned()).collect();
            Nodes { on: all(on), not_on: all(not_on) }.allow(&capabilities)
        };
        assert!(nodes(&[], &[]) && nodes(&["gpu", "laptop,tower"], &["laptop"]));
        assert!(has(&["a,b".to_owned()], "a,b"), "the name of a node may have a comma");
        assert!(!nodes(&["gpu", "laptop"], &[]) && !nodes(&["gpu"], &["laptop", "ssd"]));
    }

    #[test]
    fn the_reason_is_what_the_nearest_node_lacks() {
        let memory = |memory| Resources { cpus: 2, memory, ..Resources::default() };
        let (small, large) = (memory(16), Resources { gpu_percent: 100, ..memory(64) });
        let capabilities = ["tower".to_owned()];
        let pause = Some(crate::usage::Pause::Asked);
        let node = |has, load| Candidate { capabilities: &capabilities, has, load };
        let all = [node(&small, None), node(&large, None)];
        let of = |needs: &Resources, on: &str, all: &[Candidate<'_>]| {
            let on = on.split_whitespace().map(str::to_owned).collect();
            unmet(needs, &Nodes { on, not_on: vec![] }, all)
        };
        assert_eq!(of(&memory(60), "", &all), None);
        let short = Short { resource: "memory".into(), needs: 80, there: 64 };
        assert_eq!(
            of(&Resources { gpu_percent: 100, ..memory(80) }, "", &all),
            Some(Unmet::Short(short))
        );
        assert_eq!(of(&memory(1), "tower ssd", &all), Some(Unmet::Labels("tower, ssd".into())));
        let rests = node(&large, Some(Load { pause, ..Load::default() }));
        assert_eq!(of(&memory(60), "", &[all[0], rests]), Some(Unmet::Paused));
        assert_eq!(of(&memory(60), "", &[rests, all[1]]), None);
    }

    #[test]
    fn a_task_finds_too_little_of_something_or_fits() {
        let named = |n| BTreeMap::from([("licence".to_owned(), n)]);
        let mut there = Resources {
            cpus: 4,
            memory: 8 << 30,
            gpu_percent: 100,
            named: named(1),
            ..Resources::default()
        };
        let needs = Resources {
            cpus: 2,
            memory: 5 << 30,
            gpu_percent: 50,
            named: named(1),
            ..Resources::default()
        };
        assert_eq!(needs.short_of(&there), None);
        assert_eq!((needs.times_in(&there), Resources::default().times_in(&there)), (1, 4));
        there.take(&needs);
        assert_eq!(needs.short_of(&there).unwrap().resource, "licence");
        let large = Resources { memory: 5 << 30, ..Resources::default() };
        assert_eq!(
            large.short_of(&there),
            Some(Short { resource: "memory".into(), needs: 5 << 30, there: 3 << 30 })
        );
        let plain = Resources::default();
        assert!(plain.is_plain() && plain.short_of(&there).is_none());
        there.take(&plain);
        there.take(&plain);
        assert_eq!(plain.short_of(&there).unwrap().resource, "cpus", "it needs one");
        there.give_back(&needs);
        assert_eq!(needs.short_of(&there), None);
    }
}
