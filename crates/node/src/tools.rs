//! Tools that most parts of the node use.

use std::sync::Arc;

use filch_blobs::BlobStore;
use filch_exec::Exec;
use filch_ledger::LedgerReader;
use filch_net::Net;
use filch_types::BlobRef;
use tokio_util::sync::CancellationToken;

use crate::driver::{DriverHandle, Inbox};
use crate::events::Events;
use crate::members::names::Names;
use crate::process::elapsed::Passed;
use crate::process::stats::Stats;
use crate::store::ledger_thread::Disk;
use crate::store::result_batches::ResultBatches;
use crate::store::spare_copies::{InUse, SpareCopies};
use crate::tasks::host::StoreHost;
use crate::transfer::closure::Holder;
use crate::transfer::stage::HeldJobs;
use crate::transfer::{Fetcher, Lists};

/// Parts of the node that most others use.
pub struct Tools {
    /// Inbox of the core, for inputs that need no answer.
    pub inbox: Arc<Inbox>,
    /// Access to the core, which knows the jobs.
    pub driver: DriverHandle,
    /// Ledger thread, which also writes notes.
    pub disk: Disk,
    pub reader: Arc<dyn LedgerReader>,
    pub result_batches: Arc<ResultBatches>,
    pub store: BlobStore,
    /// The store as tasks and checks of their results see it.
    pub host: Arc<StoreHost>,
    pub fetcher: Arc<Fetcher>,
    pub lists: Arc<Lists>,
    /// Jobs whose inputs are all here.
    pub held: Arc<HeldJobs>,
    /// Blobs that go first when room is short.
    pub spare: SpareCopies,
    /// Programs that are there.
    pub attending: crate::http::attend::Attending,
    pub exec: Arc<Exec>,
    pub net: Net,
    pub names: Arc<Names>,
    pub events: Events,
    pub stats: Arc<Stats>,
    pub passed: Passed,
    pub runtime: tokio::runtime::Handle,
    /// Cancelled when the node ends, so that streams end, too.
    pub ending: CancellationToken,
}

impl Tools {
    /// Notes that these blobs are read until the answer is dropped. Those that are fetched for that are spare copies.
    pub async fn reads(&self, blobs: &[BlobRef]) -> InUse<'_> {
        let missing = self.fetcher.missing(blobs).await;
        self.spare.begin(blobs.iter().map(|b| b.id), missing.iter().map(|b| b.id))
    }

    /// Returns what fetches blobs and holds them for jobs.
    pub fn holder(&self) -> Holder {
        let (store, lists) = (self.store.clone(), self.lists.clone());
        Holder { store, fetcher: self.fetcher.clone(), lists }
    }
}
