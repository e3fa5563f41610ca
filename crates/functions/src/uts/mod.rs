//! UTS, the Unbalanced Tree Search: counts a tree whose shape shows only during the search. It is
//! the usual benchmark for work stealing, since the work cannot be divided fairly in advance.

mod frontier;
mod sha;
mod tree;

use std::str::FromStr;

use filch_types::codec;
use filch_types::limits::MAX_PART;

use crate::{Divisible, DivisibleKind, Reduce};
use frontier::Frontier;
pub use tree::{Tree, TreeError};

/// The function `uts`. Its argument is the tree, its tally is nodes, leaves and depth, and a unit is
/// one node.
#[derive(Clone, Copy, Debug, Default)]
pub struct Uts;

impl DivisibleKind for Uts {
    fn name(&self) -> &str {
        "uts"
    }
    fn reduce(&self) -> Vec<Reduce> {
        vec![Reduce::Sum, Reduce::Sum, Reduce::Max]
    }
    fn start(&self, args: &[String]) -> Result<Box<dyn Divisible>, String> {
        let [name] = args else {
            return Err(format!("uts: give one tree: {}", tree::FORMS));
        };
        let tree = Tree::from_str(name).map_err(|e| format!("uts: {e}"))?;
        Ok(Box::new(Frontier::root(tree)))
    }
    fn unpack(&self, part: &[u8]) -> Result<Box<dyn Divisible>, String> {
        let part = codec::decode(part, MAX_PART)
            .map_err(|e| format!("uts: invalid data from another node: {e}"))?;
        let frontier = Frontier::open(part)
            .map_err(|e| format!("uts: invalid data from another node: {e}"))?;
        Ok(Box::new(frontier))
    }
}
