//! Requests to the node of this machine that change who is a member.

use filch_api::{Admissions, AdmitRequest, Admitted, Code, Expelled, JobState, routes};
use filch_client::{Client, ClientError};
use tokio::runtime::Runtime;

use super::welcome::{Guest, Welcome};
use crate::args::Global;
use crate::context::{Context, say};
use crate::error::Error;
use crate::render::words;

/// The node of this machine, which lets others in and puts them out.
pub(super) struct Door {
    pub(super) client: Client,
    pub(super) runtime: Runtime,
    /// True if whoever comes in may do the same.
    invites: bool,
}

impl Door {
    pub(super) fn new(invites: bool, global: &Global) -> Result<Self, Error> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        Ok(Self { client: Context::new(global.clone())?.client, runtime, invites })
    }
    /// Lets a machine in. Returns what it needs, with the key and the addresses of this cluster.
    pub(super) fn admit(
        &self,
        guest: &Guest,
        key: &str,
        bootstrap: Vec<String>,
    ) -> Result<Welcome, Error> {
        let members = self.members()?;
        let moved = guest.successor.filter(|_| guest.past.is_elsewhere(key));
        let is_member = members.members.iter().any(|member| member.id == guest.id);
        let request = AdmitRequest {
            id: moved.map_or(guest.id, |successor| successor.id),
            name: guest.name.clone(),
            invites: self.invites,
            anew: guest.successor.map(|successor| successor.id),
            hosts: if is_member || moved.is_some() { Vec::new() } else { guest.past.hosts(key) },
        };
        let admitted = self.runtime.block_on(self.client.admit(&request))?;
        let differs = |m: &Admitted| m.id == guest.id && m.invites;
        if !self.invites && !admitted.new && members.members.iter().any(differs) {
            let name = words::tame(&guest.name, 200);
            say(format_args!(
                "{name} is a member already, and may still add and remove others: `filch remove` it first"
            ));
        }
        let successor = guest.successor.filter(|_| admitted.anew).or(moved);
        let (key, admitted) = (key.to_owned(), Some(admitted));
        Ok(Welcome { key, bootstrap, admitted, successor, refused: None })
    }
    pub(super) fn members(&self) -> Result<Admissions, Error> {
        Ok(self.runtime.block_on(self.client.members())?)
    }
    /// Puts a member out, cancels its jobs, and names whom it had let in.
    pub(super) fn expel(&self, node: &str, force: bool) -> Result<Expelled, Error> {
        // Afterwards, those who keep them cancel them by themselves.
        let active = self.client.jobs(Some(routes::MAX_PAGE), Some(JobState::Active), true);
        let jobs = self.runtime.block_on(active).map(|list| list.jobs).unwrap_or_default();
        let out = self.runtime.block_on(self.client.expel(node, force))?;
        if out.unasked {
            say(
                "it could not be asked what only it keeps: `filch ls` and `filch data ls` show what is left",
            );
        }
        for guest in &out.let_in {
            let (name, id) = (words::node(guest), guest.id.short());
            say(format_args!(
                "it had let in {name}, which stays: `filch remove {id}` puts it out, too"
            ));
        }
        let theirs = jobs.iter().filter(|job| out.nodes.iter().any(|node| node.id == job.owner.id));
        let mut cancelled = 0;
        for job in theirs {
            // The node that is out may be the only one that keeps it.
            match self.runtime.block_on(self.client.cancel(job.job)) {
                Ok(_) => cancelled += 1,
                Err(ClientError::Problem(p)) if p.code == Code::JobDeleted => cancelled += 1,
                Err(e) => say(format_args!(
                    "job {} of it is not cancelled yet: {e}; each member ends its tasks when it hears of the removal",
                    job.job.short()
                )),
            }
        }
        if cancelled > 0 {
            say(format_args!("{} of it cancelled", words::count(cancelled, "job")));
        }
        Ok(out)
    }
}
