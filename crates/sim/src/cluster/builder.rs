//! The builder of a simulated cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use filch_types::limits;

use super::{BuildError, Cluster, Done, Task};
use crate::options::{Options, Profile};
use crate::programs::Function;
use crate::sim::Sim;

type OptionsChange = Box<dyn FnOnce(&mut Options)>;

/// Builds a [`Cluster`].
pub struct Builder {
    nodes: usize,
    slots: u16,
    seed: u64,
    patience: Duration,
    change: Vec<OptionsChange>,
    functions: Vec<(String, Option<BTreeSet<usize>>, Function)>,
}

impl Default for Builder {
    fn default() -> Self {
        Self {
            nodes: 3,
            slots: 2,
            seed: 0,
            patience: Duration::from_secs(3600),
            change: Vec::new(),
            functions: Vec::new(),
        }
    }
}

impl Builder {
    /// Sets the number of nodes. Default: 3.
    pub fn nodes(mut self, nodes: usize) -> Self {
        self.nodes = nodes;
        self
    }
    /// Sets the number of tasks that each node runs at once. Default: 2.
    pub fn slots(mut self, slots: u16) -> Self {
        self.slots = slots;
        self
    }
    /// Sets the seed of all randomness. Default: 0.
    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = seed;
        self
    }
    /// Sets the virtual time after which waiting for a job fails. Default: one hour.
    pub fn patience(mut self, time: Duration) -> Self {
        self.patience = time;
        self
    }
    /// Registers a function that jobs can call, on all nodes. Its value is the task's result; its
    /// error fails the task. The function is called once for each execution, when the execution
    /// begins. A run can be repeated only if the function always does the same. A panic in it
    /// reaches the test.
    pub fn function<F, T>(self, name: impl Into<String>, function: F) -> Self
    where
        F: FnMut(&Task<'_>) -> Result<T, String> + 'static,
        T: Into<Done>,
    {
        self.register(name.into(), None, function)
    }
    /// Registers a function on some nodes only.
    pub fn function_at<F, T>(
        self,
        nodes: impl IntoIterator<Item = usize>,
        name: impl Into<String>,
        function: F,
    ) -> Self
    where
        F: FnMut(&Task<'_>) -> Result<T, String> + 'static,
        T: Into<Done>,
    {
        self.register(name.into(), Some(nodes.into_iter().collect()), function)
    }
    fn register<F, T>(mut self, name: String, at: Option<BTreeSet<usize>>, mut function: F) -> Self
    where
        F: FnMut(&Task<'_>) -> Result<T, String> + 'static,
        T: Into<Done>,
    {
        self.functions.push((name, at, Box::new(move |task| function(task).map(Into::into))));
        self
    }
    /// Changes details of the world such as links, disks, clocks and protocol periods. The changes
    /// apply after nodes, slots and seed are set.
    ///
    /// ```
    /// use filch_sim::Cluster;
    ///
    /// let far = Cluster::builder().nodes(4).options(|o| o.link.far_us = 40_000).build();
    /// assert!(far.is_ok());
    /// ```
    pub fn options(mut self, change: impl FnOnce(&mut Options) + 'static) -> Self {
        self.change.push(Box::new(change));
        self
    }

    /// Builds the cluster. Returns when its nodes are connected, after two virtual seconds at the
    /// latest.
    pub fn build(self) -> Result<Cluster, BuildError> {
        if self.nodes == 0 {
            return Err(BuildError::NoNodes);
        }
        let mut options = Options::calm(self.seed, self.nodes, self.slots);
        self.change.into_iter().for_each(|change| change(&mut options));
        options.check().map_err(BuildError::Options)?;
        let (l, d) = (&options.link, options.bounce_ppm);
        if options.profile == Profile::FaultFree
            && l.loss_ppm + l.dup_ppm + l.unreachable_ppm + d > 0
        {
            // The rules about exact numbers of executions hold for calm networks only.
            options.profile = Profile::Swarm;
        }
        let nodes = options.nodes.len();
        let mut sim = Sim::new(options);
        for (name, at, call) in self.functions {
            let wrong =
                |why: &str| Err(BuildError::Function { name: name.clone(), why: why.to_owned() });
            if name.is_empty() || name.len() > limits::MAX_NAME {
                return wrong("a name must have 1 to 200 bytes");
            }
            if name == crate::load::FUNCTION {
                return wrong("this name is reserved for the simulator");
            }
            if sim.world.programs.has(&name) {
                return wrong("it is registered twice");
            }
            match &at {
                Some(at) if at.is_empty() => return wrong("it is registered on no node"),
                Some(at) if at.last().is_some_and(|n| *n >= nodes) => {
                    return wrong(&format!(
                        "it is registered on a node that does not exist; the last node is {}",
                        nodes - 1
                    ));
                }
                _ => {}
            }
            sim.world.programs.register(name, at, call);
        }
        Cluster::new(sim, self.patience)
    }
}
