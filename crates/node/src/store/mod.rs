//! What the node keeps on its disk, and how long.

pub mod brief_ledger;
pub mod checksum;
pub mod damage;
pub mod data_dir;
pub mod ended;
pub mod ledger_thread;
pub mod lent_inputs;
pub mod restore;
pub mod result_batches;
pub mod retention;
pub mod rights;
pub mod scrub;
pub mod spare_copies;
pub mod stall;
pub mod successor;
pub mod sweep;
